//! Shell. Handles the control thread's requests on the data thread.

pub(super) mod barrier;
mod databases;
pub(super) mod expiry;
pub(super) mod garbage;
pub(super) mod requests;
mod tag_migration;
mod transactions;
mod units;

use std::time::Duration;

use invariant::invariant;
use resp::redis::DATABASES;
use ring::RingRange;
use shell::clock::since_boot;
use store::{BlockingLimit, Durability};

use self::barrier::BarrierContext;
use self::requests::BarrierRequest;
use super::handlers::receipts::charge_receipts;
use super::handlers::rename::{load_renames, report_renames};
use super::locks::LockWaiter;
use super::range_table::Stats;
use super::transaction::{Capture, ShardData};
use super::{
    ControlRequest, Executor, OpenedCapture, RangeTable, ReplicaSample, ShardState, eviction,
};
use crate::metrics::DatabaseFigures;

impl Executor {
    /// Handles a request from the control thread. Returns whether held commands should be retried.
    pub(crate) fn control(&mut self, request: ControlRequest) -> bool {
        let state = &mut self.state;
        check_invariants(&state.data);
        match request {
            ControlRequest::Publish { range_table, applied } => {
                self.publish(range_table);
                let _ = applied.send(self.state.data.writer.last_batch());
                return true;
            }
            ControlRequest::OpenCapture { id, ranges, queue, opened } => {
                state.captures.retain(|capture| capture.id != id);
                state.captures.push(Capture { id, ranges, queue, declines_parts: false });
                let (batch, version) =
                    (state.data.writer.last_batch(), state.data.clock.last_version());
                let _ = opened.send(OpenedCapture { batch, version });
            }
            ControlRequest::CloseCapture { id, closed } => {
                state.captures.retain(|capture| capture.id != id);
                self.seal(BlockingLimit::None);
                let _ = closed.send(());
                return true;
            }
            ControlRequest::DrainVotes { id, drained } => {
                let _ = drained.send(units::drain(&mut state.captures, &state.locks, id));
            }
            ControlRequest::HasUnits(reply) => _ = reply.send(units::are_unfinished(&state.locks)),
            ControlRequest::Stored { stored, large_keys } => {
                (state.data.stats.stored, state.data.stats.large_keys) = (stored, large_keys);
                // If this waited for the next sample, routers could count moved keys twice.
                if std::mem::take(&mut state.data.stats.has_moved) {
                    state.publish_view();
                }
            }
            ControlRequest::Sample(replicas) => self.sample(since_boot(), replicas),
            ControlRequest::CountCommands { counted } => {
                let _ = counted.send(state.metrics.total_commands());
            }
            ControlRequest::RecentLoad { reply } => {
                let n_commands = state.traffic.commands.iter().sum();
                drop(reply.send((state.traffic.recent.clone(), n_commands)));
            }
            ControlRequest::Expire { keys, may_wait, removed } => {
                let now_ms = state.now_ms();
                let expired = expiry::expire(&mut state.task_context(), keys, now_ms, may_wait);
                let _ = removed.send(expired);
            }
            ControlRequest::Collect { range, list, from, done } => {
                let _ = done.send(garbage::collect(&mut state.task_context(), range, list, from));
            }
            ControlRequest::PagedKeys(keys) => {
                keys.into_iter().for_each(|(at, pages)| state.data.paged_keys.learn(at, pages));
            }
            ControlRequest::ReportAbandoned { reported } => {
                state.report_transactions(since_boot());
                let _ = reported.send(report_renames(state));
            }
            ControlRequest::Databases(request) => {
                databases::handle(&mut state.task_context(), request);
            }
            ControlRequest::Eviction(request) => return self.eviction.handle(state, request),
            ControlRequest::Barrier(request) => return control_barrier(state, request),
            ControlRequest::MigrateTags { request, done } => {
                let now_ms = state.now_ms();
                let result = tag_migration::run_step(&mut state.task_context(), request, now_ms);
                let _ = done.send(result);
            }
        }
        false
    }

    fn publish(&mut self, range_table: RangeTable) {
        let state = &mut self.state;
        // A range may have had another owner meanwhile, and keys may be placed differently.
        state.data.writer.marks().outdate();
        let previous = std::mem::replace(&mut state.range_table, range_table);
        state.adapt_value_limit();
        state.limits.pages_strings = state.range_table.version.allows(ring::Feature::PagedStrings);
        let RangeTable { ranges, hash_tags, .. } = &state.range_table;
        if (previous.ranges.ranges(), previous.hash_tags) != (ranges.ranges(), *hash_tags) {
            self.owned.send_replace(ranges.ranges());
            state.data.stats.has_moved = true;
            state.data.missing.retain(|point| ranges.get(point).is_some());
            state.data.watched_streams.clear();
            load_renames(state);
            state.data.evictor.measure_again(since_boot());
            state.data.stats.database_sizes = state.data.evictor.quotas.sizes();
            self.eviction.resume_scans(&mut state.data, &state.range_table);
            state.metrics.set_eviction(state.data.evictor.shard.usage());
            state.traffic.recent.ownership_changed();
        }
        state.stop_serving_if_unheard();
        state.update_locks(&mut self.listings, &previous);
        invariant!(
            state.renames.iter().all(|(key, _)| state
                .range_table
                .ranges
                .get(key.point())
                .is_some()),
            "only the renames in owned ranges are indexed"
        );
        export_databases(state);
        state.publish_view();
    }

    /// Refreshes the statistics in INFO, the metrics and the view.
    pub(super) fn sample(&mut self, now: Duration, replicas: ReplicaSample) {
        let state = &mut self.state;
        self.listings.table_bytes = state.store().table_statistics().scanned_bytes;
        self.listings.scanned = Vec::new();
        self.listings.drop_unused_snapshots(None, since_boot());
        state.data.writer.receipts().expire(now);
        charge_receipts(&mut state.data, &mut self.receipts_memory);
        state.data.evictor.end_interval(state.data.clock.expiry_now());
        state.data.evictor.shard.observe_count(state.data.stats.stored.bytes);
        state.metrics.set_eviction(state.data.evictor.shard.usage());
        eviction::observe_disk(&mut state.data);
        state.data.stats.database_sizes = state.data.evictor.quotas.sizes();
        self.eviction.resume_scans(&mut state.data, &state.range_table);
        let Stats { sampler, stored, lookups, activity, replication, .. } = &mut state.data.stats;
        sampler.record(now, state.metrics.total_commands(), stored.bytes);
        state.metrics.set_lookups(*lookups);
        activity.workload = state.metrics.supervisor.workload();
        (*replication, activity.leader) = (replicas.replication, replicas.leader);
        replication.syncs_writes = state.data.writer.store().durability() == Durability::Always;
        if let Some(load) = state.traffic.end_interval(now) {
            let batch = state.data.writer.last_batch();
            let has_written = std::mem::replace(&mut self.sampled_batch, batch) != batch;
            // The measured lag varies with the phase of the heartbeats. If the last write is older
            // than that, the follower lacks nothing, and reporting 0 lets an idle view settle.
            let lag_ms = replicas.lag.into_iter().map(|(host, lag)| {
                let lag = if has_written || lag > load.duration { lag.as_millis() } else { 0 };
                (host, u64::try_from(lag).unwrap_or(u64::MAX))
            });
            activity.lag_ms = lag_ms.collect();
            state.metrics.hottest_key_share.set(load.hot_keys.first().map_or(0.0, |key| key.share));
            activity.commands_per_second = load.commands_per_second;
            activity.hot_keys = load.hot_keys;
            state.data.stats.databases.end_interval(load.duration, &state.traffic.commands);
        }
        export_databases(state);
        state.publish_view();
    }

    /// Forgets a connection that has closed. Its router may have crashed, so nobody should wait for
    /// its transactions.
    pub(crate) fn forget_connection(&mut self, id: u64) {
        self.state.locks.unblock(id, RingRange::FULL);
        self.state.data.writer.receipts().disconnect(id);
        self.listings.drop_unused_snapshots(Some(id), since_boot());
        if self.state.locks.participant.disconnect(LockWaiter::Router(id)) {
            self.state.report_transactions(since_boot());
        }
    }
}

fn control_barrier(state: &mut ShardState, request: BarrierRequest) -> bool {
    // Reading the time may correct TTLs. Those writes must precede a hold, and must not happen
    // during one.
    let started_at = since_boot();
    let now_ms = match state.barrier.gate.check(started_at) {
        Ok(()) => state.now_ms(),
        Err(_) => state.data.clock.expiry_now(),
    };
    let ShardState { barrier, data, range_table, locks, renames, .. } = state;
    let mut context = BarrierContext { data, range_table, locks, renames, started_at, now_ms };
    barrier.handle(&mut context, request)
}

/// Checks what must hold between two commands, in constant time.
fn check_invariants(data: &ShardData) {
    invariant!(!data.broker.has_staged(), "a command sends or drops its staged messages");
    invariant!(
        data.broker.notified_classes == data.broker.classes_of_any_database(),
        "commands emit the keyspace events that some database publishes"
    );
}

fn export_databases(state: &ShardState) {
    let Stats { stored, eviction, databases, .. } = &state.data.stats;
    state.metrics.databases.set((0..DATABASES).map(|database| DatabaseFigures {
        keys: stored.databases.get(&database).map_or(0, |(keys, _)| *keys),
        bytes: stored.database_bytes.get(&database).copied().unwrap_or(0),
        commands: state.traffic.commands[usize::from(database)],
        evicted_keys: databases.evictions[usize::from(database)],
        eviction_policy: eviction.policies.get(&database).cloned(),
        is_colocated: state.range_table.colocated.contains(database),
    }));
}
