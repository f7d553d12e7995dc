//! Shell. Ends an import that cannot be completed, and opens its databases with their keys.

use bulk::{Cluster, Marker, MarkerState, Operation, Progress};

use crate::admission::Kind;
use crate::claim::{Claim, reopen};
use crate::error::Error;
use crate::options::Options;

/// Ends the unfinished import, so that it cannot be resumed. Returns a description of its source.
///
/// # Errors
/// No import is unfinished, or its importer is still running.
pub async fn abandon(cluster: &Cluster, progress: &Progress) -> Result<String, Error> {
    let is_unfinished =
        |it: &Marker| it.operation == Operation::Import && it.state != MarkerState::Finished;
    let Some(marker) = cluster.marker().await?.filter(is_unfinished) else {
        // An importer may have been killed between finishing and opening.
        reopen(cluster).await?;
        return Err(Error::NothingToAbandon);
    };
    // Like the import of a file, this changes no key, so it does not matter who wrote them.
    let claim =
        Claim::acquire(cluster, &marker.source, Kind::File, &Options::default(), progress).await?;
    let claim = claim.ok_or(Error::NothingToAbandon)?;
    // Under another name, a repetition is not told that the import has succeeded.
    let source = format!("{} (abandoned)", marker.source);
    let ended = Marker { source, state: MarkerState::Finished, ..marker };
    let end = async {
        reopen(cluster).await?;
        Ok(cluster.set_marker(Some(&marker), &ended).await?)
    };
    let has_ended = claim.hold(Box::pin(end)).await?;
    has_ended.then_some(marker.source).ok_or(Error::Superseded)
}
