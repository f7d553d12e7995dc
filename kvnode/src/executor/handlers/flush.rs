//! Shell. Flushes ranges in one step, by recording a version up to which their keys are gone.

use commands::ShardSession;
use planted::Bug;
use resp::redis::DATABASES;
use ring::RangeSet;
use router_protocol::RangeRefusal;
use router_protocol::feed::Event;
use store::{BatchNo, Flushes, RecordKey, Scope};
use transactions::units::Flush;

use super::rename::abort_renames;
use crate::executor::keys::check_served;
use crate::executor::{NotRun, ShardState};

/// Flushes all of `ranges`, or nothing if one is not served. Returns the batch of the flush.
/// From cluster version 0.6, only the scripts are flushed in this way.
pub(super) fn flush(
    state: &mut ShardState,
    session: &ShardSession,
    scope: Scope,
    ranges: &RangeSet,
) -> Result<BatchNo, NotRun> {
    check_served(&state.range_table, ranges)?;
    if let Some(blocked) = ranges.intersection(session.blocked_ranges()).iter().next() {
        return Err(NotRun::Refused(RangeRefusal::Frozen(blocked)));
    }
    let slot = state.range_table.slot_of(scope).map_or_else(RangeSet::full, RangeSet::from);
    let ranges = ranges.intersection(&slot);
    if !planted::is(Bug::FlushIgnoresLocks) {
        flush_transactions(state, scope, &ranges)?;
    }
    Ok(apply_flush(state, scope, &ranges))
}

/// Applies a flush for which this shard has voted.
pub(super) fn apply_voted_flush(state: &mut ShardState, Flush { database, ranges }: Flush) {
    let scope = database.map_or(Scope::All, Scope::Database);
    let slot = state.range_table.slot_of(scope).map_or_else(RangeSet::full, RangeSet::from);
    apply_flush(state, scope, &RangeSet::from_iter(ranges).intersection(&slot));
}

fn apply_flush(state: &mut ShardState, scope: Scope, ranges: &RangeSet) -> BatchNo {
    abort_renames(state, scope, ranges);
    state.data.watched_streams.clear();
    let flush = Flushes::new(scope, ranges, state.data.clock.next_version());
    let batch = state.data.writer.add_flushes(&flush);
    state.data.evictor.quotas.record_flush(|database| scope.includes(database, &[]));
    if !matches!(scope, Scope::Database(DATABASES..)) {
        let databases = (0..DATABASES).filter(|database| scope.includes(*database, &[]));
        state.data.writer.note_flushed(databases.collect());
        for feed in state.data.trackers.feeds() {
            state.data.broker.send(feed, batch, &Event::Flushed);
            state.data.broker.deliveries.add(feed);
        }
    }
    batch
}

/// Orders a flush after the transactions that have prepared or voted, and before the others.
/// It cannot wait for them instead, because a busy shard always has some.
fn flush_transactions(
    state: &mut ShardState,
    scope: Scope,
    ranges: &RangeSet,
) -> Result<(), NotRun> {
    ranges.iter().try_for_each(|range| state.locks.check_readable(range))?;
    let covers = |point| ranges.contains(point);
    match scope {
        Scope::Database(database) => state.locks.participant.revoke_in(database, covers),
        Scope::All => state.locks.participant.revoke(covers),
    }
    let includes = |key: &RecordKey| {
        ranges.contains(key.point())
            && key.database().is_some_and(|database| scope.includes(database, key.key()))
    };
    if !planted::is(Bug::FlushIgnoresVotes) {
        state.locks.participant.flush_votes(state.data.writer.votes(), includes);
    }
    for (record, value) in state.locks.participant.flush_intents(includes) {
        state.transaction(0).store_record(record, Some(value));
    }
    Ok(())
}
