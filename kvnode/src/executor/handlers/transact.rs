//! Shell. The life cycle of a client's transaction. Plain commands, scripts, EXEC, blocking
//! commands and rehearsals all run through [`Executor::transact`].

use commands::CommandError;
use resp::redis::OwnDatabases;
use ring::RangeSet;
use runner::{Requester, Scripts};
use store::{BatchNo, RecordKey};

use super::reach::Reach;
use crate::executor::keys::Guards;
use crate::executor::transaction::{OnCold, Transaction};
use crate::executor::{Executor, NotRun};

/// Whether a command's records have been read from disk for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prefetch {
    /// They have not. The command is held if it needs the disk.
    NotStarted,
    /// They have, before its turn came. It waits for any that are still missing, so that it makes
    /// progress however small the caches are.
    Ahead,
    /// Like `Ahead`, but after the command was held, so the metrics have already counted it.
    AfterMiss,
}

/// The circumstances in which one command runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Invocation {
    /// The session's database, or the one in the request's header.
    pub(super) database: u8,
    pub(super) prefetch: Prefetch,
    pub(super) reach: Reach,
    /// The client that wants no invalidations for these writes, or 0.
    pub(super) origin: u64,
    pub(super) requester: Requester,
    /// Whether the client has turned on CLIENT NO-TOUCH.
    pub(super) is_no_touch: bool,
    /// The databases to which the client's user is confined.
    pub(super) databases: Option<OwnDatabases>,
}

impl Invocation {
    /// An invocation that may use any keys of the shard.
    pub(super) const fn new(database: u8, prefetch: Prefetch) -> Self {
        Self {
            database,
            prefetch,
            reach: Reach::Shard,
            origin: 0,
            requester: Requester { user: 0, client: 0 },
            is_no_touch: false,
            databases: None,
        }
    }
}

/// What happens to the writes and the published messages of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effects {
    /// Writes are applied at once. The body must not publish, or fail after its first write.
    Direct,
    /// They are applied together if the body succeeds.
    Staged,
    /// They are dropped, and the body never waits for the disk. For rehearsals.
    Discarded,
}

/// A transaction that has a result for its client.
pub(super) struct Finished<T> {
    pub(super) result: Result<T, CommandError>,
    /// The batch that the reply must wait for. Even an error can reveal uncommitted data.
    pub(super) depends_on: BatchNo,
}

impl Executor {
    /// Runs `body` in a transaction, and then commits or aborts it. `traffic` lists the keys of
    /// each command that counts as load if the transaction finishes.
    ///
    /// If `body` needed a record that is not in memory, this fails with [`NotRun::Cold`], whatever
    /// `body` returned. A store error may mean just that, so `body` must not turn it into a reply.
    #[inline]
    pub(super) fn transact<'keys, T>(
        &mut self,
        effects: Effects,
        Invocation { database, prefetch, origin, requester, is_no_touch, .. }: Invocation,
        blocked_ranges: &RangeSet,
        traffic: impl IntoIterator<Item = &'keys [RecordKey]>,
        body: impl FnOnce(&mut Transaction<'_>, Guards<'_>, &mut Scripts) -> Result<T, NotRun>,
    ) -> Result<Finished<T>, NotRun> {
        let on_cold = match (effects, prefetch) {
            (Effects::Discarded, _) => OnCold::Fail,
            (_, Prefetch::NotStarted) => OnCold::Abandon,
            (_, Prefetch::Ahead | Prefetch::AfterMiss) => OnCold::Wait,
        };
        let now_ms = self.now_ms();
        let Self { data, range_table, captures, renames, locks, scripts, limits, .. } = self;
        let hash = range_table.key_hash(database);
        let guards = Guards {
            hash,
            range_table,
            captures,
            renames,
            locks,
            blocked_ranges: Some(blocked_ranges),
        };
        let mut transaction =
            Transaction::new(data, captures, now_ms, limits.max_transaction_time, on_cold);
        transaction.origin = origin;
        transaction.is_no_touch = is_no_touch;
        if effects != Effects::Direct {
            transaction.stage(limits.max_atomic_bytes);
            scripts.start_request(requester);
        }

        let mut result = body(&mut transaction, guards, scripts);

        if !transaction.cold_reads().is_empty() {
            result = Err(NotRun::Cold(transaction.abandon()));
        } else if effects == Effects::Discarded {
            transaction.roll_back();
        }
        let commits = effects == Effects::Staged && result.is_ok();
        if commits {
            transaction.commit();
        }
        let mut depends_on = transaction.depends_on();
        if effects != Effects::Direct {
            depends_on = depends_on.max(self.finish_publishing(commits));
        }
        let result = match result {
            Ok(value) => Ok(value),
            Err(NotRun::Failed(error)) => Err(error),
            Err(reason) => return Err(reason),
        };
        for keys in traffic {
            self.traffic.record(database, keys);
        }
        Ok(Finished { result, depends_on })
    }
}
