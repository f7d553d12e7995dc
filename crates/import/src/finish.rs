//! Shell. The requesting side of a cut-over.

use std::time::Duration;

use bulk::{Cluster, Marker, MarkerState, Operation, Progress};
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::heartbeat::{self, Liveness, Observer, POLL_INTERVAL};
use crate::summary::Summary;

/// Asks the importer that follows a source to finish, and waits until it has.
///
/// # Errors
/// No importer follows a source, or it has not finished within `limit`. The request is then
/// withdrawn, so that the import does not end later, when nobody expects it.
pub async fn finish(
    cluster: &Cluster,
    limit: Duration,
    progress: &Progress,
) -> Result<Summary, Error> {
    progress.set_phase("waiting for the importer", None);
    let (started, mut observer, mut is_first) = (Instant::now(), Observer::default(), true);
    loop {
        // In this order, an importer that finishes and exits in between is not taken for dead.
        let stored = heartbeat::read(cluster).await?;
        let marker = cluster.marker().await?.filter(|it| it.operation == Operation::Import);
        let state = marker.as_ref().map(|marker| marker.state);
        if state == Some(MarkerState::Finished) {
            let last = heartbeat::read(cluster).await?.map(|stored| stored.heartbeat);
            // An import that did not follow its source says nothing about later writes.
            let last = last.filter(|last| last.is_following).ok_or(Error::NoImporter(None))?;
            return Ok(Summary { already_finished: is_first, ..last.summary });
        }
        is_first = false;
        let liveness = observer.observe(stored.as_ref());
        let is_following = stored.as_ref().is_some_and(|stored| stored.heartbeat.is_following);
        let note = stored.map(|stored| stored.heartbeat.note);
        progress.set_note(note.clone().unwrap_or_default());
        let failure = if liveness == Liveness::Gone || !is_following {
            Some(Error::NoImporter(note))
        } else {
            (started.elapsed() >= limit).then(|| Error::FinishTimeout(note.unwrap_or_default()))
        };
        let change = async |state| match &marker {
            Some(old) => cluster.set_marker(Some(old), &Marker { state, ..old.clone() }).await,
            None => Ok(true),
        };
        match failure {
            // The withdrawal fails if the importer has finished after all.
            Some(failure) if change(MarkerState::Running).await? => return Err(failure),
            None if state == Some(MarkerState::Running) => {
                change(MarkerState::FinishRequested).await?;
            }
            _ => {}
        }
        sleep(POLL_INTERVAL).await;
    }
}
