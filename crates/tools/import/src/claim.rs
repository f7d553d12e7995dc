//! Shell. An importer's exclusive right to write to the cluster.
//!
//! The marker of its [`Load`] says which source the cluster's keys come from, and outlives the
//! importer. The heartbeat says which process is copying them.

use std::collections::BTreeSet;
use std::time::Duration;

use bulk::load::{Admission, Kind, Load, LoadError, Origin};
use bulk::{Cluster, MarkerState, Progress, Write, Written};
use parking_lot::Mutex;
use ring::DatabaseSet;
use shell::clock::since_boot;
use shell::rng::{OsRng, Rng};
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::heartbeat::{self, Heartbeat, Liveness, Observer, POLL_INTERVAL};
use crate::options::Options;
use crate::stream::Positions;
use crate::summary::Summary;

const BEAT_INTERVAL: Duration = Duration::from_millis(250);
/// Keys are written only this soon after a heartbeat, long before another importer can take over.
const MAX_BEAT_AGE: Duration = Duration::from_secs(1);
/// How long an exiting importer tries to say so. Otherwise its successor waits for its silence.
const MAX_EXIT_WAIT: Duration = Duration::from_secs(5);
/// An offer to cut over lapses after this many reads of the marker.
const MAX_OFFER_POLLS: u32 = 50;

pub(crate) struct Claim<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) load: Load<'a>,
    heartbeat: Mutex<Heartbeat>,
    /// When the last successful heartbeat was sent.
    last_beat: Mutex<Duration>,
}

impl<'a> Claim<'a> {
    /// Checks that `source` may be imported, and waits until an earlier importer is known to be
    /// gone. If the import has already finished, the claim cannot be held.
    pub(crate) async fn acquire(
        cluster: &'a Cluster,
        source: &str,
        kind: Kind,
        options: &'a Options,
        progress: &'a Progress,
    ) -> Result<Self, Error> {
        progress.set_phase("checking the cluster", None);
        let (importer, mut observer) = (OsRng.next_u64(), Observer::default());
        loop {
            let stored = heartbeat::read(cluster).await?;
            let previous = stored.as_ref().map(|stored| &stored.heartbeat);
            let is_own = previous.is_some_and(|previous| previous.importer == importer);
            // After a cut-over, `--finish` returns a moment before the importer exits.
            let is_ending = previous.is_some_and(|previous| previous.is_offering);
            match observer.observe(stored.as_ref()) {
                Liveness::Alive if !is_own && !is_ending => return Err(Error::AnotherImporter),
                Liveness::Alive | Liveness::Unknown if !is_own => {
                    progress.set_note("waiting for an earlier importer to time out".to_owned());
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                _ => {}
            }
            let Heartbeat { databases, checkpoint, .. } = previous.cloned().unwrap_or_default();
            let origin =
                Origin::new(kind, source, &options.load, to_set(databases.iter().copied()));
            let load = Box::pin(Load::admit(cluster, origin, &options.load, progress)).await?;
            let own = Heartbeat {
                importer,
                is_following: options.follow,
                is_partial: options.load.is_partial(),
                ..Heartbeat::default()
            };
            let own = match load.admission {
                Admission::Resume => Heartbeat { databases, checkpoint, ..own },
                _ => Heartbeat { is_starting: true, ..own },
            };
            if load.admission == Admission::AlreadyFinished
                || heartbeat::swap(cluster, stored.as_ref(), &own).await?
            {
                let (heartbeat, last_beat) = (Mutex::new(own), Mutex::default());
                return Ok(Self { cluster, load, heartbeat, last_beat });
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
                let reading = self.load.progress.reading();
                let note = format!("{}, {}", reading.phase, reading.note);
                self.heartbeat.lock().note = note.trim_end_matches([',', ' ']).to_owned();
                self.beat().await?;
                // Before the marker is set, a refusal may open the databases again.
                if self.load.has_marker() {
                    self.load.check_claim().await?;
                }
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
        let databases = self.load.held();
        result.map_err(|cause| match cause {
            Error::Superseded | Error::Target(bulk::Error::Load(LoadError::ClaimLost)) => cause,
            _ if databases.is_empty() => cause,
            _ => Error::StillClosed { cause: Box::new(cause), databases },
        })
    }

    /// Tells `--finish` that the marker is now that of this import.
    pub(crate) async fn start(&self) -> Result<(), Error> {
        self.update(|heartbeat| heartbeat.is_starting = false).await
    }

    pub(crate) async fn state(&self) -> Result<MarkerState, Error> {
        let marker = self.cluster.marker().await?;
        marker.and_then(|marker| self.load.origin().state(&marker)).ok_or(Error::Superseded)
    }

    /// Stores the result, for a `--finish` that comes later.
    pub(crate) async fn record(&self, summary: &Summary) -> Result<(), Error> {
        self.update(|heartbeat| heartbeat.summary = summary.clone()).await
    }

    /// Announces an attempt to cut over. This must precede the reading of the source's offsets.
    pub(crate) async fn start_attempt(&self) -> Result<(), Error> {
        self.update(|heartbeat| heartbeat.attempt = OsRng.next_u64()).await
    }

    /// Lets `--finish` end the import for a short time, and only while the source `is_quiet`.
    /// Returns whether it has done so.
    pub(crate) async fn offer(
        &self,
        summary: &Summary,
        is_quiet: impl Fn() -> bool,
    ) -> Result<bool, Error> {
        self.heartbeat.lock().summary = summary.clone();
        let is_offering = is_quiet();
        self.update(|heartbeat| heartbeat.is_offering = is_offering).await?;
        for _ in 0..MAX_OFFER_POLLS {
            match self.state().await? {
                MarkerState::Finished => return Ok(true),
                MarkerState::FinishRequested if is_quiet() => sleep(POLL_INTERVAL).await,
                _ => break,
            }
        }
        // In this order, a `--finish` that renews its request cannot take up the old offer.
        self.update(|heartbeat| heartbeat.is_offering = false).await?;
        self.decline().await?;
        Ok(self.state().await? == MarkerState::Finished)
    }

    /// Withdraws the request for a cut-over, if there is one.
    pub(crate) async fn decline(&self) -> Result<(), Error> {
        let [requested, running] = [MarkerState::FinishRequested, MarkerState::Running]
            .map(|it| self.load.origin().marker(it));
        Ok(self.cluster.set_marker(Some(&requested), &running).await.map(drop)?)
    }

    pub(crate) async fn write(&self, writes: &[Write]) -> Result<Written, Error> {
        if since_boot().saturating_sub(*self.last_beat.lock()) > MAX_BEAT_AGE {
            self.beat().await?;
        }
        Ok(self.cluster.write(writes).await?)
    }

    /// The cluster's databases in which this import may have written keys.
    pub(crate) fn databases(&self) -> BTreeSet<u32> {
        self.heartbeat.lock().databases.clone()
    }

    /// Closes databases before keys are written to them, and records them for a successor to scan.
    pub(crate) async fn add_databases(&self, databases: DatabaseSet) -> Result<(), Error> {
        self.load.close(databases).await?;
        self.update(|heartbeat| heartbeat.databases.extend(databases.iter().map(u32::from))).await
    }

    pub(crate) fn checkpoint(&self) -> Positions {
        self.heartbeat.lock().checkpoint.clone()
    }

    /// Sets the positions from which a successor learns which keys have changed at the source.
    pub(crate) fn set_checkpoint(&self, positions: Positions) {
        self.heartbeat.lock().checkpoint = positions;
    }

    pub(crate) fn set_scanned(&self, has_scanned: bool) {
        self.heartbeat.lock().has_scanned = has_scanned;
    }

    async fn update(&self, change: impl FnOnce(&mut Heartbeat)) -> Result<(), Error> {
        change(&mut self.heartbeat.lock());
        self.beat().await
    }

    /// Renews the heartbeat. Fails if the claim has been lost.
    pub(crate) async fn beat(&self) -> Result<(), Error> {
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
}

pub(crate) fn to_set(databases: impl IntoIterator<Item = u32>) -> DatabaseSet {
    databases.into_iter().filter_map(|it| u8::try_from(it).ok()).collect()
}
