//! Shell. Collects the votes of a unit, and retracts them if one is missing.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use planted::Bug;
use tokio::time::sleep;
use transactions::units::{
    Answer, Decline, Executed, Member, Roster, Standing, Step, Tally, Verdict,
};
use transactions::{Failure, Outcome, Response, TransactionId};

use super::division::Division;
use super::ending::Silence;
use crate::data::transactions::Transactions;
use crate::data::transactions::cause::Cause;
use crate::data::transactions::job::Job;
use crate::data::transactions::link::{self, Fault, StepKind};
use crate::data::transactions::routes::{Peer, Routes};
use crate::data::transactions::scheduler::{Entry, PATIENCE};
use crate::routing::table::ShardIndex;
use crate::routing::wait_reason::WaitReason;

/// A unit whose parts have been sent.
pub(in crate::data::transactions) struct Unit<'a> {
    pub(super) service: &'a Transactions,
    id: TransactionId,
    pub(super) roster: Roster,
    pub(super) sent_at: Duration,
    tally: Tally,
    /// The results of each member that has voted.
    results: Vec<Option<Vec<Executed>>>,
    /// Whether each member is known not to have voted.
    pub(super) has_refused: Vec<bool>,
    /// Whether the FINISH of each member may send messages or invalidations.
    pub(super) has_listeners: Vec<bool>,
    pub(super) decline: Option<Decline>,
    /// The first error by which a member has refused.
    fault: Option<Fault>,
    /// Whether it is one part, which is applied at once.
    is_alone: bool,
}

/// Fails if a shard is not known to be answering. A part can only vote on a connection that has
/// existed before any other part could vote, so that recovery can close its session.
pub(in crate::data::transactions) fn roster(
    routes: &Routes,
    shards: impl Iterator<Item = ShardIndex>,
    service: &Transactions,
) -> Result<Roster, Fault> {
    let unready = || Cause::Routing(WaitReason::ConnectionLost);
    let document = routes.table.document.as_deref().ok_or_else(unready)?;
    let member = |shard| {
        let peer = routes.peers.get(shard as usize).ok_or_else(unready)?;
        peer.durable.open();
        peer.check(PATIENCE, service.thread.now())?;
        let incarnation = peer.shard().incarnation.filter(|_| document.lists(&peer.shard().name));
        let (incarnation, session) = incarnation.zip(peer.durable.session()).ok_or_else(unready)?;
        Ok(Member { incarnation: incarnation.0, session: session.0 })
    };
    // All the links start to connect, even if the first has failed.
    let members: Result<_, Cause> = Vec::from_iter(shards.map(member)).into_iter().collect();
    Ok(Roster { ring_epoch: document.epoch, members: members? })
}

impl<'a> Unit<'a> {
    pub(super) fn new(
        service: &'a Transactions,
        id: TransactionId,
        roster: Roster,
        now: Duration,
    ) -> Self {
        let n_members = roster.members.len();
        Self {
            service,
            id,
            roster,
            sent_at: now,
            tally: Tally::new(n_members),
            results: vec![None; n_members],
            has_refused: vec![false; n_members],
            has_listeners: vec![true; n_members],
            decline: None,
            fault: None,
            is_alone: n_members == 1,
        }
    }

    /// Waits for the votes. After a lost reply or `timeout`, it retracts them, so that a shard that
    /// is down keeps no key of another shard locked.
    pub(super) async fn decide(
        &mut self,
        answers: &mut FuturesUnordered<impl Future<Output = (usize, link::Answer)>>,
        timeout: Duration,
    ) -> Verdict {
        let may_retract = !self.is_alone;
        let mut timer = pin!(sleep(timeout));
        loop {
            tokio::select! {
                biased;
                answer = answers.next() => {
                    let Some((member, answer)) = answer else { break };
                    self.record(member, answer);
                }
                () = &mut timer, if may_retract && !planted::is(Bug::UnitWaitsForever) => break,
            }
            if let Some(verdict) = self.tally.verdict() {
                return verdict;
            }
        }
        if may_retract { Box::pin(self.retract(answers)).await } else { Verdict::Unknown }
    }

    async fn retract(
        &mut self,
        answers: &mut FuturesUnordered<impl Future<Output = (usize, link::Answer)>>,
    ) -> Verdict {
        self.tally.start_retracting();
        let (service, id, roster) = (self.service, self.id, self.roster.clone());
        let retract = async |(index, member): (usize, &Member)| {
            (index, service.ask(id, &roster, member, Step::Retract(member.session)).await)
        };
        let mut standings: FuturesUnordered<_> =
            roster.members.iter().enumerate().map(retract).collect();
        loop {
            tokio::select! {
                biased;
                Some((member, answer)) = answers.next() => self.record(member, answer),
                Some((member, answer)) = standings.next() => match answer {
                    Ok(Response::Unit(Answer::Stands(it))) => self.tally.on_standing(member, it),
                    Err(Silence::Lost | Silence::Retired) => {
                        self.tally.on_standing(member, Standing::Forgotten);
                    }
                    Ok(_) | Err(Silence::TimedOut) => {}
                },
                else => return Verdict::Unknown,
            }
            if let Some(verdict) = self.tally.verdict() {
                return verdict;
            }
        }
    }

    pub(super) async fn record_all(
        &mut self,
        answers: &mut FuturesUnordered<impl Future<Output = (usize, link::Answer)>>,
    ) {
        while let Some((member, answer)) = answers.next().await {
            self.record(member, answer);
        }
    }

    /// Takes note of the answer to a part.
    fn record(&mut self, member: usize, answer: link::Answer) {
        let service = self.service;
        service.learn(&answer.nominations);
        let observe_clock = |now_ms| {
            let interval = self.sent_at..service.thread.clock.monotonic();
            let incarnation = self.roster.members[member].incarnation;
            service.forecast.borrow_mut().observe_clock(incarnation, now_ms, interval);
        };
        let decline = match answer.result {
            Ok(Response::Unit(Answer::Voted { now_ms, results, has_listeners })) => {
                self.has_listeners[member] = has_listeners;
                observe_clock(now_ms);
                self.results[member] = Some(results);
                return self.tally.on_vote();
            }
            Ok(Response::Unit(Answer::Declined { now_ms, reason })) => {
                observe_clock(now_ms);
                reason
            }
            Err(Failure::Refused(fault)) => {
                self.fault.get_or_insert(fault);
                Decline::Unfit
            }
            Ok(_) | Err(Failure::Unknown(_)) => return,
        };
        self.decline.get_or_insert(decline);
        self.has_refused[member] = true;
        self.tally.on_refusal();
    }

    /// Sends one step to each member of the roster, in its order, and waits for the verdict.
    pub(in crate::data::transactions) async fn vote(
        service: &'a Transactions,
        id: TransactionId,
        routes: &Routes,
        roster: Roster,
        steps: Vec<(ShardIndex, Step)>,
        timeout: Duration,
    ) -> Box<Self> {
        let mut unit = Box::new(Self::new(service, id, roster, service.thread.clock.monotonic()));
        let has_replies = steps.iter().any(|(_, step)| matches!(step, Step::Run(_)));
        unit.is_alone &= has_replies;
        let mut answers = FuturesUnordered::new();
        for (member, (shard, step)) in steps.into_iter().enumerate() {
            let link = &routes.peers[shard as usize].durable;
            let answer = link.send(id, step.encode(id), StepKind::Commit);
            answers.push(async move { (member, answer.await) });
        }
        let verdict = unit.decide(&mut answers, timeout).await;
        if has_replies && verdict == Verdict::Decided(Outcome::Committed) {
            unit.record_all(&mut answers).await;
        }
        unit
    }

    /// What has become of a unit that has [voted](Self::vote).
    pub(in crate::data::transactions) fn verdict(&self) -> Verdict {
        self.tally.verdict().unwrap_or(Verdict::Unknown)
    }

    /// Applies or deletes the votes, if the outcome is known.
    pub(in crate::data::transactions) async fn finish(&self) {
        if let (Verdict::Decided(outcome), false) = (self.verdict(), self.is_alone) {
            let Self { service, id, roster, has_refused, .. } = self;
            service.finish_own(*id, roster, has_refused, (outcome, true), None).await;
        }
    }

    /// Why the unit was aborted.
    pub(in crate::data::transactions) fn fault(&self) -> Fault {
        let cause = match self.decline {
            Some(Decline::Conflict) => Cause::Conflicts,
            Some(_) => Cause::Declined,
            None => self.silent_peer().map_or(Cause::Conflicts, |peer| peer.durable.silence()),
        };
        self.fault.clone().unwrap_or(cause.into())
    }

    fn silent_peer(&self) -> Option<Peer> {
        let mut members = self.roster.members.iter().zip(&self.results);
        let (silent, _) = members.find(|(_, results)| results.is_none())?;
        self.service.routes().peer_of(silent.incarnation).cloned()
    }

    /// The name of a shard whose results are missing.
    pub(in crate::data::transactions) fn silent_shard(&self) -> String {
        self.silent_peer().map(|peer| peer.shard().name.to_string()).unwrap_or_default()
    }

    /// Takes the results, and builds the reply to each request. Returns `None` if one is missing.
    pub(in crate::data::transactions) fn replies(
        &mut self,
        entries: &[Entry<Job>],
        division: &Division,
    ) -> Option<Vec<Bytes>> {
        if self.results.contains(&None) {
            return None;
        }
        let results = self.results.iter_mut().flatten().map(std::mem::take).collect();
        Division::merge(division.places(), entries.iter().map(|it| &*it.job.request), results)
    }
}
