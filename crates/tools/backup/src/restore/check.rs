//! Shell. Compares a cluster with a backup: its abilities before a restore, and its keys after.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bulk::{Cluster, Digest, Progress, Write};
use rdb::Entry;
use resp::{Command, Value};
use ring::DatabaseSet;

use super::compare::{Differences, Expected, Finding, Piece};
use super::inventory::size;
use super::{RestoreOptions, Run};
use crate::error::Error;

/// How far the clock of a shard, which expires keys, may be ahead of the router's.
const MAX_CLOCK_SKEW_MS: u64 = 30_000;
/// How often the final comparison starts over because its snapshot was lost.
const MAX_COMPARISON_RESTARTS: u32 = 3;
/// A shard serves nobody else while it looks up the keys of one command.
const MAX_LOOKUP_KEYS: usize = 64;
/// A request that compares values ends at this size, which every router accepts.
const MAX_PROBE_BYTES: usize = 256 << 10;

/// How many of a backup's keys a database should have, and how many of those it has.
#[derive(Default)]
pub(super) struct Presence {
    expected: u64,
    found: u64,
    /// The approximate size of the others.
    pub(super) missing_bytes: u64,
}

/// Colocates the targets of the `sources`, which were colocated, unless the options spread them.
/// Fails if the cluster cannot do that by itself, as on Kubernetes, or if they have keys.
pub(super) async fn colocation(
    cluster: &Cluster,
    sources: DatabaseSet,
    options: &RestoreOptions,
    max_pause: Duration,
    progress: &Progress,
) -> Result<(), Error> {
    let targets = sources.iter().filter_map(|source| options.databases.target(source.into()));
    let wanted: DatabaseSet = targets.filter_map(|target| u8::try_from(target).ok()).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let snapshot = cluster.snapshot_for_restore(max_pause).await?;
    let colocated = snapshot.info().colocated_databases;
    snapshot.close().await;
    let missing = wanted - colocated.unwrap_or_default();
    if missing.is_empty() {
        return Ok(());
    }
    if !options.require_colocation {
        progress.warn(format!("--spread: database {missing} is no longer colocated"));
    } else if cluster.are_empty(missing).await? && cluster.colocate(missing).await {
        progress.warn(format!("colocated database {missing}, as in the backup"));
    } else {
        return Err(Error::NotColocated(missing));
    }
    Ok(())
}

impl Run<'_> {
    /// Checks that the databases have exactly the `expected` contents. Returns the number of keys.
    pub(super) async fn check_equality(
        &self,
        databases: DatabaseSet,
        expected: &Digest,
        start_ms: u64,
        max_pause: Duration,
    ) -> Result<u64, Error> {
        let mut restarts = 0;
        let found = loop {
            let snapshot = self.cluster.snapshot_for_restore(max_pause).await?;
            let digest = snapshot.digest_of(databases, start_ms, self.progress).await;
            snapshot.close().await;
            match digest {
                Err(bulk::Error::SnapshotGone(_)) if restarts < MAX_COMPARISON_RESTARTS => {
                    restarts += 1;
                }
                digest => break digest?,
            }
        };
        let end_ms = self.cluster.now_ms().await?.saturating_add(MAX_CLOCK_SKEW_MS);
        let expected = expected.checksum(end_ms);
        let found = found.checksum(end_ms);
        if found.hash == expected.hash {
            return Ok(found.keys);
        }
        let id = self.source().to_string();
        let remark = self.cluster.eviction_remark(databases).await;
        Err(Error::Mismatch { id, expected: expected.keys, found: found.keys, remark })
    }

    /// Looks up every selected key after a merge, which leaves the databases to their clients. A
    /// missing key is therefore an error only where the cluster itself may have evicted it.
    pub(super) async fn check_presence(&self) -> Result<(), Error> {
        let has_kept_keys = self.written.get().skipped_existing > 0;
        let counts = self.survey(has_kept_keys).await?;
        let evictions = self.cluster.evictions(self.options.databases.targets()).await;
        for (database, Presence { expected, found, .. }) in counts {
            let (database, missing) = (u32::from(database), expected.saturating_sub(found));
            if missing > 0 && evictions.contains_key(&database) {
                let id = self.source().id.to_string();
                return Err(Error::KeysMissing { id, database, expected, missing });
            }
            if missing > 0 {
                self.progress.warn(format!(
                    "clients have already deleted {missing} of the {expected} keys that were \
                     restored into database {database}, which a selective restore leaves open"
                ));
            }
        }
        Ok(())
    }

    /// Counts the selected keys by database. With `compares_values`, warns of those that differ.
    pub(super) async fn survey(
        &self,
        compares_values: bool,
    ) -> Result<BTreeMap<u8, Presence>, Error> {
        let counts = RefCell::new(BTreeMap::new());
        let differences = RefCell::new(Differences::default());
        let look_up = async |batch: &[Write]| {
            if compares_values {
                Box::pin(self.compare(batch, &differences)).await?;
            }
            self.look_up(batch, &counts).await
        };
        self.read("comparing", &look_up).await?;
        for warning in differences.take().warnings(self.source().id, &self.options.databases) {
            self.progress.warn(warning);
        }
        Ok(counts.into_inner())
    }

    async fn compare(
        &self,
        batch: &[Write],
        differences: &RefCell<Differences>,
    ) -> Result<(), Error> {
        let end_ms = self.cluster.now_ms().await?.saturating_add(MAX_CLOCK_SKEW_MS);
        let pieces = Vec::from_iter(batch.iter().filter_map(Piece::of));
        let changed = self.find_mismatches(&pieces, |_, piece| piece.probes(end_ms)).await;
        let missing = self.find_mismatches(&pieces, |index, piece| {
            Vec::from_iter(changed.contains(&index).then(|| piece.existence_probe()))
        });
        let missing = missing.await;
        for (index, piece) in pieces.iter().enumerate() {
            let finding = if missing.contains(&index) {
                Finding::Missing
            } else if changed.contains(&index) {
                Finding::Changed
            } else {
                Finding::Equal
            };
            differences.borrow_mut().add(*piece, finding);
        }
        Ok(())
    }

    /// The indexes of the pieces for which a probe gets an unexpected reply.
    async fn find_mismatches(
        &self,
        pieces: &[Piece<'_>],
        probes_of: impl Fn(usize, Piece<'_>) -> Vec<(Command, Expected)>,
    ) -> BTreeSet<usize> {
        let mut probes = BTreeMap::<u8, Vec<(usize, (Command, Expected))>>::new();
        for (index, piece) in pieces.iter().enumerate() {
            if let Ok(database) = u8::try_from(piece.entry.database) {
                let numbered = probes_of(index, *piece).into_iter().map(|probe| (index, probe));
                probes.entry(database).or_default().extend(numbered);
            }
        }
        let mut differing = BTreeSet::<usize>::new();
        for (database, probes) in probes {
            let mut probes = probes.into_iter().peekable();
            while probes.peek().is_some() {
                let mut commands = Vec::new();
                let mut expectations = Vec::new();
                let mut n_bytes = 0;
                while n_bytes < MAX_PROBE_BYTES
                    && let Some((index, (command, expected))) = probes.next()
                {
                    n_bytes += command.raw().len();
                    commands.push(command);
                    expectations.push((index, expected));
                }
                // The keys have been restored, so a report that fails must not fail the restore.
                let replies = self.cluster.pipeline(database, &commands).await;
                let replies = replies.unwrap_or_else(|error| {
                    self.progress.warn(format!("not all values could be compared: {error}"));
                    Vec::new()
                });
                for ((index, expected), reply) in expectations.into_iter().zip(replies) {
                    differing.extend((!expected.matches(&reply)).then_some(index));
                }
            }
        }
        differing
    }

    async fn look_up(
        &self,
        batch: &[Write],
        counts: &RefCell<BTreeMap<u8, Presence>>,
    ) -> Result<(), Error> {
        let end_ms = self.cluster.now_ms().await?.saturating_add(MAX_CLOCK_SKEW_MS);
        let mut keys = BTreeMap::<u8, Vec<&Entry>>::new();
        for piece in batch.iter().filter_map(Piece::of) {
            if piece.is_last
                && piece.outlasts(end_ms)
                && let Ok(database) = u8::try_from(piece.entry.database)
            {
                keys.entry(database).or_default().push(piece.entry);
            }
        }
        for (database, keys) in keys {
            let exists = |entries: &[&Entry]| {
                let keys = entries.iter().map(|entry| &entry.key[..]);
                Command::new(&Vec::from_iter([&b"EXISTS"[..]].into_iter().chain(keys)))
            };
            let commands: Vec<_> = keys.chunks(MAX_LOOKUP_KEYS).map(exists).collect();
            let replies = self.cluster.pipeline(database, &commands).await?;
            let mut counts = counts.borrow_mut();
            let presence = counts.entry(database).or_default();
            presence.expected += keys.len() as u64;
            for (reply, entries) in replies.into_iter().zip(keys.chunks(MAX_LOOKUP_KEYS)) {
                let Value::Integer(found) = reply else {
                    return Err(Error::Target(format!(
                        "cannot look up the restored keys: {reply:?}; check `ringkv status`"
                    )));
                };
                let n_keys = entries.len() as u64;
                let found = found.unsigned_abs().min(n_keys);
                presence.found += found;
                let n_bytes: u64 = entries.iter().copied().map(size).sum();
                presence.missing_bytes += n_bytes * (n_keys - found) / n_keys;
            }
        }
        Ok(())
    }
}
