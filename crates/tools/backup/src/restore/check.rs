//! Shell. Compares a cluster with a backup: its abilities before a restore, and its keys after.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bulk::{Cluster, Digest, Progress, Write};
use resp::{Command, Value};
use ring::DatabaseSet;

use super::compare::{Differences, Expected, Finding, Piece};
use super::{RestoreOptions, Run};
use crate::error::Error;
use crate::policy::is_sharp_drop;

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
struct Presence {
    expected: u64,
    found: u64,
}

/// Warns or fails if the restore would spread out one of the `sources`, which were colocated.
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
    match colocated.map(|colocated| wanted - colocated) {
        Some(DatabaseSet::EMPTY) => {}
        Some(missing) if options.require_colocation => {
            return Err(Error::NotColocated(missing));
        }
        Some(missing) => progress.warn(Error::NotColocated(missing).to_string()),
        None => progress.warn(format!(
            "check with `ringkv status` that the cluster colocates the databases {wanted:?}"
        )),
    }
    Ok(())
}

impl Run<'_> {
    /// Checks before the first write that the cluster suits the selected keys.
    pub(super) async fn check_cluster(&self, max_pause: Duration) -> Result<(), Error> {
        let sources = self.backup.manifest.colocated_databases;
        colocation(self.cluster, sources, self.options, max_pause, self.progress).await
    }

    /// Checks that the target databases have exactly the `expected` contents, after all keys have
    /// been written. A difference that clients can have caused gets only a warning.
    pub(super) async fn check_equality(
        &self,
        expected: &Digest,
        start_ms: u64,
        max_pause: Duration,
    ) -> Result<(), Error> {
        let databases = self.options.databases.targets();
        let mut restarts = 0;
        let mut is_closed;
        let found = loop {
            let snapshot = self.cluster.snapshot_for_restore(max_pause).await?;
            is_closed = snapshot.info().restoring;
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
            return Ok(());
        }
        let id = self.source().to_string();
        let remark = self.cluster.eviction_remark(databases).await;
        let may_evict = !remark.is_empty();
        let mismatch = Error::Mismatch { id, expected: expected.keys, found: found.keys, remark };
        if is_closed {
            return Err(mismatch);
        }
        let counts = Box::pin(self.survey(true)).await?;
        let is_incomplete = |it: &Presence| {
            is_sharp_drop(it.expected, it.found) || may_evict && it.found < it.expected
        };
        if counts.values().any(is_incomplete) {
            return Err(mismatch);
        }
        self.progress.warn(format!(
            "every key was restored, but the cluster differs from the backup, as it does if \
             clients write meanwhile: it has {} keys, and the backup has {}; for an exact copy, \
             restore into a cluster without clients",
            found.keys, expected.keys
        ));
        self.judge_presence(counts).map(drop)
    }

    /// Looks up every selected key in a cluster that is in use, and returns their number. Clients
    /// may change any value and delete some keys, so only the loss of most of a database fails.
    pub(super) async fn check_presence(&self) -> Result<u64, Error> {
        let has_kept_keys = self.written.get().skipped_existing > 0;
        let counts = self.survey(has_kept_keys).await?;
        self.judge_presence(counts)
    }

    /// Counts the selected keys by database. With `compares_values`, warns of those that differ.
    async fn survey(&self, compares_values: bool) -> Result<BTreeMap<u8, Presence>, Error> {
        let counts = RefCell::new(BTreeMap::new());
        let differences = RefCell::new(Differences::default());
        let look_up = async |batch: &[Write]| {
            if compares_values {
                Box::pin(self.compare(batch, &differences)).await?;
            }
            self.look_up(batch, &counts).await
        };
        let read = async |rdb, ()| self.for_each_batch(rdb, &look_up).await;
        self.backup.for_each_chunk("comparing", self.progress, |(), _| {}, (), read).await?;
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

    fn judge_presence(&self, counts: BTreeMap<u8, Presence>) -> Result<u64, Error> {
        let mut total = Presence::default();
        for (database, Presence { expected, found }) in counts {
            if is_sharp_drop(expected, found) {
                let id = self.source().id.to_string();
                let missing = expected - found;
                return Err(Error::KeysMissing {
                    id,
                    database: database.into(),
                    expected,
                    missing,
                });
            }
            total.expected += expected;
            total.found += found;
        }
        let Presence { expected, found } = total;
        if found < expected {
            self.progress.warn(format!(
                "the cluster has {found} of {expected} restored keys; the rest have since been \
                 deleted or evicted"
            ));
        }
        Ok(expected)
    }

    async fn look_up(
        &self,
        batch: &[Write],
        counts: &RefCell<BTreeMap<u8, Presence>>,
    ) -> Result<(), Error> {
        let end_ms = self.cluster.now_ms().await?.saturating_add(MAX_CLOCK_SKEW_MS);
        let mut keys = BTreeMap::<u8, Vec<&[u8]>>::new();
        for piece in batch.iter().filter_map(Piece::of) {
            if piece.is_last
                && piece.outlasts(end_ms)
                && let Ok(database) = u8::try_from(piece.entry.database)
            {
                keys.entry(database).or_default().push(&piece.entry.key);
            }
        }
        for (database, keys) in keys {
            let exists = |keys: &[&[u8]]| Command::new(&[&[&b"EXISTS"[..]][..], keys].concat());
            let commands: Vec<_> = keys.chunks(MAX_LOOKUP_KEYS).map(exists).collect();
            let replies = self.cluster.pipeline(database, &commands).await?;
            let mut counts = counts.borrow_mut();
            let presence = counts.entry(database).or_default();
            presence.expected += keys.len() as u64;
            for reply in replies {
                let Value::Integer(found) = reply else {
                    return Err(Error::Target(format!(
                        "cannot look up the restored keys: {reply:?}; check `ringkv status`"
                    )));
                };
                presence.found += found.unsigned_abs().min(MAX_LOOKUP_KEYS as u64);
            }
        }
        Ok(())
    }
}
