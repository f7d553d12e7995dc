//! Shell. Ends an import that cannot be completed, and opens its databases with their keys.

use bulk::load::{Admission, Kind};
use bulk::{Cluster, Marker, MarkerState, Operation, Progress};

use crate::claim::Claim;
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
        cluster.reopen_imported().await?;
        return Err(Error::NothingToAbandon);
    };
    // Like the import of a file, this changes no key, so it does not matter who wrote them.
    let options = Options::default();
    let claim = Claim::acquire(cluster, &marker.source, Kind::File, &options, progress).await?;
    if claim.load.admission != Admission::Resume {
        return Err(Error::NothingToAbandon);
    }
    // Under another name, a repetition is not told that the import has succeeded.
    let source = format!("{} (abandoned)", marker.source);
    let ended = Marker { source, state: MarkerState::Finished, ..marker };
    let end = async {
        cluster.reopen_imported().await?;
        Ok(cluster.set_marker(Some(&marker), &ended).await?)
    };
    let has_ended = claim.hold(Box::pin(end)).await?;
    has_ended.then_some(marker.source).ok_or(Error::Superseded)
}
