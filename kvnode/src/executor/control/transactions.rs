//! Shell. Keeps the locks, intents and decisions of transactions across shards in step with the
//! shard's ranges and its clock, and reports on them.

use std::time::Duration;

use planted::Bug;
use router_protocol::wakeup::Wakeup;
use shard_api::view::AbandonedTransaction;
use shell::clock::since_boot;
use store::{StoreError, TransactionRecord};
use transactions::{Abandoned, TransactionId, Wake};

use crate::executor::check::check_point;
use crate::executor::locks::LockWaiter;
use crate::executor::{Listings, RangeTable, ShardState};

impl ShardState {
    /// Ends the tickets in ranges that are no longer served, and loads the records of new ranges.
    pub(super) fn update_locks(&mut self, listings: &mut Listings, previous: &RangeTable) {
        let table = &self.range_table;
        let has_new_placement =
            (previous.closed, previous.colocated) != (table.closed, table.colocated);
        let owned = table.ranges.ranges();
        let locks = &mut self.locks;
        locks.participant.revoke(|point| has_new_placement || check_point(table, point).is_err());
        if has_new_placement || !previous.served().subtract(&table.served()).is_empty() {
            locks.participant.revoke_databases();
        }
        locks.participant.unload(|slot| !owned.contains(slot));
        let gained = owned.subtract(&previous.ranges.ranges());
        locks.unlisted = locks.unlisted.intersection(&owned).union(&gained);
        if has_new_placement {
            listings.drop_all_snapshots();
        }
        self.load_records();
        let damaged = self.locks.participant.damaged();
        let is_intact = damaged.is_empty() && self.locks.unlisted.is_empty();
        if !is_intact && !gained.is_empty() {
            tracing::error!(
                ?damaged,
                unlisted_ranges = self.locks.unlisted.len(),
                "cannot read unfinished transactions, so their slots are closed; replace the \
                 replica or restore a backup, or accept that they stay partly applied and send \
                 RINGKV.TXN DISCARD DAMAGED to this shard"
            );
        }
    }

    /// Tries to read the intents and decisions that are not in memory.
    fn load_records(&mut self) {
        let mut records = self.locks.participant.damaged().to_vec();
        let store = self.data.writer.store();
        let unlisted = self.locks.unlisted.iter().filter(|range| {
            if self.locks.has_damaged_votes {
                return true;
            }
            let listed =
                store.transaction_records(*range).try_for_each(|it| it.map(|it| records.push(it)));
            listed.map_err(log_failure).is_err()
        });
        self.locks.unlisted = unlisted.collect();
        if !planted::is(Bug::IntentsNotLoaded) {
            records.into_iter().for_each(|record| self.load_record(record));
        }
        self.locks.charge_memory();
    }

    fn load_record(&mut self, record: TransactionRecord) {
        let value = match self.transaction(0).load(&record.key()).map_err(log_failure) {
            Ok(None) => return self.locks.participant.discard(record),
            entry => entry.ok().flatten().map(|entry| entry.value),
        };
        self.locks.participant.load(record, value, since_boot());
    }

    /// Gives up the unreadable records in served ranges, at a person's request. Returns how many
    /// records and ranges were affected.
    pub(in crate::executor) fn discard_damaged_records(&mut self) -> usize {
        // Until now, a damaged log of votes has kept the intact records from being loaded.
        let had_damaged_votes = std::mem::take(&mut self.locks.has_damaged_votes);
        if had_damaged_votes {
            self.data.writer.votes().sweep();
        }
        self.load_records();
        let mut records = self.locks.participant.damaged().to_vec();
        records.retain(|record| check_point(&self.range_table, record.slot).is_ok());
        let n_ranges = std::mem::take(&mut self.locks.unlisted).len();
        for record in &records {
            tracing::warn!(?record, "discarding the damaged record of a transaction");
            self.locks.participant.discard(*record);
            self.transaction(0).store_record(*record, None);
        }
        records.len() + n_ranges + usize::from(had_damaged_votes)
    }

    /// Publishes the abandoned transactions for routers to finish, and refreshes the gauges. `now`
    /// is measured since system boot.
    pub(in crate::executor) fn report_transactions(&mut self, now: Duration) {
        self.load_records();
        self.metrics.transactions.set(self.locks.usage());
        let abandoned = self.locks.participant.abandoned(now).into_iter();
        let reported: Vec<_> = abandoned
            .map(|Abandoned { id, home, slots }| AbandonedTransaction { id: id.0, home, slots })
            .collect();
        let units = super::units::abandoned(&mut self.data, &mut self.locks, now);
        let stats = &mut self.data.stats;
        if (&reported, &units) != (&stats.abandoned_transactions, &stats.abandoned_units) {
            (stats.abandoned_transactions, stats.abandoned_units) = (reported, units);
            self.publish_view();
        }
    }

    /// Revokes the soft and shared locks on the keys that have been written, except those of the
    /// attempt whose `fetch` has done so. Every step begins with this.
    pub(in crate::executor) fn revoke_read_locks(&mut self, fetch: Option<TransactionId>) {
        let Some(written) = &mut self.data.written_points else { return };
        written.drain(..).for_each(|point| self.locks.participant.note_written(point, fetch));
        if self.locks.participant.is_idle() {
            self.data.written_points = None;
        }
    }

    /// When [`Self::poll_locks`] is due, measured since system boot. Zero means at once.
    pub(crate) fn next_lock_poll(&mut self) -> Option<Duration> {
        self.revoke_read_locks(None);
        let participant = &self.locks.participant;
        if participant.needs_poll() {
            return Some(Duration::ZERO);
        }
        [participant.next_deadline(), self.locks.woken.next_deadline()].into_iter().flatten().min()
    }

    /// Ends the tickets that have expired, and returns the wake-ups to send.
    pub(crate) fn poll_locks(
        &mut self,
        now: Duration,
    ) -> impl Iterator<Item = (LockWaiter, Wakeup)> + use<> {
        for point in self.locks.woken.poll(now) {
            self.locks.participant.wake_set_aside(point);
        }
        self.locks.participant.poll(now).into_iter().map(|(waiter, wake)| match wake {
            Wake::Attempt(id) => (waiter, Wakeup::Transaction(id.0)),
            Wake::Key(point) => (waiter, Wakeup::Slot(point.slot().start())),
        })
    }
}

fn log_failure(error: StoreError) {
    error.log_or_exit("cannot read an unfinished transaction");
}
