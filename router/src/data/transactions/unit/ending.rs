//! Shell. Finishes and forgets a worker's own units, and recovers those of other routers.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use handoff::Incarnation;
use planted::Bug;
use ring::Point;
use shard_api::view::AbandonedUnit;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use transactions::units::{Answer, Member, Roster, Standing, Step, recovered_outcome};
use transactions::{Outcome, Response, TransactionId};

use crate::data::transactions::Transactions;
use crate::data::transactions::commit::BACKOFF;
use crate::data::transactions::link::StepKind;
use crate::data::transactions::scheduler::PATIENCE;
use crate::routing::table::Table;

/// By incarnation, the units whose markers each shard may drop. They go with its next FINISH.
pub(crate) type Forgotten = BTreeMap<u128, Vec<TransactionId>>;

/// Why a shard has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::data::transactions) enum Silence {
    TimedOut,
    /// It has left the cluster, which it does only without votes and markers.
    Retired,
    /// A user has accepted the loss of its volume.
    Lost,
}

/// The steps FINISH that the replies of a unit wait for. Members are named by their indexes.
pub(super) struct Awaited {
    pub(super) members: Vec<bool>,
    /// The other members keep their keys locked until this one has delivered its messages.
    /// Otherwise a client that has read such a key could publish a message that overtakes those.
    pub(super) first: Option<usize>,
    /// It is dropped once the `members` are done.
    pub(super) sender: oneshot::Sender<()>,
}

impl Transactions {
    /// Repeats a step until a member of the unit answers it, wherever that shard's leader is.
    pub(in crate::data::transactions) async fn ask(
        &self,
        id: TransactionId,
        roster: &Roster,
        member: &Member,
        step: Step,
    ) -> Result<Response, Silence> {
        let (frame, started) = (step.encode(id), self.thread.now());
        for retries in 0.. {
            let answer = self
                .routes
                .borrow()
                .peer_of(member.incarnation)
                .map(|peer| peer.durable.send(id, frame.clone(), StepKind::Other));
            if let Some(answer) = answer
                && let Ok(response) = answer.await.result
            {
                return Ok(response);
            }
            absence(&self.routes().table, roster, member).map_or(Ok(()), Err)?;
            if started + self.thread.retry_timeout() <= self.thread.now() {
                break;
            }
            sleep(BACKOFF.delay(retries)).await;
        }
        Err(Silence::TimedOut)
    }

    /// Sends FINISH to a member. Returns whether it has no undecided vote any more.
    async fn finish_part(
        &self,
        id: TransactionId,
        roster: &Roster,
        member: &Member,
        (outcome, is_durable): (Outcome, bool),
    ) -> bool {
        let forgotten = self.forgotten.borrow_mut().remove(&member.incarnation).unwrap_or_default();
        let step = Step::Finish { outcome, is_durable, forgotten };
        self.ask(id, roster, member, step).await != Err(Silence::TimedOut)
    }

    /// Ends one of this worker's units. What it cannot do is left to recovery.
    pub(super) async fn finish_own(
        &self,
        id: TransactionId,
        roster: &Roster,
        has_refused: &[bool],
        (outcome, is_atomic): (Outcome, bool),
        awaited: Option<Awaited>,
    ) {
        let is_committed = outcome == Outcome::Committed;
        let ending = (outcome, is_atomic && is_committed);
        let first = awaited.as_ref().and_then(|it| it.first);
        let senders = awaited.map_or_else(Vec::new, |Awaited { members, sender, .. }| {
            let sender = Rc::new(sender);
            members.iter().map(|is_awaited| is_awaited.then(|| Rc::clone(&sender))).collect()
        });
        let mut senders = senders.into_iter();
        if let Some(member) = first.and_then(|index| roster.members.get(index))
            && !self.finish_part(id, roster, member, ending).await
        {
            return;
        }
        let finish = |(index, (member, has_refused)): (usize, (_, &bool))| {
            let (sender, has_refused) = (senders.next(), *has_refused);
            async move {
                let _sender = sender;
                has_refused
                    || first == Some(index)
                    || self.finish_part(id, roster, member, ending).await
            }
        };
        let finished =
            join_all(roster.members.iter().zip(has_refused).enumerate().map(finish)).await;
        if is_committed && !finished.contains(&false) {
            let mut forgotten = self.forgotten.borrow_mut();
            for member in &roster.members {
                forgotten.entry(member.incarnation).or_default().push(id);
            }
        }
    }

    /// Sends the FORGETs that no FINISH has taken along, and returns once they are answered.
    pub(in crate::data::transactions) fn forget_units(&self) -> impl Future<Output = ()> + use<> {
        let routes = self.routes();
        let id = TransactionId(0);
        let forget = |(incarnation, ids)| {
            let link = &routes.peer_of(incarnation)?.durable;
            Some(link.send(id, Step::Forget(ids).encode(id), StepKind::Other))
        };
        let answers = Vec::from_iter(self.forgotten.take().into_iter().filter_map(forget));
        async { drop(join_all(answers).await) }
    }

    /// Recovers a unit, which is safe at any time. Returns false if a shard has not answered.
    pub(in crate::data::transactions) async fn recover_unit(&self, unit: AbandonedUnit) -> bool {
        let member = |(it, session): (Incarnation, u64)| Member { incarnation: it.0, session };
        let members = unit.members.into_iter().map(member).collect();
        let (id, roster) =
            (TransactionId(unit.id), Roster { ring_epoch: unit.ring_epoch, members });
        let Some(outcome) = self.query(id, &roster).await else { return false };
        let finish = |member| self.finish_part(id, &roster, member, (outcome, true));
        // The shard that orders messages goes first, as in `Awaited`, unless it is silent.
        let publisher = self.routes().owner(Point::MIN).ok().and_then(|it| it.shard().incarnation);
        let first = roster.members.iter().find(|it| Some(Incarnation(it.incarnation)) == publisher);
        if let (Outcome::Committed, Some(first)) = (outcome, first) {
            let _ = timeout(PATIENCE, finish(first)).await;
        }
        let is_finished = !join_all(roster.members.iter().map(finish)).await.contains(&false);
        if is_finished {
            join_all(roster.members.iter().map(|it| self.ask(id, &roster, it, Step::Collect)))
                .await;
        }
        is_finished
    }

    async fn query(&self, id: TransactionId, roster: &Roster) -> Option<Outcome> {
        let query = async |(index, member): (usize, &Member)| {
            let standing = match self.ask(id, roster, member, Step::Query(member.session)).await {
                Ok(Response::Unit(Answer::Stands(standing))) => Some(standing),
                // The unit's client may have its reply.
                Err(Silence::Lost) if !planted::is(Bug::LostShardHasNotVoted) => {
                    Some(Standing::Pinned)
                }
                Err(Silence::Lost | Silence::Retired) => Some(Standing::Missing),
                Ok(_) | Err(Silence::TimedOut) => None,
            };
            (index, standing)
        };
        let mut answers: FuturesUnordered<_> =
            roster.members.iter().enumerate().map(query).collect();
        let mut standings = vec![None; roster.members.len()];
        while let Some((index, standing)) = answers.next().await {
            standings[index] = standing;
            if let Some(outcome) = recovered_outcome(&standings) {
                return Some(outcome);
            }
        }
        None
    }
}

/// Why a member of a unit will never answer, if the ring document proves that.
fn absence(table: &Table, roster: &Roster, member: &Member) -> Option<Silence> {
    let document = table.document.as_deref().filter(|it| it.epoch >= roster.ring_epoch)?;
    let incarnation = Incarnation(member.incarnation).to_string();
    if document.dead.iter().any(|dead| dead.incarnation == incarnation) {
        return Some(Silence::Lost);
    }
    document.listed().all(|it| it.incarnation != incarnation).then_some(Silence::Retired)
}
