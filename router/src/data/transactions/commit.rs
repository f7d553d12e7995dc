//! Shell. Sends the steps that commit, abort or recover an attempt. The crate `transactions`
//! decides which steps are next.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, OptionFuture};
use ring::Point;
use shard_api::view::AbandonedTransaction;
use shell::backoff::Backoff;
use tokio::time::sleep;
use transactions::forwarding::Receipt;
use transactions::units::Step;
use transactions::{ABANDONED_AFTER, CommitOutcome, Failure, Request, Response, TransactionId};

use super::Transactions;
use super::cause::Cause;
use super::link::{Fault, StepKind};
use super::routes::Peer;
use crate::routing::wait_reason::WaitReason;

/// The delay before a step is repeated.
pub(super) const BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
/// Interval between checks for abandoned transactions.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(100);
/// How long a table may still list a transaction that has been recovered.
const VIEW_LAG: Duration = Duration::from_millis(1_200);

/// The shard is `None` for a slot without a known owner.
pub(super) type Commit = transactions::Commit<Option<Peer>, Fault>;
type Results = Vec<Result<Response, Failure<Fault>>>;

/// The remaining steps of an attempt.
pub(super) struct Committer<'a> {
    service: &'a Transactions,
    id: TransactionId,
    commit: Commit,
    /// The name of the shard to which COMMIT was sent.
    pub(super) home: Option<Arc<str>>,
    receipts: Vec<Receipt>,
}

impl<'a> Committer<'a> {
    pub(super) const fn new(service: &'a Transactions, id: TransactionId, commit: Commit) -> Self {
        Self { service, id, commit, home: None, receipts: Vec::new() }
    }

    /// Has COMMIT store the receipts of forwarded requests.
    pub(super) fn carry(&mut self, receipts: Vec<Receipt>) {
        self.receipts = receipts;
    }

    /// Runs until the outcome is known, or the home shard has been unavailable for too long.
    pub(super) async fn decide(&mut self) -> CommitOutcome<Fault> {
        let thread = &self.service.thread;
        let started = thread.now();
        loop {
            if let Some(outcome) = self.commit.take_outcome() {
                return outcome;
            }
            if self.commit.retries() > 0 && started + thread.retry_timeout() <= thread.now() {
                return CommitOutcome::Unknown;
            }
            self.back_off().await;
            let Some(round) = self.send_round() else { return CommitOutcome::Unknown };
            self.commit.advance(round.await);
        }
    }

    /// Sends the steps that free the keys at once, ahead of the next requests for them. The future
    /// does the rest, and returns false if it has left something to recovery.
    pub(super) fn clean_up(mut self) -> impl Future<Output = bool> {
        let mut next = self.send_round();
        async move {
            let mut deadline = None;
            while let Some(round) = next {
                self.commit.advance(round.await);
                if self.commit.retries() > 0 {
                    let now = self.service.thread.now();
                    if *deadline.get_or_insert(now + ABANDONED_AFTER) <= now {
                        return false;
                    }
                }
                self.back_off().await;
                next = self.send_round();
            }
            true
        }
    }

    async fn back_off(&self) {
        if let Some(retries) = self.commit.retries().checked_sub(1) {
            sleep(BACKOFF.delay(retries)).await;
        }
    }

    /// Returns `None` if no step is left.
    fn send_round(&mut self) -> Option<impl Future<Output = Results> + use<>> {
        let routes = self.service.routes();
        let requests = self.commit.requests(|slot| routes.owner(slot).ok().cloned());
        if let (Some(peer), Request::Commit { .. }) = requests.first()? {
            self.home = Some(Arc::clone(&peer.shard().name));
        }
        let send = |(peer, request): (Option<Peer>, Request)| {
            let peer = peer?;
            if self.receipts.is_empty() || !matches!(request, Request::Commit { .. }) {
                return Some(Either::Left(peer.send(self.id, &request)));
            }
            let step = Step::Commit { receipts: std::mem::take(&mut self.receipts), request };
            Some(Either::Right(peer.durable.send(self.id, step.encode(self.id), StepKind::Commit)))
        };
        let answers: Vec<_> = requests.into_iter().map(send).collect();
        Some(async {
            let mut results = Vec::with_capacity(answers.len());
            for answer in answers {
                results.push(match OptionFuture::from(answer).await {
                    Some(answer) => answer.result,
                    None => Err(Failure::Refused(Cause::Routing(WaitReason::Unowned(None)).into())),
                });
            }
            results
        })
    }
}

/// The recoveries that are running, or have just ended. Each shard reports only its own intents, so
/// one is named by its transaction and its first slot.
type Recoveries = Rc<RefCell<BTreeSet<(u64, Option<Point>)>>>;

impl Transactions {
    /// Finishes the transactions and units that shards report as abandoned, until dropped. Several
    /// routers may safely finish the same one.
    pub(crate) async fn recover_all(self: Rc<Self>) {
        let running = Recoveries::default();
        loop {
            sleep(RECOVERY_INTERVAL).await;
            let table = &self.routes().table;
            for AbandonedTransaction { id, home, slots } in &table.abandoned_transactions {
                let (id, commit) = (TransactionId(*id), Commit::recover(*home, slots.clone()));
                self.recover(&running, (id.0, slots.first().copied()), async move |service| {
                    Committer::new(service, id, commit).clean_up().await
                });
            }
            for unit in table.abandoned_units.iter().cloned() {
                self.recover(&running, (unit.id, None), async |it| it.recover_unit(unit).await);
            }
        }
    }

    /// Starts a recovery, which returns whether it has succeeded, unless it is running.
    fn recover(
        self: &Rc<Self>,
        running: &Recoveries,
        name: (u64, Option<Point>),
        recovery: impl AsyncFnOnce(&Self) -> bool + 'static,
    ) {
        if !running.borrow_mut().insert(name) {
            return;
        }
        let (service, running) = (Rc::clone(self), Rc::clone(running));
        tokio::task::spawn_local(async move {
            if recovery(&service).await {
                service.thread.counters.transactions.recoveries.add(1);
                sleep(VIEW_LAG).await;
            }
            running.borrow_mut().remove(&name);
        });
    }
}
