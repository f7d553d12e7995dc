//! Shell. Handles the control thread's requests on the data thread.

mod barrier;
mod databases;
mod eviction;
pub(super) mod expiry;
pub(super) mod garbage;
pub(super) mod requests;
mod tag_migration;
mod transactions;

use std::time::Duration;

use shard_api::ShardView;
use shell::clock::since_boot;
use store::Durability;

use super::range_table::Stats;
use super::transaction::Capture;
use super::{ControlRequest, Executor, OpenedCapture, PublishedView, RangeTable, ReplicaSample};

impl Executor {
    /// Handles a request from the control thread. Returns whether held commands should be retried.
    pub(crate) fn control(&mut self, request: ControlRequest) -> bool {
        match request {
            ControlRequest::Publish { range_table, applied } => {
                self.data.supports_collections = range_table.supports_collections;
                self.data.supports_redis_7_4 = range_table.supports_redis_7_4;
                self.publish(range_table);
                let _ = applied.send(self.data.writer.last_batch());
                return true;
            }
            ControlRequest::OpenCapture { id, ranges, queue, opened } => {
                self.captures.retain(|capture| capture.id != id);
                self.captures.push(Capture { id, ranges, queue });
                let version = self.data.clock.last_version();
                let _ =
                    opened.send(OpenedCapture { batch: self.data.writer.last_batch(), version });
            }
            ControlRequest::CloseCapture { id, closed } => {
                self.captures.retain(|capture| capture.id != id);
                let _ = closed.send(());
                return true;
            }
            ControlRequest::Stored { stored, large_keys } => {
                self.data.stats.stored = stored;
                self.data.stats.large_keys = large_keys;
                // If this waited for the next sample, routers could count moved keys twice.
                if std::mem::take(&mut self.data.stats.has_moved) {
                    self.publish_view();
                }
            }
            ControlRequest::Sample(replicas) => self.sample(since_boot(), replicas),
            ControlRequest::CountCommands { counted } => {
                let _ = counted.send(self.metrics.total_commands());
            }
            ControlRequest::RecentLoad { reply } => drop(reply.send(self.traffic.recent.clone())),
            ControlRequest::Expire { keys, removed } => {
                let _ = removed.send(self.expire(&keys));
            }
            ControlRequest::Collect { range, list, from, done } => {
                let _ = done.send(self.collect(range, list, from));
            }
            ControlRequest::PagedKeys(keys) => {
                keys.into_iter()
                    .for_each(|(point, pages)| self.data.paged_keys.learn(point, pages));
            }
            ControlRequest::ReportAbandoned { reported } => {
                self.report_transactions(since_boot());
                let _ = reported.send(self.report_renames());
            }
            ControlRequest::Databases(request) => self.control_databases(request),
            ControlRequest::Eviction(request) => return self.control_eviction(request),
            ControlRequest::Barrier(request) => return self.barrier(request),
            ControlRequest::MigrateTags { request, done } => {
                let _ = done.send(self.migrate_tags(request));
            }
        }
        false
    }

    fn publish(&mut self, range_table: RangeTable) {
        let previous = std::mem::replace(&mut self.range_table, range_table);
        let RangeTable { ranges, hash_tags, .. } = &self.range_table;
        if (previous.ranges.ranges(), previous.hash_tags) != (ranges.ranges(), *hash_tags) {
            self.owned.send_replace(ranges.ranges());
            self.data.stats.has_moved = true;
            self.data.missing.retain(|point| ranges.get(point).is_some());
            self.data.watched_streams.clear();
            self.load_renames();
            self.data.evictor.ownership_changed();
            self.traffic.recent.ownership_changed();
            self.resume_scan();
        }
        self.stop_serving_if_unheard();
        self.update_locks(&previous);
        self.publish_view();
    }

    /// Refreshes the statistics in INFO, the metrics and the view.
    pub(super) fn sample(&mut self, now: Duration, replicas: ReplicaSample) {
        self.data.evictor.end_interval(self.data.clock.expiry_now());
        self.observe_disk();
        self.resume_scan();
        let Stats { sampler, stored, lookups, activity, replication, .. } = &mut self.data.stats;
        sampler.record(now, self.metrics.total_commands(), stored.bytes);
        self.metrics.set_lookups(*lookups);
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
        }
        self.publish_view();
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
