//! Shell. An importer's exclusive right to write to the cluster.
//!
//! The marker says which source the cluster's keys come from, and outlives the importer. The
//! heartbeat says which process is copying them.

use std::collections::BTreeSet;
use std::time::Duration;

use bulk::{Cluster, Marker, MarkerState, Operation, Progress, Write, Written};
use parking_lot::Mutex;
use shell::clock::since_boot;
use shell::rng::{OsRng, Rng};
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::heartbeat::{self, Heartbeat, Liveness, Observer, POLL_INTERVAL};
use crate::summary::Summary;

const BEAT_INTERVAL: Duration = Duration::from_millis(250);
/// Keys are written only this soon after a heartbeat, long before another importer can take over.
const MAX_BEAT_AGE: Duration = Duration::from_secs(1);
/// How long an exiting importer tries to say so. Otherwise its successor waits for its silence.
const MAX_EXIT_WAIT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    Start,
    Resume,
    AlreadyFinished,
}

/// Decides whether `source` may be imported. A live import deletes the keys that its source lacks,
/// so the cluster must have no others than those of an unfinished import of that source.
fn admit(marker: Option<&Marker>, is_empty: bool, source: &str) -> Result<Admission, Error> {
    let is_finished = marker.is_none_or(|marker| marker.state == MarkerState::Finished);
    match marker.map(|marker| (marker.operation, &marker.source)) {
        Some((Operation::Import, other)) if other == source => {
            Ok(if is_finished { Admission::AlreadyFinished } else { Admission::Resume })
        }
        Some((Operation::Restore, backup)) if !is_finished => {
            Err(Error::Unfinished(format!("restore of backup {backup}")))
        }
        _ if is_empty => Ok(Admission::Start),
        Some((_, other)) if !is_finished => Err(Error::Unfinished(format!("import of {other}"))),
        _ => Err(Error::NotEmpty),
    }
}

pub(crate) struct Claim<'a> {
    pub(crate) cluster: &'a Cluster,
    progress: &'a Progress,
    source: String,
    /// The marker that [`Claim::start`] replaces.
    found: Option<Marker>,
    heartbeat: Mutex<Heartbeat>,
    /// When the last successful heartbeat was sent.
    last_beat: Mutex<Duration>,
}

impl<'a> Claim<'a> {
    /// Checks that `source` may be imported, and waits until an earlier importer is known to be
    /// gone. Returns `None` if the import has already finished.
    pub(crate) async fn acquire(
        cluster: &'a Cluster,
        source: &str,
        is_following: bool,
        progress: &'a Progress,
    ) -> Result<Option<Self>, Error> {
        progress.set_phase("checking the cluster", None);
        let (importer, mut observer) = (OsRng.next_u64(), Observer::default());
        loop {
            let stored = heartbeat::read(cluster).await?;
            let previous = stored.as_ref().map(|stored| &stored.heartbeat);
            let is_own = previous.is_some_and(|previous| previous.importer == importer);
            match observer.observe(stored.as_ref()) {
                Liveness::Alive if !is_own => return Err(Error::AnotherImporter),
                Liveness::Unknown if !is_own => {
                    progress.set_note("waiting for an earlier importer to time out".to_owned());
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                _ => {}
            }
            let found = cluster.marker().await?;
            let databases = match admit(found.as_ref(), cluster.is_empty().await?, source)? {
                Admission::AlreadyFinished => return Ok(None),
                Admission::Start => BTreeSet::new(),
                Admission::Resume => previous.map(|it| it.databases.clone()).unwrap_or_default(),
            };
            let own = Heartbeat { importer, is_following, databases, ..Heartbeat::default() };
            if heartbeat::swap(cluster, stored.as_ref(), &own).await? {
                let (source, heartbeat) = (source.to_owned(), Mutex::new(own));
                let last_beat = Mutex::default();
                return Ok(Some(Self { cluster, progress, source, found, heartbeat, last_beat }));
            }
        }
    }

    /// Runs `work` while renewing the heartbeat, and cancels it if the claim is lost.
    pub(crate) async fn hold<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let renew = async {
            loop {
                let reading = self.progress.reading();
                let note = format!("{}, {}", reading.phase, reading.note);
                self.heartbeat.lock().note = note.trim_end_matches([',', ' ']).to_owned();
                self.beat().await?;
                sleep(BEAT_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            result = work => result,
            result = renew => result,
        };
        {
            let mut heartbeat = self.heartbeat.lock();
            heartbeat.has_exited = true;
            heartbeat.note = result.as_ref().map_or_else(Error::to_string, |_| "done".to_owned());
        }
        let _ = timeout(MAX_EXIT_WAIT, self.beat()).await;
        result
    }

    /// Marks the cluster as the target of this import. This must precede the first write.
    pub(crate) async fn start(&self) -> Result<(), Error> {
        let running = self.marker(MarkerState::Running);
        let is_set = self.cluster.set_marker(self.found.as_ref(), &running).await?;
        // A waiting `--finish` may have changed the state of a resumed import.
        if !is_set && self.state().await? == MarkerState::Finished {
            return Err(Error::Superseded);
        }
        Ok(())
    }

    pub(crate) async fn state(&self) -> Result<MarkerState, Error> {
        let marker = self.cluster.marker().await?;
        let own = marker.filter(|marker| *marker == self.marker(marker.state));
        own.map(|marker| marker.state).ok_or(Error::Superseded)
    }

    /// Changes the marker's state. Returns whether it is now `to`.
    pub(crate) async fn change(&self, from: MarkerState, to: MarkerState) -> Result<bool, Error> {
        Ok(self.cluster.set_marker(Some(&self.marker(from)), &self.marker(to)).await?)
    }

    /// Marks the import as finished if its state is `from`. Returns whether it has finished.
    pub(crate) async fn finish(&self, from: MarkerState, summary: Summary) -> Result<bool, Error> {
        self.heartbeat.lock().summary = summary;
        self.beat().await?;
        self.change(from, MarkerState::Finished).await
    }

    pub(crate) async fn write(&self, writes: &[Write]) -> Result<Written, Error> {
        if since_boot().saturating_sub(*self.last_beat.lock()) > MAX_BEAT_AGE {
            self.beat().await?;
        }
        Ok(self.cluster.write(writes).await?)
    }

    /// The databases in which this import may have written keys.
    pub(crate) fn databases(&self) -> BTreeSet<u32> {
        self.heartbeat.lock().databases.clone()
    }

    /// Records a database before keys are written to it, so that a successor scans it.
    pub(crate) async fn add_database(&self, database: u32) -> Result<(), Error> {
        let is_new = self.heartbeat.lock().databases.insert(database);
        if is_new { self.beat().await } else { Ok(()) }
    }

    async fn beat(&self) -> Result<(), Error> {
        loop {
            let stored = heartbeat::read(self.cluster).await?;
            let (own, sent) = (self.heartbeat.lock().clone(), since_boot());
            let stored = stored.filter(|stored| stored.heartbeat.importer == own.importer);
            if heartbeat::swap(self.cluster, Some(&stored.ok_or(Error::Superseded)?), &own).await? {
                *self.last_beat.lock() = sent;
                return Ok(());
            }
        }
    }

    fn marker(&self, state: MarkerState) -> Marker {
        Marker { operation: Operation::Import, source: self.source.clone(), state }
    }
}

#[cfg(test)]
mod tests {
    use MarkerState::{FinishRequested, Finished, Running};
    use Operation::{Import, Restore};

    use super::*;

    #[test]
    fn only_an_empty_cluster_or_an_unfinished_import_of_the_same_source_is_admitted() {
        for (marker, is_empty, expected) in [
            (None, true, "Ok(Start)"),
            (None, false, "Err(NotEmpty)"),
            (Some((Import, "own", Running)), false, "Ok(Resume)"),
            (Some((Import, "own", FinishRequested)), false, "Ok(Resume)"),
            (Some((Import, "own", Finished)), true, "Ok(AlreadyFinished)"),
            (Some((Import, "other", Running)), true, "Ok(Start)"),
            (Some((Import, "other", Running)), false, "Err(Unfinished(\"import of other\"))"),
            (Some((Import, "other", Finished)), false, "Err(NotEmpty)"),
            (Some((Restore, "own", Running)), true, "Err(Unfinished(\"restore of backup own\"))"),
            (Some((Restore, "own", Finished)), false, "Err(NotEmpty)"),
        ] {
            let marker = marker.map(|(operation, source, state)| Marker {
                operation,
                source: source.into(),
                state,
            });
            assert_eq!(format!("{:?}", admit(marker.as_ref(), is_empty, "own")), expected);
        }
    }
}
