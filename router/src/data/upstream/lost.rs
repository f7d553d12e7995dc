//! Shell. Decides what becomes of the requests that were pending when a connection was lost.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use planted::Bug;
use receipts::{Fate, Settle, Settlement};
use router_protocol::RangeRefusal;
use tokio::time::Instant;

use super::Destination;
use crate::data::channel::{Channel, LostRequests, PendingRequest};
use crate::data::client::{Client, PipelineEntry, RequestOutcome};
use crate::data::thread::Thread;
use crate::error_replies::{error_reply, outcome_unknown, reply_lost, reply_not_kept};
use crate::routing::table::ShardInfo;
use crate::routing::wait_reason::WaitReason;

/// A connection that has ended.
pub(super) struct LostConnection {
    pub(super) thread: Rc<Thread>,
    pub(super) shard: ShardInfo,
    /// See [`router_protocol::Welcome::commits_messages`].
    pub(super) commits_messages: bool,
    /// If the shard may have crashed, when the connection was opened.
    pub(super) crashed_after: Option<Instant>,
    pub(super) lost_at: Instant,
}

impl LostConnection {
    /// Gives every request its outcome. Those of clients that have sent writes wait for the shard's
    /// receipts, if it keeps any.
    pub(super) fn resolve(self, lost: LostRequests<Destination>, channel: &Channel<Destination>) {
        let LostRequests { sent, unsent, session, silent_since } = lost;
        let writes = sent.iter().filter(|request| request.writes && session.is_some());
        let writers: BTreeSet<_> = writes.filter_map(client_of).collect();
        let (in_doubt, others): (Vec<_>, Vec<_>) = sent
            .into_iter()
            .partition(|request| client_of(request).is_some_and(|it| writers.contains(&it)));
        for to in in_doubt.iter().filter_map(|request| request.destination.as_ref()) {
            if !planted::is(Bug::CommandsPassSettlement) {
                to.client.state.borrow_mut().retry.stall();
            }
        }
        if session.is_none() && others.iter().any(|request| request.writes) {
            tracing::warn!(shard = %self.shard, "lost writes on a connection without receipts");
        }
        let mut outcomes = self.outcomes(others, &Settlement::UNKNOWN);
        outcomes.extend(unsent.into_iter().filter_map(|request| {
            let outcome = request.refusal().unwrap_or_else(retry);
            Some((request.destination?, outcome))
        }));
        deliver(outcomes);
        let Some((session, first)) = session.zip(in_doubt.first()) else { return };
        let request = Settle { session, from: first.number };
        channel.settle(request, silent_since, move |it| deliver(self.outcomes(in_doubt, it)));
    }

    /// A request without effect is sent again, unless a later one of its client may have run: it
    /// must not take effect after that one, nor observe it.
    fn outcomes(
        &self,
        sent: Vec<PendingRequest<Destination>>,
        settlement: &Settlement,
    ) -> Vec<(Destination, RequestOutcome)> {
        let name = &self.shard.name;
        let reply = |reply: Bytes| RequestOutcome::Reply(reply.into());
        let mut overtaken = BTreeSet::new();
        let mut outcomes = Vec::with_capacity(sent.len());
        for request in sent.into_iter().rev() {
            let Some(client) = client_of(&request) else { continue };
            let outcome = match self.fate(&request, settlement) {
                Fate::Answered(refusal) if RangeRefusal::parse(&refusal).is_some() => {
                    request.refusal().unwrap_or_else(retry)
                }
                Fate::NoEffect if overtaken.contains(&client) => reply(reply_lost(name)),
                Fate::NoEffect => request.refusal().unwrap_or_else(|| self.retry_after_loss()),
                Fate::Answered(answer) => {
                    overtaken.insert(client);
                    self.thread.counters.replies_recovered.add(1);
                    reply(answer)
                }
                Fate::Applied => {
                    overtaken.insert(client);
                    RequestOutcome::Unknown(reply_not_kept(name))
                }
                Fate::Unknown => {
                    overtaken.insert(client);
                    self.thread.counters.outcomes_unknown.add(1);
                    RequestOutcome::Unknown(outcome_unknown(name))
                }
            };
            outcomes.extend(request.destination.map(|to| (to, outcome)));
        }
        outcomes.reverse();
        outcomes
    }

    /// Without a journal, a plain PUBLISH commits nothing, so it may have run without a receipt.
    fn fate(&self, request: &PendingRequest<Destination>, settlement: &Settlement) -> Fate {
        let is_uncommitted = |to: &Destination| {
            let state = to.client.state.borrow();
            !self.commits_messages
                && state.pipeline.find(to.sequence).is_some_and(PipelineEntry::is_message)
        };
        if !request.writes {
            return Fate::NoEffect;
        }
        match settlement.fate(request.number) {
            Fate::NoEffect if request.destination.as_ref().is_some_and(is_uncommitted) => {
                Fate::Unknown
            }
            fate => fate,
        }
    }

    fn retry_after_loss(&self) -> RequestOutcome {
        let Some(connected_at) = self.crashed_after else { return retry() };
        let shard = Arc::clone(&self.shard.name);
        RequestOutcome::Crashed { shard, connected_at, lost_at: self.lost_at }
    }
}

impl PendingRequest<Destination> {
    /// The outcome of a request that must no longer start, because its client has given up or has
    /// lost an earlier command. Only for a request whose shard is unavailable.
    pub(super) fn refusal(&self) -> Option<RequestOutcome> {
        let error = self.destination.as_ref()?.client.refusal_of(self.queued_at)?;
        Some(RequestOutcome::Reply(error_reply(error).into()))
    }
}

const fn retry() -> RequestOutcome {
    RequestOutcome::Retry(WaitReason::ConnectionLost)
}

/// Identifies the client of a request. The router's own requests have none.
pub(super) fn client_of(request: &PendingRequest<Destination>) -> Option<*const Client> {
    request.destination.as_ref().map(|to| Rc::as_ptr(&to.client))
}

fn deliver(outcomes: Vec<(Destination, RequestOutcome)>) {
    let mut to_flush = Vec::new();
    for (Destination { client, sequence, part }, outcome) in outcomes {
        let needs_flush = client.complete(sequence, part, outcome);
        client.state.borrow_mut().accounting().charge_replies();
        to_flush.extend(needs_flush.then_some(client));
    }
    to_flush.iter().for_each(|client| client.flush());
}
