//! Shell. The loop of a live import.
//!
//! Each round copies a batch of changed keys and one page of a scan. Rounds run one at a time, so
//! an older value never overwrites a newer one. A round that fails keeps its work for the next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bulk::{MarkerState, Progress, Write};
use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use rdb::Entry;
use shell::rng::{OsRng, Rng as _};
use tokio::time::{Instant, sleep};

use crate::changes::{Changes, DirtyKey, Rescans};
use crate::claim::Claim;
use crate::compare;
use crate::cutover::{Cutover, Observation, Step};
use crate::error::Error;
use crate::read::{self, Fetched, Found};
use crate::scans::{Scan, Scans};
use crate::source::{BATCH_KEYS, Source};
use crate::status::Server;
use crate::stream::Stream;
use crate::summary::{Summary, Unsupported, has_database};
use crate::unsupported::SkipList;

/// How long the source may be unavailable. This covers a failover, or a restart with a large file.
const MAX_OUTAGE: Duration = Duration::from_secs(300);
/// The number of parts of a large collection that are written together.
const MAX_PARTS_PER_WRITE: usize = 8;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a round that has caught up. Changes to a hot key coalesce meanwhile.
const IDLE_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Importer<'a> {
    source: Source,
    claim: &'a Claim<'a>,
    skip_list: SkipList,
    is_following: bool,
    progress: &'a Progress,
    /// By address, and so in the order of the source's servers.
    streams: BTreeMap<String, Stream>,
    changes: Arc<Mutex<Changes>>,
    /// Taken from `changes`, but not yet copied.
    keys: Vec<DirtyKey>,
    /// Taken from `changes`, but not yet in `scans`.
    rescans: Rescans,
    scans: Scans,
    cutover: Cutover,
    started: Instant,
    summary: Summary,
}

impl<'a> Importer<'a> {
    pub(crate) fn new(
        source: Source,
        claim: &'a Claim<'a>,
        skip_list: SkipList,
        is_following: bool,
        progress: &'a Progress,
    ) -> Self {
        Self {
            source,
            claim,
            skip_list,
            is_following,
            progress,
            streams: BTreeMap::new(),
            changes: Arc::default(),
            keys: Vec::new(),
            rescans: Rescans::from([None]),
            scans: Scans::default(),
            cutover: Cutover::default(),
            started: Instant::now(),
            summary: Summary::default(),
        }
    }

    pub(crate) async fn run(mut self) -> Result<Summary, Error> {
        self.progress.set_phase("connecting to the source", None);
        if self.is_following {
            self.open_streams().await?;
        } else {
            self.source.require_complete_scan().await?;
        }
        self.claim.start().await?;
        let mut outage_start = None;
        loop {
            match self.round().await {
                Ok(true) => return Ok(self.summary),
                Ok(false) => outage_start = None,
                Err(Error::SourceUnavailable { address, cause })
                    if outage_start.get_or_insert_with(Instant::now).elapsed() < MAX_OUTAGE =>
                {
                    self.progress.set_note(format!("reconnecting to {address}: {cause}"));
                    self.source.disconnect();
                    sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns whether the import has finished.
    async fn round(&mut self) -> Result<bool, Error> {
        // Everything that is read from here on is at least as new as these offsets.
        let offsets: Vec<u64> = self.streams.values().map(|it| it.position().offset).collect();
        let (n_waiting, n_writes) = {
            let mut changes = self.changes.lock();
            self.keys.extend(changes.take_keys(BATCH_KEYS.saturating_sub(self.keys.len())));
            self.rescans.extend(changes.take_rescans());
            (changes.n_keys(), changes.n_writes)
        };
        self.plan().await?;
        let is_caught_up = n_waiting == 0 && self.scans.current().is_none();
        self.show_progress(n_waiting);
        self.copy_changed_keys().await?;
        self.scan_one_page().await?;
        self.skip_list.flush()?;
        self.summary.keys = self.source.status.n_keys();
        self.summary.skipped = self.skip_list.count;

        if self.is_following {
            let is_finished = self.cut_over(is_caught_up.then_some(offsets)).await?;
            if is_caught_up && !is_finished {
                sleep(IDLE_INTERVAL).await;
            }
            return Ok(is_finished);
        }
        if !is_caught_up || self.changes.lock().n_writes != n_writes {
            return Ok(false);
        }
        self.source.require_complete_scan().await?;
        let is_finished = self.claim.finish(MarkerState::Running, self.summary).await?;
        is_finished.then_some(true).ok_or(Error::Superseded)
    }

    /// Reads the source's status, makes sure that every server is followed, and starts rescans.
    async fn plan(&mut self) -> Result<(), Error> {
        if self.source.refresh().await? {
            self.changes.lock().rescan(None);
        }
        if self.is_following {
            self.open_streams().await?;
        }
        if self.rescans.contains(&None) {
            for name in self.source.function_libraries().await? {
                self.skip_list.report(Unsupported::function(name))?;
            }
        }
        if !self.rescans.is_empty() {
            let on_target = self.databases().into_iter().filter(|it| has_database(*it)).collect();
            self.scans.restart(&std::mem::take(&mut self.rescans), &self.source.status, &on_target);
        }
        Ok(())
    }

    /// Opens a stream for each server that has none, or whose stream has ended.
    async fn open_streams(&mut self) -> Result<(), Error> {
        let Source { status, settings, .. } = &self.source;
        self.streams.retain(|address, stream| {
            status
                .servers
                .iter()
                .any(|it| it.address == *address && it.info.run_id == stream.run_id)
        });
        let stream = |server: &Server| self.streams.get(&server.address);
        let missing: Vec<&Server> =
            status.servers.iter().filter(|it| stream(it).is_none_or(Stream::has_ended)).collect();
        let open = missing.iter().map(|server| {
            Stream::open(server, settings, stream(server).map(Stream::position), &self.changes)
        });
        let mut result = Ok(());
        for (server, opened) in missing.iter().zip(join_all(open).await) {
            match opened {
                Ok(stream) => drop(self.streams.insert(server.address.clone(), stream)),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// The databases that have keys on either side.
    fn databases(&self) -> BTreeSet<u32> {
        &self.source.status.databases() | &self.claim.databases()
    }

    async fn copy_changed_keys(&mut self) -> Result<(), Error> {
        let (mut by_database, all) = (BTreeMap::<u32, BTreeSet<Bytes>>::new(), self.databases());
        for (selected, key) in &self.keys {
            for database in selected.iter().chain(all.iter().filter(|_| selected.is_none())) {
                by_database.entry(*database).or_default().insert(key.clone());
            }
        }
        for (database, keys) in by_database {
            self.copy(database, keys.into_iter().collect(), false).await?;
        }
        self.keys.clear();
        Ok(())
    }

    async fn scan_one_page(&mut self) -> Result<(), Error> {
        let Some(Scan { server, database, cursor }) = self.scans.current().cloned() else {
            return Ok(());
        };
        let (keys, next) = match &server {
            Some(address) => self.source.scan(address, database, cursor).await?,
            None => compare::scan(self.claim.cluster, database, &cursor).await?,
        };
        let n_keys = keys.len() as u64;
        self.copy(database, keys, server.is_none()).await?;
        self.progress.advance(n_keys);
        self.scans.advance(next);
        Ok(())
    }

    /// Makes these keys in the cluster what they are at the source. With `is_comparing`, they are
    /// known to be in the cluster, and only those that differ are written.
    async fn copy(
        &mut self,
        database: u32,
        keys: Vec<Bytes>,
        is_comparing: bool,
    ) -> Result<(), Error> {
        let (cluster, limits) = (self.claim.cluster, self.source.settings.limits);
        for group in read::probe(&mut self.source, database, keys).await? {
            let bytes =
                group.iter().map(|(_, probe)| probe.bytes() as u64).fold(0, u64::saturating_add);
            let all =
                read::fetch(&mut self.source, database, group, cluster.now_ms().await?).await?;
            // TTLs count from the cluster's clock, so that skew between the two sides is harmless.
            let now_ms = cluster.now_ms().await?;
            self.progress.add(all.len() as u64, bytes);
            let mut writes = Vec::new();
            for Fetched { key, mut found, ttl_ms } in all {
                let expiry_ms = ttl_ms.map(|it| now_ms.saturating_add(it).min(i64::MAX as u64));
                // Comparing a large collection would cost as much as the copy that the scan of the
                // source has just made.
                if !is_comparing {
                    found = self.copy_parts(database, found, expiry_ms).await?;
                }
                // A key that does not fit is deleted, because an earlier value may have fitted.
                let mut write = Write::Delete { database, key: key.clone() };
                let is_valid_key = has_database(database) && key.len() <= limits.key_bytes;
                match found {
                    Found::Part(..) => continue,
                    Found::Value(value) => {
                        write = Write::Replace(Entry { database, key, expiry_ms, value });
                    }
                    Found::Unsupported(reason) => {
                        self.skip_list.report(Unsupported {
                            database: Some(database),
                            key,
                            reason,
                        })?;
                    }
                    Found::Missing => {}
                }
                writes.extend(is_valid_key.then_some(write));
            }
            if is_comparing {
                compare::retain_different(cluster, database, &limits, &mut writes).await?;
                self.summary.recopied += writes.len() as u64;
            }
            if !writes.is_empty() {
                self.write(database, &writes).await?;
            }
        }
        Ok(())
    }

    /// Copies a large collection, given its first part, and returns what was read last. That is the
    /// last part, unless the collection has turned out to be gone or not to fit.
    async fn copy_parts(
        &mut self,
        database: u32,
        mut found: Found,
        expiry_ms: Option<u64>,
    ) -> Result<Found, Error> {
        let (mut nonce, mut writes) = (None, Vec::new());
        while let Found::Part(mut part, rest) = found {
            part.entry.expiry_ms = expiry_ms;
            let nonce = *nonce.get_or_insert_with(|| OsRng.next_u64());
            writes.push(Write::Part { part: part.clone(), nonce, replaces: true });
            if part.is_last || writes.len() == MAX_PARTS_PER_WRITE {
                self.write(database, &std::mem::take(&mut writes)).await?;
            }
            if part.is_last {
                return Ok(Found::Part(part, rest));
            }
            found = rest.next(&mut self.source).await?;
        }
        Ok(found)
    }

    async fn write(&mut self, database: u32, writes: &[Write]) -> Result<(), Error> {
        self.claim.add_database(database).await?;
        let unknown_outcomes = self.claim.cluster.unknown_outcomes();
        let written = self.claim.write(writes).await?;
        self.summary.written += written.written;
        self.summary.expired += written.expired;
        // A write that was given up on may yet overwrite a later one.
        if self.claim.cluster.unknown_outcomes() != unknown_outcomes {
            self.changes.lock().rescan(Some(database));
        }
        Ok(())
    }

    /// Takes the next step of the cut-over. Returns whether the import has finished.
    async fn cut_over(&mut self, copied: Option<Vec<u64>>) -> Result<bool, Error> {
        let is_requested = match self.claim.state().await? {
            MarkerState::Finished => return Err(Error::Superseded),
            state => state == MarkerState::FinishRequested,
        };
        let (now, n_writes) = (self.started.elapsed(), self.changes.lock().n_writes);
        match self.cutover.observe(&Observation { now, is_requested, n_writes, copied }) {
            Step::Follow => {}
            Step::Decline => {
                self.claim.change(MarkerState::FinishRequested, MarkerState::Running).await?;
            }
            Step::ReadOffsets => match self.source.primary_offsets().await {
                Ok(offsets) => self.cutover.set_goal(offsets),
                // The import can go on, even if the primary of a followed replica is unreachable.
                Err(error) => {
                    self.progress.set_note(format!("cannot read the primary's offset: {error}"));
                    self.source.disconnect();
                    sleep(RETRY_INTERVAL * 4).await;
                }
            },
            Step::Finish => {
                return self.claim.finish(MarkerState::FinishRequested, self.summary).await;
            }
        }
        Ok(false)
    }

    fn show_progress(&self, n_waiting: usize) {
        let status = &self.source.status;
        let (phase, total) = match self.scans.current() {
            Some(Scan { server: Some(_), .. }) => ("copying", Some(status.n_keys())),
            Some(_) => ("comparing", Some(status.n_keys())),
            None if self.is_following => ("following", None),
            None => return,
        };
        if self.progress.reading().phase != phase {
            self.progress.set_phase(phase, total);
        }
        let unread = status.servers.iter().zip(self.streams.values());
        let unread =
            unread.map(|(server, it)| server.info.offset.saturating_sub(it.position().offset));
        let (keys, bytes) = (n_waiting + self.keys.len(), unread.fold(0, u64::saturating_add));
        let is_quiet = self.cutover.is_quiet(self.started.elapsed());
        let writes =
            if is_quiet || self.scans.current().is_some() { "" } else { "; the source has writes" };
        let lag = self.is_following.then(|| format!("lag: {keys} keys, {bytes} bytes{writes}"));
        self.progress.set_note(lag.unwrap_or_default());
    }
}
