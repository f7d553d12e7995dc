//! Shell. Compares a cluster with a backup: its colocation before a restore, and its keys after.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use bulk::{Cluster, Digest, Progress, Write};
use rdb::Part;
use resp::{Command, Value};
use ring::DatabaseSet;

use super::{RestoreOptions, Run};
use crate::error::Error;
use crate::policy::is_sharp_drop;

/// How far the clock of a shard, which expires keys, may be ahead of the router's.
const MAX_CLOCK_SKEW_MS: u64 = 30_000;
/// How often the final comparison starts over because its snapshot was lost.
const MAX_COMPARISON_RESTARTS: u32 = 3;
/// A shard serves nobody else while it looks up the keys of one command.
const MAX_LOOKUP_KEYS: usize = 64;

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
    pub(super) async fn check_colocation(&self, max_pause: Duration) -> Result<(), Error> {
        let sources = self.backup.manifest.colocated_databases;
        colocation(self.cluster, sources, self.options, max_pause, self.progress).await
    }

    /// Checks that the target databases have exactly the `expected` contents.
    pub(super) async fn check_equality(
        &self,
        expected: &Digest,
        start_ms: u64,
        max_pause: Duration,
    ) -> Result<(), Error> {
        let databases = self.options.databases.targets();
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
            return Ok(());
        }
        let id = self.source().to_string();
        let remark = self.cluster.eviction_remark(databases).await;
        Err(Error::Mismatch { id, expected: expected.keys, found: found.keys, remark })
    }

    /// Looks up every selected key in a cluster that is in use, and returns their number. Clients
    /// may change any value and delete some keys, so only the loss of most of a database fails.
    pub(super) async fn check_presence(&self) -> Result<u64, Error> {
        let counts = RefCell::default();
        let look_up = async |batch: &[Write]| self.look_up(batch, &counts).await;
        let read = async |rdb, ()| self.for_each_batch(rdb, &look_up).await;
        self.backup.for_each_chunk("comparing", self.progress, |(), _| {}, (), read).await?;
        let mut total = Presence::default();
        for (database, Presence { expected, found }) in counts.into_inner() {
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
        for write in batch {
            if let Write::Insert(entry)
            | Write::Reset(entry)
            | Write::Part { part: Part { entry, is_last: true, .. }, .. } = write
                && entry.end_ms().is_none_or(|expiry_ms| expiry_ms > end_ms)
                && let Ok(database) = u8::try_from(entry.database)
            {
                keys.entry(database).or_default().push(&entry.key);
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
