//! Shell. The loop of a live import.
//!
//! Each round copies a batch of changed keys and one page of a scan. Rounds run one at a time, so
//! an older value never overwrites a newer one. A round that fails keeps its work for the next.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bulk::load::{self, Destination, Load, Plan, Survey};
use bulk::{MarkerState, Progress};
use bytes::Bytes;
use ring::DatabaseSet;
use tokio::time::{Instant, sleep};

use crate::adopt::Adoption;
use crate::behavior::Behavior;
use crate::changes::{DirtyKey, Rescans};
use crate::claim::{Claim, to_set};
use crate::compare::{self, Depth};
use crate::cooldown::Cooldowns;
use crate::copier::{Copier, Mode};
use crate::cutover::{Cutover, Observation, Step};
use crate::error::Error;
use crate::libraries::CopiedLibraries;
use crate::options::Options;
use crate::scans::{Scan, Scans};
use crate::source::{BATCH_KEYS, Source};
use crate::stream::Positions;
use crate::streams::Streams;
use crate::summary::Summary;
use crate::unsupported::SkipList;
use crate::verify::Verifier;

/// How long the source may be unavailable. This covers a failover, or a restart with a large file.
const MAX_OUTAGE: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a round that has caught up. Changes to a hot key coalesce meanwhile.
const IDLE_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Importer<'a> {
    copier: Copier<'a>,
    claim: &'a Claim<'a>,
    options: &'a Options,
    progress: &'a Progress,
    streams: Streams,
    libraries: CopiedLibraries,
    /// The cluster's databases whose eviction has been compared with the source's.
    compared: DatabaseSet,
    /// Taken from the streams' changes, but not yet copied.
    keys: Vec<DirtyKey>,
    /// Taken from the streams' changes, but not yet in `scans`.
    rescans: Rescans,
    /// The databases in which the source may have deleted keys without naming them in a stream.
    /// Elsewhere, a key that only the cluster has is a client's, and a scan must not delete it.
    with_missed_deletions: Rescans,
    scans: Scans,
    cooldowns: Cooldowns,
    cutover: Cutover,
    started: Instant,
    /// The result, once the last round has compared the two sides.
    pub(crate) summary: Summary,
}

impl load::Source for Importer<'_> {
    type Error = Error;

    fn databases(&self) -> DatabaseSet {
        let named = self.options.load.named();
        let sources = self.copier.source.status.databases();
        let targets = sources.into_iter().filter_map(|it| self.options.load.databases.target(it));
        named | to_set(targets.chain(self.claim.databases()))
    }

    /// Starts to follow the source, and checks that no key of a client would be replaced.
    async fn survey(&mut self, _: &Load<'_>) -> Result<Survey, Error> {
        let databases = self.databases();
        self.progress.set_phase("connecting to the source", None);
        let checkpoint = self.claim.checkpoint();
        if self.options.follow {
            self.streams.open(&self.copier.source, &checkpoint).await?;
        } else {
            self.copier.source.require_complete_scan().await?;
        }
        if checkpoint.is_empty() {
            self.claim.set_checkpoint(self.streams.positions());
        }
        // The first scans cover these.
        self.streams.changes.lock().take_rescans();
        self.plan().await?;
        if self.options.load.overwrite {
            self.with_missed_deletions.insert(None);
        } else {
            for database in self.copier.copied_databases() {
                self.progress.set_phase("checking the keys of an earlier run", None);
                if let Some(key) = self.verifier(Depth::Outline).find_foreign_key(database).await? {
                    return Err(Error::WouldOverwrite(key));
                }
            }
        }
        // The libraries may change, so they are copied like keys.
        Ok(Survey { databases: databases | self.databases(), ..Survey::default() })
    }

    async fn prepare(&mut self, load: &Load<'_>, settings: &Destination) -> Result<Plan, Error> {
        let behavior = self.copier.source.behavior().await?;
        let libraries = &self.copier.source.function_libraries().await?.supported()?;
        self.compared = behavior.used;
        let adoption = Adoption { behavior, libraries, options: self.options };
        Ok(adoption.plan(load.cluster, settings).await?.0)
    }

    async fn copy(&mut self, _: &Load<'_>) -> Result<(), Error> {
        self.claim.start().await?;
        self.copy_libraries().await?;
        let mut outage_start = None;
        self.summary = loop {
            match self.round().await {
                Ok(Some(summary)) => break summary,
                Ok(None) => outage_start = None,
                Err(Error::SourceUnavailable { address, cause })
                    if outage_start.get_or_insert_with(Instant::now).elapsed() < MAX_OUTAGE =>
                {
                    self.progress.set_note(format!("reconnecting to {address}: {cause}"));
                    self.copier.source.disconnect();
                    sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        };
        Ok(())
    }

    /// At a cut-over, `--finish` has accepted any difference.
    async fn compare(&mut self, _: &Load<'_>) -> Result<Option<String>, Error> {
        Ok(self.summary.mismatch().filter(|_| !self.options.follow))
    }

    async fn record(&mut self, _: &Load<'_>) -> Result<(), Error> {
        self.claim.record(&self.summary).await
    }
}

impl<'a> Importer<'a> {
    pub(crate) fn new(
        source: Source,
        claim: &'a Claim<'a>,
        skip_list: SkipList,
        options: &'a Options,
    ) -> Self {
        let summary = Summary::default();
        Self {
            copier: Copier { source, claim, skip_list, summary, doubtful: Rescans::new() },
            claim,
            options,
            progress: claim.load.progress,
            streams: Streams::new(options),
            libraries: CopiedLibraries::default(),
            compared: DatabaseSet::EMPTY,
            keys: Vec::new(),
            rescans: Rescans::from([None]),
            with_missed_deletions: Rescans::new(),
            scans: Scans::default(),
            cooldowns: Cooldowns::default(),
            cutover: Cutover::default(),
            started: Instant::now(),
            summary: Summary::default(),
        }
    }

    /// Compares the settings of a database when the source gets its first key there.
    async fn adopt_new_databases(&mut self) -> Result<(), Error> {
        let used = self.copier.source.used_targets() - self.compared;
        if !used.is_empty() {
            let (load, options) = (&self.claim.load, self.options);
            let behavior = Behavior { used, ..self.copier.source.behavior().await? };
            let mut settings = load.destination(used).await?;
            settings.changeable = settings.changeable & used;
            let adoption = Adoption { behavior, libraries: &bulk::Libraries::default(), options };
            let (plan, _) = adoption.plan(load.cluster, &settings).await?;
            load.apply(plan.approve(load.options, load.progress)?).await?;
            self.compared = self.compared | used;
        }
        Ok(())
    }

    async fn copy_libraries(&mut self) -> Result<(), Error> {
        let libraries = self.copier.source.function_libraries().await?;
        for item in &libraries.unsupported {
            self.copier.skip_list.report(item.clone())?;
        }
        let policy = self.options.load.library_policy();
        self.claim.beat().await?;
        self.libraries.update(libraries, self.claim.cluster, policy, self.progress).await
    }

    /// Returns the summary once the import has finished.
    async fn round(&mut self) -> Result<Option<Summary>, Error> {
        // Everything that is read from here on is at least as new as these positions.
        let positions = self.streams.positions();
        let n_writes = self.streams.n_writes();
        let n_waiting = self.take_changes();
        self.plan().await?;
        self.adopt_new_databases().await?;
        let is_scanning = self.scans.current().is_some();
        self.claim.set_scanned(!is_scanning);
        self.show_progress(n_waiting);
        self.copy_changed_keys().await?;
        self.scan_one_page().await?;
        self.copier.skip_list.flush()?;
        let is_caught_up = n_waiting == 0 && !is_scanning && self.copier.doubtful.is_empty();

        if !self.options.follow {
            let is_done = is_caught_up && self.streams.n_writes() == n_writes;
            return if is_done { self.finish().await.map(Some) } else { Ok(None) };
        }
        let copied = is_caught_up.then(|| positions.values().map(|it| it.offset).collect());
        if is_caught_up {
            self.claim.set_checkpoint(positions);
        }
        let summary = self.cut_over(copied).await?;
        if summary.is_none() && !is_scanning && n_waiting <= self.cooldowns.n_keys() {
            sleep(IDLE_INTERVAL).await;
        }
        Ok(summary)
    }

    /// Takes the work for this round. Returns the number of changed keys that are left.
    fn take_changes(&mut self) -> usize {
        self.cooldowns.expire(self.started.elapsed());
        let mut changes = self.streams.changes.lock();
        // Otherwise a busy key would be copied again for every page of a scan.
        if self.scans.current().is_none() || !changes.can_wait() {
            let count = BATCH_KEYS.saturating_sub(self.keys.len());
            self.keys.extend(changes.take_keys(count, |key| self.cooldowns.is_due(key)));
        }
        self.rescans.extend(changes.take_rescans());
        self.rescans.append(&mut self.copier.doubtful);
        if self.options.follow {
            self.with_missed_deletions.extend(&self.rescans);
        }
        changes.n_keys()
    }

    /// Reads the source's status, makes sure that every server is followed, and starts rescans.
    async fn plan(&mut self) -> Result<(), Error> {
        let copier = &mut self.copier;
        if copier.source.refresh().await? {
            self.streams.changes.lock().rescan(None);
        }
        if self.options.follow {
            self.streams.open(&copier.source, &Positions::new()).await?;
        }
        if self.rescans.contains(&None) {
            for item in copier.source.function_libraries().await?.unsupported {
                copier.skip_list.report(item)?;
            }
        }
        if !self.rescans.is_empty() {
            let rescans = std::mem::take(&mut self.rescans);
            self.scans.restart(&rescans, &copier.source.status, &copier.databases());
        }
        Ok(())
    }

    async fn copy_changed_keys(&mut self) -> Result<(), Error> {
        let all = self.copier.databases();
        let mut by_database = BTreeMap::<u32, BTreeSet<Bytes>>::new();
        for (selected, key) in &self.keys {
            for database in selected.iter().chain(all.iter().filter(|_| selected.is_none())) {
                by_database.entry(*database).or_default().insert(key.clone());
            }
        }
        for (database, keys) in by_database {
            let sizes = self.copier.copy(database, keys.into_iter().collect(), Mode::All).await?;
            let now = self.started.elapsed();
            sizes.into_iter().for_each(|(key, n_bytes)| self.cooldowns.start(key, n_bytes, now));
        }
        self.keys.clear();
        Ok(())
    }

    async fn scan_one_page(&mut self) -> Result<(), Error> {
        let Some(Scan { server, database, cursor }) = self.scans.current().cloned() else {
            return Ok(());
        };
        let (keys, next) = match (&server, self.copier.written_target(database)) {
            (Some(address), _) => self.copier.source.scan(address, database, cursor).await?,
            (None, Some(target)) => {
                self.claim.cluster.scan(target, cursor, &self.options.load.only).await?
            }
            (None, None) => (Vec::new(), None),
        };
        let may_delete =
            [None, Some(database)].iter().any(|it| self.with_missed_deletions.contains(it));
        let mode = if server.is_some() { Mode::All } else { Mode::Different { may_delete } };
        let n_keys = keys.len() as u64;
        self.copier.copy(database, keys, mode).await?;
        self.progress.advance(n_keys);
        self.scans.advance(next);
        Ok(())
    }

    /// Compares the two sides at the end of an import that does not follow its source.
    async fn finish(&mut self) -> Result<Summary, Error> {
        self.copier.source.require_complete_scan().await?;
        let mut summary = self.verify(Depth::Outline).await?;
        // Even a key that has been copied again shows that a client is still writing.
        summary.difference = summary.difference.or_else(|| self.copier.summary.difference.clone());
        self.copier.source.refresh().await?;
        if summary.difference.is_none() && !self.copier.source.is_unchanged {
            summary = self.verify_everything().await?;
        }
        summary.source_had_writes = self.copier.source.n_writes > 0;
        Ok(summary)
    }

    /// Compares every key and element, because the source may have had writes.
    async fn verify_everything(&mut self) -> Result<Summary, Error> {
        let n_writes = self.copier.source.n_writes;
        let mut summary = self.verify(Depth::Elements).await?;
        let source = &mut self.copier.source;
        source.refresh().await?;
        // The count includes the keys that are not selected and, on a replica, expiry.
        let is_primary = source.status.servers.iter().all(|it| it.info.primary.is_none());
        if source.n_writes > n_writes && is_primary && !self.options.load.is_partial() {
            summary.difference.get_or_insert_with(|| "the source still has writes".to_owned());
        }
        Ok(summary)
    }

    /// Takes the next step of the cut-over. Returns the summary once the import has finished.
    async fn cut_over(&mut self, copied: Option<Vec<u64>>) -> Result<Option<Summary>, Error> {
        let is_requested = match self.claim.state().await? {
            MarkerState::Finished => return Err(Error::Superseded),
            state => state == MarkerState::FinishRequested,
        };
        if is_requested {
            self.cooldowns = Cooldowns::default();
        }
        let now = self.started.elapsed();
        let n_writes = self.streams.n_writes();
        match self.cutover.observe(&Observation { now, is_requested, n_writes, copied }) {
            Step::Follow => {}
            Step::Decline => self.claim.decline().await?,
            Step::ReadOffsets => self.read_offsets().await?,
            Step::Offer => {
                let summary = self.verify(Depth::Outline).await?;
                self.progress.set_note("ready to cut over".to_owned());
                let is_quiet = || self.streams.n_writes() == n_writes;
                return Ok(self.claim.offer(&summary, is_quiet).await?.then_some(summary));
            }
        }
        Ok(None)
    }

    async fn read_offsets(&mut self) -> Result<(), Error> {
        self.claim.start_attempt().await?;
        match self.copier.source.primary_offsets().await {
            Ok(offsets) => self.cutover.set_goal(offsets),
            // The import can go on, even if the primary of a followed replica is unreachable.
            Err(error) => {
                self.progress.set_note(format!("cannot read the primary's offset: {error}"));
                self.copier.source.disconnect();
                sleep(RETRY_INTERVAL * 4).await;
            }
        }
        Ok(())
    }

    /// Compares the two sides as they are now.
    async fn verify(&mut self, depth: Depth) -> Result<Summary, Error> {
        self.progress.set_phase("verifying", None);
        self.copy_libraries().await?;
        let skipped = self.copier.skip_list.count;
        let is_all = self.options.load.only.is_all();
        let mut keys = if is_all { self.copier.source.status.n_keys() } else { 0 };
        let mut cluster_keys = 0;
        let mut difference = None;
        for database in self.copier.databases() {
            if !is_all {
                let is_written = self.copier.written_target(database).is_some();
                let mut verifier = self.verifier(depth);
                let found = verifier.compare_selected(database, is_written, skipped).await?;
                keys += found.at_source;
                cluster_keys += found.in_cluster;
                difference = difference.or(found.difference);
                continue;
            }
            let n_copied = match self.copier.written_target(database) {
                Some(target) => compare::count(self.claim.cluster, target).await?,
                None => 0,
            };
            cluster_keys += n_copied;
            if difference.is_none() {
                difference =
                    self.verifier(depth).find_difference(database, n_copied, skipped).await?;
            }
        }
        Ok(Summary {
            keys,
            cluster_keys: Some(cluster_keys),
            has_patterns: !is_all,
            evicted: self.copier.source.n_evicted,
            skipped,
            difference,
            ..self.copier.summary
        })
    }

    fn verifier(&mut self, depth: Depth) -> Verifier<'_> {
        Verifier {
            cluster: self.claim.cluster,
            source: &mut self.copier.source,
            streams: &self.streams,
            progress: self.progress,
            depth,
        }
    }

    fn show_progress(&self, n_waiting: usize) {
        let status = &self.copier.source.status;
        let n_keys = self.options.load.only.is_all().then(|| status.n_keys());
        let (phase, total) = match self.scans.current() {
            Some(Scan { server: Some(_), .. }) => ("copying", n_keys),
            Some(_) => ("comparing", n_keys),
            None if self.options.follow => ("following", None),
            None => return,
        };
        if self.progress.reading().phase != phase {
            self.progress.set_phase(phase, total);
        }
        let unread = status.servers.iter().zip(self.streams.positions().into_values());
        let unread = unread.map(|(server, it)| server.info.offset.saturating_sub(it.offset));
        let (keys, bytes) = (n_waiting + self.keys.len(), unread.fold(0, u64::saturating_add));
        let is_quiet = self.cutover.is_quiet(self.started.elapsed());
        let writes =
            if is_quiet || self.scans.current().is_some() { "" } else { "; the source has writes" };
        let lag = self.options.follow.then(|| format!("lag: {keys} keys, {bytes} bytes{writes}"));
        self.progress.set_note(lag.unwrap_or_default());
    }
}
