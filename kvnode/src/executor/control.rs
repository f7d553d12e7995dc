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
use shard_api::ShardView;
use shell::clock::since_boot;
use store::{BlockingLimit, Durability};

use self::barrier::BarrierContext;
use self::requests::BarrierRequest;
use super::range_table::Stats;
use super::transaction::Capture;
use super::{
    ControlRequest, Executor, OpenedCapture, PublishedView, RangeTable, ReplicaSample, eviction,
};
use crate::metrics::DatabaseFigures;

impl Executor {
    /// Handles a request from the control thread. Returns whether held commands should be retried.
    pub(crate) fn control(&mut self, request: ControlRequest) -> bool {
        self.check_invariants();
        match request {
            ControlRequest::Publish { range_table, applied } => {
                self.publish(range_table);
                let _ = applied.send(self.data.writer.last_batch());
                return true;
            }
            ControlRequest::OpenCapture { id, ranges, queue, opened } => {
                self.captures.retain(|capture| capture.id != id);
                self.captures.push(Capture { id, ranges, queue, declines_parts: false });
                let (batch, version) =
                    (self.data.writer.last_batch(), self.data.clock.last_version());
                let _ = opened.send(OpenedCapture { batch, version });
            }
            ControlRequest::CloseCapture { id, closed } => {
                self.captures.retain(|capture| capture.id != id);
                self.seal(BlockingLimit::None);
                let _ = closed.send(());
                return true;
            }
            ControlRequest::DrainVotes { id, drained } => {
                let _ = drained.send(units::drain(&mut self.captures, &self.locks, id));
            }
            ControlRequest::HasUnits(reply) => {
                let _ = reply.send(units::are_unfinished(&self.locks));
            }
            ControlRequest::Stored { stored, large_keys } => {
                (self.data.stats.stored, self.data.stats.large_keys) = (stored, large_keys);
                // If this waited for the next sample, routers could count moved keys twice.
                if std::mem::take(&mut self.data.stats.has_moved) {
                    self.publish_view();
                }
            }
            ControlRequest::Sample(replicas) => self.sample(since_boot(), replicas),
            ControlRequest::CountCommands { counted } => {
                let _ = counted.send(self.metrics.total_commands());
            }
            ControlRequest::RecentLoad { reply } => {
                drop(reply.send((self.traffic.recent.clone(), self.traffic.commands.iter().sum())));
            }
            ControlRequest::Expire { keys, may_wait, removed } => {
                let now_ms = self.now_ms();
                let _ =
                    removed.send(expiry::expire(&mut self.task_context(), keys, now_ms, may_wait));
            }
            ControlRequest::Collect { range, list, from, done } => {
                let _ = done.send(garbage::collect(&mut self.task_context(), range, list, from));
            }
            ControlRequest::PagedKeys(keys) => {
                keys.into_iter()
                    .for_each(|(point, pages)| self.data.paged_keys.learn(point, pages));
            }
            ControlRequest::ReportAbandoned { reported } => {
                self.report_transactions(since_boot());
                let _ = reported.send(self.report_renames());
            }
            ControlRequest::Databases(request) => {
                databases::handle(&mut self.task_context(), request);
            }
            ControlRequest::Eviction(request) => return self.control_eviction(request),
            ControlRequest::Barrier(request) => return self.control_barrier(request),
            ControlRequest::MigrateTags { request, done } => {
                let now_ms = self.now_ms();
                let result = tag_migration::run_step(&mut self.task_context(), request, now_ms);
                let _ = done.send(result);
            }
        }
        false
    }

    fn control_barrier(&mut self, request: BarrierRequest) -> bool {
        // Reading the time may correct TTLs. Those writes must precede a hold, and must not
        // happen during one.
        let started_at = since_boot();
        let now_ms = match self.barrier.gate.check(started_at) {
            Ok(()) => self.now_ms(),
            Err(_) => self.data.clock.expiry_now(),
        };
        let Self { barrier, data, range_table, locks, .. } = self;
        let mut context = BarrierContext { data, range_table, locks, started_at, now_ms };
        barrier.handle(&mut context, request)
    }

    /// Checks what must hold between two commands, in constant time.
    fn check_invariants(&self) {
        let data = &self.data;
        invariant!(!data.broker.has_staged(), "a command sends or drops its staged messages");
        invariant!(
            data.broker.notified_classes == data.broker.classes_of_any_database(),
            "commands emit the keyspace events that some database publishes"
        );
    }

    fn publish(&mut self, range_table: RangeTable) {
        // A range may have had another owner meanwhile, and keys may be placed differently.
        self.data.writer.marks().outdate();
        let previous = std::mem::replace(&mut self.range_table, range_table);
        self.adapt_value_limit();
        self.limits.pages_strings = self.range_table.version.allows(ring::Feature::PagedStrings);
        let RangeTable { ranges, hash_tags, .. } = &self.range_table;
        if (previous.ranges.ranges(), previous.hash_tags) != (ranges.ranges(), *hash_tags) {
            self.owned.send_replace(ranges.ranges());
            self.data.stats.has_moved = true;
            self.data.missing.retain(|point| ranges.get(point).is_some());
            self.data.watched_streams.clear();
            self.load_renames();
            self.data.evictor.measure_again(since_boot());
            self.data.stats.database_sizes = self.data.evictor.quotas.sizes();
            self.resume_scans();
            self.metrics.set_eviction(self.data.evictor.shard.usage());
            self.traffic.recent.ownership_changed();
        }
        self.stop_serving_if_unheard();
        self.update_locks(&previous);
        invariant!(
            self.renames.iter().all(|(key, _)| self.range_table.ranges.get(key.point()).is_some()),
            "only the renames in owned ranges are indexed"
        );
        self.export_databases();
        self.publish_view();
    }

    /// Refreshes the statistics in INFO, the metrics and the view.
    pub(super) fn sample(&mut self, now: Duration, replicas: ReplicaSample) {
        self.table_bytes = self.store().table_statistics().scanned_bytes;
        self.scanned = Vec::new();
        self.drop_unused_snapshots(None, since_boot());
        self.data.writer.receipts().expire(now);
        self.charge_receipts();
        self.data.evictor.end_interval(self.data.clock.expiry_now());
        self.data.evictor.shard.observe_count(self.data.stats.stored.bytes);
        self.metrics.set_eviction(self.data.evictor.shard.usage());
        eviction::observe_disk(&mut self.data);
        self.data.stats.database_sizes = self.data.evictor.quotas.sizes();
        self.resume_scans();
        let Stats { sampler, stored, lookups, activity, replication, .. } = &mut self.data.stats;
        sampler.record(now, self.metrics.total_commands(), stored.bytes);
        self.metrics.set_lookups(*lookups);
        activity.workload = self.metrics.supervisor.workload();
        (*replication, activity.leader) = (replicas.replication, replicas.leader);
        replication.syncs_writes = self.data.writer.store().durability() == Durability::Always;
        if let Some(load) = self.traffic.end_interval(now) {
            let batch = self.data.writer.last_batch();
            let has_written = std::mem::replace(&mut self.sampled_batch, batch) != batch;
            // The measured lag varies with the phase of the heartbeats. If the last write is older
            // than that, the follower lacks nothing, and reporting 0 lets an idle view settle.
            let lag_ms = replicas.lag.into_iter().map(|(host, lag)| {
                let lag = if has_written || lag > load.duration { lag.as_millis() } else { 0 };
                (host, u64::try_from(lag).unwrap_or(u64::MAX))
            });
            activity.lag_ms = lag_ms.collect();
            self.metrics.hottest_key_share.set(load.hot_keys.first().map_or(0.0, |key| key.share));
            activity.commands_per_second = load.commands_per_second;
            activity.hot_keys = load.hot_keys;
            self.data.stats.databases.end_interval(load.duration, &self.traffic.commands);
        }
        self.export_databases();
        self.publish_view();
    }

    fn export_databases(&self) {
        let Stats { stored, eviction, databases, .. } = &self.data.stats;
        self.metrics.databases.set((0..DATABASES).map(|database| DatabaseFigures {
            keys: stored.databases.get(&database).map_or(0, |(keys, _)| *keys),
            bytes: stored.database_bytes.get(&database).copied().unwrap_or(0),
            commands: self.traffic.commands[usize::from(database)],
            evicted_keys: databases.evictions[usize::from(database)],
            eviction_policy: eviction.policies.get(&database).cloned(),
            is_colocated: self.range_table.colocated.contains(database),
        }));
    }

    /// Publishes a new view to routers if its content has changed.
    pub(super) fn publish_view(&mut self) {
        let shard = &self.identity.shard;
        self.view.send_if_modified(|published| {
            let view = self.range_table.view(shard, published.number, &self.data.stats);
            let has_changed = PublishedView::new(&view) != *published;
            if has_changed {
                *published = PublishedView::new(&ShardView { view: published.number + 1, ..view });
            }
            has_changed
        });
    }
}
