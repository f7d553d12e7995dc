//! Shell. Handles a request across shards that cannot run as a transaction.

use runner::Request;

use super::DispatchContext;
use super::send::SendResult;
use super::spanning::request_of;
use super::transaction::split;
use crate::commands::spanning::DatabaseRequest;
use crate::data::client::{ClientState, Work};
use crate::error_replies::{refusal_reply, with_advice_to_split};

impl ClientState {
    /// Handles a request that is too large for a transaction. Returns `None` for any other request.
    pub(super) fn fall_back(
        &mut self,
        position: usize,
        ctx: &DispatchContext,
    ) -> Option<SendResult> {
        let entry = self.pipeline.entry(position)?;
        let Work::Spanning(spanning) = &entry.work else { return None };
        let error = spanning.too_large.clone()?;
        let hash = self.routing.key_hash(entry.context.database);
        match split(&spanning.request, hash) {
            // A RENAME in steps is still atomic.
            Some(work @ Work::Task(_)) => self.pipeline.replace_work(position, hash.database, work),
            Some(work) if self.thread.config.options.split_multi_key => {
                self.thread.counters.transactions.splits.add(1);
                self.pipeline.replace_work(position, hash.database, work);
            }
            parts => {
                let request = request_of(entry, &self.routing, ctx.worker)?;
                if self.run_without_copies(position, &request, ctx) {
                    return Some(SendResult::Stalled);
                }
                self.thread.counters.transactions.failures.add(1);
                let text = String::from_utf8_lossy(&error);
                let text = text.trim_start_matches('-').trim_end();
                let supervisor = &self.thread.router.supervisor;
                supervisor.record_abort(*request.context(), request.body().commands(), text);
                let error = refusal_reply(text);
                let error = if parts.is_some() { with_advice_to_split(&error) } else { error };
                self.complete(position, error.into());
            }
        }
        Some(SendResult::Advanced)
    }

    /// Sends a request to the one shard that owns its keys, as a read with marks, or in parts under
    /// a lock on its database. None of these copies records, so the limits of a transaction do not
    /// apply. Returns false if none is possible.
    fn run_without_copies(
        &mut self,
        position: usize,
        request: &Request,
        ctx: &DispatchContext,
    ) -> bool {
        let Some((mut sender, entry)) = self.sender(position, ctx) else { return false };
        if entry.on_databases().is_some() {
            return false;
        }
        if sender.offer_to_shard(entry, request) || self.send_marked_parts(position, ctx) {
            return true;
        }
        let Some((mut sender, entry)) = self.sender(position, ctx) else { return false };
        let Work::Spanning(spanning) = &mut entry.work else { return false };
        if !ctx.worker.transactions.suits_large(request) {
            return false;
        }
        (spanning.too_large, spanning.on_databases) = (None, Some(DatabaseRequest::Large));
        entry.enter_transaction();
        sender.submit(request.clone(), Some(DatabaseRequest::Large));
        true
    }
}
