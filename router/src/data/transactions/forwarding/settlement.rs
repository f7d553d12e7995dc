//! Shell. Learns the replies to a run from the shards, once its nominee is silent (ADR 62).

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use receipts::{Fate, Settlement};
use shell::clock::since_boot;
use tokio::time::sleep;
use transactions::forwarding::{Content, Executed, UnitShare, receipt_numbers};
use transactions::units::{self, Member, Roster, Step};
use transactions::{Response, TransactionId};

use crate::data::transactions::Transactions;
use crate::data::transactions::job::Job;
use crate::data::transactions::routes::Routes;
use crate::data::transactions::scheduler::Entry;
use crate::data::transactions::unit::Division;

/// The shards keep receipts for 30 seconds, so an older run may have had some.
const MAX_RUN_AGE: Duration = Duration::from_secs(20);
/// How often to ask a shard that waits for the recovery of a vote.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A run whose commits store receipts.
pub(super) struct Recorded<'a> {
    pub(super) session: u64,
    pub(super) number: u64,
    /// They have the shards on which it may commit.
    pub(super) routes: &'a Routes,
    /// Measured since system boot.
    pub(super) sent_at: Duration,
    pub(super) entries: &'a [Entry<Job>],
}

impl Transactions {
    /// Returns the results of the first requests of a run. The others have had no effect, and never
    /// will. Returns `None` if the shards cannot tell.
    pub(super) async fn settle(&self, run: Recorded<'_>) -> Option<Vec<Executed>> {
        self.calls.borrow_mut().retire(run.session);
        let shards = run.routes.peers.iter().filter_map(|peer| peer.shard().incarnation);
        let asking = shards.map(async |shard| self.last_receipt(&run, shard.0).await.ok_or(()));
        let receipts = try_join_all(asking).await.ok()?;
        let replies = replies_of(run.entries, receipts.into_iter().flatten().collect())?;
        self.thread.counters.transactions.settlements.add(1);
        Some(replies.into_iter().map(|reply| Executed { reply, cost: Duration::ZERO }).collect())
    }

    /// Fences the session on one shard, and returns the run's last receipt there, with its number.
    async fn last_receipt(
        &self,
        run: &Recorded<'_>,
        incarnation: u128,
    ) -> Option<Option<(u64, Content)>> {
        let numbers = receipt_numbers(run.number);
        let ring_epoch = run.routes.table.document.as_deref()?.epoch;
        let roster = Roster { ring_epoch, members: Vec::new() };
        let member = Member { incarnation, session: run.session };
        loop {
            let step = Step::Settle { session: run.session, from: numbers.start };
            let answer = self.ask(TransactionId(0), &roster, &member, step).await.ok()?;
            let Response::Settled(settlement) = answer else { return None };
            if run.sent_at + MAX_RUN_AGE < since_boot() {
                return None;
            }
            let Some(settlement) = settlement else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            return match Settlement::decode(&settlement)?.last_of(numbers) {
                (number, Fate::Answered(value)) => Some(Some((number, Content::decode(&value)?))),
                (_, Fate::NoEffect) => Some(None),
                (_, Fate::Applied | Fate::Unknown) => None,
            };
        }
    }
}

/// Builds the replies from each shard's last receipt. Returns `None` if those do not fit the run.
fn replies_of(entries: &[Entry<Job>], mut receipts: Vec<(u64, Content)>) -> Option<Vec<Bytes>> {
    let Some(last) = receipts.iter().map(|(number, _)| *number).max() else {
        return Some(Vec::new());
    };
    receipts.retain(|(number, _)| *number == last);
    let progress = receipts.first()?.1.progress.clone();
    let mut replies = progress.replies;
    if let Some(UnitShare { n_requests, places, .. }) = progress.unit {
        let mut results = vec![Vec::new(); units::MAX_MEMBERS];
        for (_, content) in receipts {
            let executed =
                content.results.into_iter().map(|reply| units::Executed { reply, nanos: 0 });
            *results.get_mut(content.progress.unit?.member)? = executed.collect();
        }
        let in_unit = entries.get(replies.len()..)?.get(..n_requests)?;
        replies.extend(Division::merge(
            &places,
            in_unit.iter().map(|it| &*it.job.request),
            results,
        )?);
    }
    Some(replies)
}
