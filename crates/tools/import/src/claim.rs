//! Shell. An importer's exclusive right to write to the cluster.
//!
//! The marker says which source the cluster's keys come from, and outlives the importer. The
//! heartbeat says which process is copying them. Databases close after the marker is set, and open
//! after it is finished, so the marker always tells what a closed database is waiting for.

use std::collections::BTreeSet;
use std::time::Duration;

use bulk::{Cluster, Marker, MarkerState, Operation, Progress, Write, Written};
use parking_lot::Mutex;
use ring::DatabaseSet;
use router_protocol::settings::{Closure, Purpose};
use shell::clock::since_boot;
use shell::rng::{OsRng, Rng};
use tokio::time::{sleep, timeout};

use crate::admission::{Admission, Kind, Target};
use crate::compare;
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
    progress: &'a Progress,
    source: String,
    /// The marker that [`Claim::start`] replaces.
    found: Option<Marker>,
    closure: Closure,
    /// False if other applications may be using the databases.
    may_close: bool,
    /// The databases that [`Claim::start`] closes, because the user has named them.
    closed_at_start: DatabaseSet,
    /// The databases that this import has closed.
    closed: Mutex<DatabaseSet>,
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
        kind: Kind,
        options: &Options,
        progress: &'a Progress,
    ) -> Result<Option<Self>, Error> {
        progress.set_phase("checking the cluster", None);
        let words = [source.to_owned(), options.databases.to_string(), options.only.to_string()];
        let source = Vec::from_iter(words.into_iter().filter(|it| !it.is_empty())).join(" ");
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
            let (found, admission) =
                Box::pin(admit(cluster, &source, kind, options, &databases)).await?;
            let own = Heartbeat {
                importer,
                is_following: options.follow,
                is_partial: options.is_partial(),
                ..Heartbeat::default()
            };
            let own = match admission {
                Admission::AlreadyFinished => return Ok(reopen(cluster).await.map(|()| None)?),
                Admission::Start => Heartbeat { is_starting: true, ..own },
                Admission::Resume => Heartbeat { databases, checkpoint, ..own },
            };
            if heartbeat::swap(cluster, stored.as_ref(), &own).await? {
                let purpose = if options.follow { Purpose::Follow } else { Purpose::Import };
                return Ok(Some(Self {
                    cluster,
                    progress,
                    closure: Closure::new(purpose, &source),
                    may_close: options.only.is_all(),
                    source,
                    found,
                    closed_at_start: match kind {
                        Kind::Server { .. } if !options.databases.is_all() => {
                            options.databases.targets()
                        }
                        _ => DatabaseSet::EMPTY,
                    },
                    closed: Mutex::default(),
                    heartbeat: Mutex::new(own),
                    last_beat: Mutex::default(),
                }));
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
                self.check_closed().await?;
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
        let databases = *self.closed.lock();
        result.map_err(|cause| match cause {
            Error::Superseded => cause,
            _ if databases.is_empty() => cause,
            _ => Error::StillClosed { cause: Box::new(cause), databases },
        })
    }

    /// Fails if a flush has given up the import, and has opened a database to its clients.
    async fn check_closed(&self) -> Result<(), Error> {
        let closed = *self.closed.lock();
        let is_held = closed.is_empty()
            || (closed - self.cluster.closures().await?.of(self.closure)).is_empty()
            || self.state().await? == MarkerState::Finished;
        is_held.then_some(()).ok_or(Error::Superseded)
    }

    /// Closes databases that are about to get keys. This must follow [`Claim::start`].
    pub(crate) async fn close(
        &self,
        databases: impl IntoIterator<Item = u32>,
    ) -> Result<(), Error> {
        if !self.may_close {
            return Ok(());
        }
        let (databases, written) = (to_set(databases), to_set(self.databases()));
        let closed = Box::pin(self.cluster.close(databases, self.closure, written)).await?;
        *self.closed.lock() = closed;
        Ok(())
    }

    /// Marks the cluster as the target of this import, and closes its databases. This must precede
    /// the first write.
    pub(crate) async fn start(&self) -> Result<(), Error> {
        let running = self.marker(MarkerState::Running);
        let is_set = self.cluster.set_marker(self.found.as_ref(), &running).await?;
        // A waiting `--finish` may have changed the state of a resumed import.
        if !is_set && self.state().await? == MarkerState::Finished {
            return Err(Error::Superseded);
        }
        // An earlier import of another source has either finished or left no keys.
        let closures = self.cluster.closures().await?;
        self.cluster.reopen(closures.matching(is_import) - closures.of(self.closure)).await?;
        self.close(self.closed_at_start.iter().map(u32::from).chain(self.databases())).await?;
        self.update(|heartbeat| heartbeat.is_starting = false).await
    }

    pub(crate) async fn state(&self) -> Result<MarkerState, Error> {
        let marker = self.cluster.marker().await?;
        let own = marker.filter(|marker| *marker == self.marker(marker.state));
        own.map(|marker| marker.state).ok_or(Error::Superseded)
    }

    /// Changes the marker's state. Returns whether it is now `to`.
    async fn change(&self, from: MarkerState, to: MarkerState) -> Result<bool, Error> {
        Ok(self.cluster.set_marker(Some(&self.marker(from)), &self.marker(to)).await?)
    }

    /// Marks an import that does not follow its source as finished.
    pub(crate) async fn finish(&self, summary: &Summary) -> Result<(), Error> {
        self.update(|heartbeat| heartbeat.summary = summary.clone()).await?;
        let is_finished = self.change(MarkerState::Running, MarkerState::Finished).await?;
        is_finished.then_some(()).ok_or(Error::Superseded)?;
        Ok(reopen(self.cluster).await?)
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
                MarkerState::Finished => return Ok(reopen(self.cluster).await.map(|()| true)?),
                MarkerState::FinishRequested if is_quiet() => sleep(POLL_INTERVAL).await,
                _ => break,
            }
        }
        // In this order, a `--finish` that renews its request cannot take up the old offer.
        self.update(|heartbeat| heartbeat.is_offering = false).await?;
        self.decline().await?;
        let is_finished = self.state().await? == MarkerState::Finished;
        if is_finished {
            reopen(self.cluster).await?;
        }
        Ok(is_finished)
    }

    /// Withdraws the request for a cut-over, if there is one.
    pub(crate) async fn decline(&self) -> Result<(), Error> {
        self.change(MarkerState::FinishRequested, MarkerState::Running).await.map(drop)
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
    pub(crate) async fn add_databases(
        &self,
        databases: impl IntoIterator<Item = u32>,
    ) -> Result<(), Error> {
        let added = BTreeSet::from_iter(databases);
        self.close(added.iter().copied()).await?;
        self.update(|heartbeat| heartbeat.databases.extend(added)).await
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

    fn marker(&self, state: MarkerState) -> Marker {
        Marker { operation: Operation::Import, source: self.source.clone(), state }
    }
}

/// Decides whether `source` may be imported, if the last import has `written` to these databases.
/// Also returns the marker on which that rests.
async fn admit(
    cluster: &Cluster,
    source: &str,
    kind: Kind,
    options: &Options,
    written: &BTreeSet<u32>,
) -> Result<(Option<Marker>, Admission), Error> {
    let (marker, targets) = (cluster.marker().await?, options.databases.targets());
    let (is_empty, selected) = if options.only.is_all() {
        (cluster.are_empty(targets).await?, None)
    } else {
        let found = compare::find_key(cluster, targets, &options.only).await?;
        (found.is_none(), found)
    };
    let has_imported_keys = !cluster.are_empty(to_set(written.iter().copied())).await?;
    let target = Target { marker, is_empty, has_imported_keys };
    match (target.admit(source, kind), selected) {
        (Err(Error::NotEmpty), Some((database, key))) => Err(Error::PatternInUse { database, key }),
        (admission, _) => Ok((target.marker, admission?)),
    }
}

/// Opens the databases that an import has closed. A cluster has only one import at a time.
pub(crate) async fn reopen(cluster: &Cluster) -> Result<(), bulk::Error> {
    cluster.reopen(cluster.closures().await?.matching(is_import)).await
}

pub(crate) fn to_set(databases: impl IntoIterator<Item = u32>) -> DatabaseSet {
    databases.into_iter().filter_map(|it| u8::try_from(it).ok()).collect()
}

fn is_import(closure: Closure) -> bool {
    closure.purpose != Purpose::Restore
}
