//! Shell. The life cycle of a client's transaction. Plain commands, scripts, EXEC, blocking
//! commands and rehearsals all run through [`transact`].

use commands::CommandError;
use ring::RangeSet;
use router_protocol::RequestContext;
use runner::Scripts;
use store::{BatchNo, RecordKey};

use super::reach::Reach;
use crate::executor::keys::Guards;
use crate::executor::transaction::{OnCold, Transaction};
use crate::executor::{NotRun, ShardState};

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
    /// That of the request's header, or else of its session.
    pub(super) context: RequestContext,
    pub(super) prefetch: Prefetch,
    pub(super) reach: Reach,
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

/// Runs `body` in a transaction, and then commits or aborts it. `traffic` lists the keys of
/// each command that counts as load if the transaction finishes.
///
/// If `body` needed a record that is not in memory, this fails with [`NotRun::Cold`], whatever
/// `body` returned. A store error may mean just that, so `body` must not turn it into a reply.
#[inline]
pub(super) fn transact<'keys, T>(
    state: &mut ShardState,
    scripts: &mut Scripts,
    effects: Effects,
    Invocation { context, prefetch, .. }: Invocation,
    blocked_ranges: &RangeSet,
    traffic: impl IntoIterator<Item = &'keys [RecordKey]>,
    body: impl FnOnce(&mut Transaction<'_>, Guards<'_>, &mut Scripts) -> Result<T, NotRun>,
) -> Result<Finished<T>, NotRun> {
    let on_cold = match (effects, prefetch) {
        (Effects::Discarded, _) => OnCold::Fail,
        (_, Prefetch::NotStarted) => OnCold::Abandon,
        (_, Prefetch::Ahead | Prefetch::AfterMiss) => OnCold::Wait,
    };
    let now_ms = state.now_ms();
    let ShardState { data, range_table, captures, renames, locks, limits, .. } = state;
    let hash = range_table.key_hash(context.database);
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
    transaction.context = context;
    if effects != Effects::Direct {
        transaction.stage(limits.max_atomic_bytes);
        scripts.start_request();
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
    } else if effects == Effects::Staged {
        scripts.roll_back_report();
    } else if effects == Effects::Discarded {
        drop(scripts.take_report());
    }
    let mut depends_on = transaction.depends_on();
    if effects != Effects::Direct {
        depends_on = depends_on.max(state.finish_publishing(commits));
    }
    let result = match result {
        Ok(value) => Ok(value),
        Err(NotRun::Failed(error)) => Err(error),
        Err(reason) => return Err(reason),
    };
    for keys in traffic {
        state.traffic.record(context.database, keys);
    }
    Ok(Finished { result, depends_on })
}
