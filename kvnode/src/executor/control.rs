//! Shell. Handles the control thread's requests on the data thread.

use shard_api::ShardView;
use shell::clock::since_boot;
use store::RecordKey;

use super::check::check_point;
use super::keys::check_captures;
use super::range_table::Stats;
use super::transaction::Capture;
use super::{ControlRequest, Executor, OpenedCapture, PublishedView, RangeTable};

impl Executor {
    /// Handles a request from the control thread. Returns whether held commands should be retried.
    pub(crate) fn control(&mut self, request: ControlRequest) -> bool {
        match request {
            ControlRequest::Publish { range_table, applied } => {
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
                self.publish_view();
            }
            ControlRequest::Sample(replication) => {
                let Stats { sampler, stored, .. } = &mut self.data.stats;
                sampler.record(since_boot(), self.metrics.total_commands(), stored.bytes);
                self.data.stats.replication = replication;
                self.publish_view();
            }
            ControlRequest::Expire { keys, removed } => {
                let now_ms = self.now_ms();
                keys.iter().for_each(|key| self.expire(key, now_ms));
                let _ = removed.send(());
            }
            ControlRequest::ReportRenames { reported } => {
                let _ = reported.send(self.report_renames());
            }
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
            self.data.missing.retain(|point| ranges.get(point).is_some());
            self.load_renames();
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

    /// Removes a record if it has expired and this shard serves it.
    fn expire(&mut self, key: &RecordKey, now_ms: u64) {
        let point = key.point();
        let is_held = check_captures(&self.captures, |ranges| ranges.range_of(point)).is_err();
        if is_held || check_point(&self.range_table, point).is_err() {
            return;
        }
        // Loading an expired record removes it.
        if let Err(error) = self.transaction(now_ms).load(key) {
            let error = error.or_fatal();
            tracing::debug!(%error, "cannot read a record to check its expiry");
        }
    }
}
