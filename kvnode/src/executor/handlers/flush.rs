//! Shell. Flushes ranges in one step, by recording a version up to which their keys are gone.

use commands::ShardSession;
use planted::Bug;
use resp::redis::DATABASES;
use ring::RangeSet;
use router_protocol::RangeRefusal;
use router_protocol::feed::Event;
use store::{BatchNo, Flushes, RecordKey, Scope};
use transactions::units::Flush;

use crate::executor::{Executor, NotRun};

impl Executor {
    /// Flushes all of `ranges`, or nothing if one is not served. Returns the batch of the flush.
    /// From cluster version 0.6, only the scripts are flushed in this way.
    pub(super) fn flush(
        &mut self,
        session: &ShardSession,
        scope: Scope,
        ranges: &RangeSet,
    ) -> Result<BatchNo, NotRun> {
        self.check_served(ranges)?;
        if let Some(blocked) = ranges.intersection(session.blocked_ranges()).iter().next() {
            return Err(NotRun::Refused(RangeRefusal::Frozen(blocked)));
        }
        let slot = self.range_table.slot_of(scope).map_or_else(RangeSet::full, RangeSet::from);
        let ranges = ranges.intersection(&slot);
        if !planted::is(Bug::FlushIgnoresLocks) {
            self.flush_transactions(scope, &ranges)?;
        }
        Ok(self.apply_flush(scope, &ranges))
    }

    /// Applies a flush for which this shard has voted.
    pub(super) fn apply_voted_flush(&mut self, Flush { database, ranges }: Flush) {
        let scope = database.map_or(Scope::All, Scope::Database);
        let slot = self.range_table.slot_of(scope).map_or_else(RangeSet::full, RangeSet::from);
        self.apply_flush(scope, &RangeSet::from_iter(ranges).intersection(&slot));
    }

    fn apply_flush(&mut self, scope: Scope, ranges: &RangeSet) -> BatchNo {
        self.abort_renames(scope, ranges);
        self.data.watched_streams.clear();
        let flush = Flushes::new(scope, ranges, self.data.clock.next_version());
        let batch = self.data.writer.add_flushes(&flush);
        self.data.evictor.quotas.record_flush(|database| scope.includes(database, &[]));
        if !matches!(scope, Scope::Database(DATABASES..)) {
            let databases = (0..DATABASES).filter(|database| scope.includes(*database, &[]));
            self.data.writer.note_flushed(databases.collect());
            for feed in self.data.trackers.feeds() {
                self.data.broker.send(feed, batch, &Event::Flushed);
                self.data.broker.deliveries.add(feed);
            }
        }
        batch
    }

    /// Orders a flush after the transactions that have prepared or voted, and before the others.
    /// It cannot wait for them instead, because a busy shard always has some.
    fn flush_transactions(&mut self, scope: Scope, ranges: &RangeSet) -> Result<(), NotRun> {
        ranges.iter().try_for_each(|range| self.locks.check_readable(range))?;
        let covers = |point| ranges.contains(point);
        match scope {
            Scope::Database(database) => self.locks.participant.revoke_in(database, covers),
            Scope::All => self.locks.participant.revoke(covers),
        }
        let includes = |key: &RecordKey| {
            ranges.contains(key.point())
                && key.database().is_some_and(|database| scope.includes(database, key.key()))
        };
        if !planted::is(Bug::FlushIgnoresVotes) {
            self.locks.participant.flush_votes(self.data.writer.votes(), includes);
        }
        for (record, value) in self.locks.participant.flush_intents(includes) {
            self.transaction(0).store_record(record, Some(value));
        }
        Ok(())
    }
}
