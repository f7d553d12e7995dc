//! Shell. Votes for the writes that a router has computed, and keeps the receipts of forwarded
//! requests (ADR 62 and 81).

use commands::{Growth, ShardSession};
use receipts::{SessionId, Settle};
use resp::redis::Reply;
use ring::{Feature, Point};
use shell::clock::since_boot;
use transactions::forwarding::Receipt;
use transactions::units::{Answer, Ballot, Decline, Roster};
use transactions::{Response, TransactionId};

use super::steps::step_error;
use crate::executor::eviction::check_room;
use crate::executor::locks::LockWaiter;
use crate::executor::transaction::remote::detached;
use crate::executor::{CommandOutcome, Executor, NotRun};

impl Executor {
    /// Runs the step VOTE. Like PREPARE, it waits for an fsync under any durability.
    pub(super) fn run_ballot(
        &mut self,
        session: &ShardSession,
        id: TransactionId,
        ballot: Ballot,
    ) -> Result<CommandOutcome, NotRun> {
        self.check_backlog()?;
        if ballot.growth == Growth::Data {
            check_room(&mut self.data, None)?;
        }
        self.check_points(ballot.writes.iter().map(|(key, _)| key.point()), true, ballot.growth)?;
        let now_ms = self.now_ms();
        self.revoke_read_locks(None);
        let respond = |answer| Reply::Bulk(Response::Unit(answer).encode());
        let declined =
            |reason| Ok(CommandOutcome::Reply(respond(Answer::Declined { now_ms, reason }), 0));
        let points = ballot.writes.iter().map(|(key, _)| key.point());
        // A flush frees space, so it may use the reserve.
        let has_space = ballot.flush.is_some() || self.data.has_space_for(Growth::Incidental);
        let may_vote = has_space
            && self.may_vote(ballot.flush.is_none().then_some(points))
            && self.admits_receipts(&ballot.receipts);
        let Some(own_session) = self.own_session(session, &ballot.roster).filter(|_| may_vote)
        else {
            return declined(Decline::Unfit);
        };
        let accepted = self.locks.participant.accept_ballot(id, ballot, now_ms);
        let Some((roster, mut vote)) = accepted.map_err(step_error)? else {
            return declined(Decline::Conflict);
        };
        vote.writes.iter_mut().for_each(|(key, _)| *key = detached(key));
        let (log, owner) = (self.data.writer.votes(), (LockWaiter::of(session), own_session));
        self.locks.participant.vote(log, id, (roster, vote), owner, since_boot());
        let voted = respond(self.voted(id, now_ms, Vec::new()));
        Ok(CommandOutcome::ReplyWhenDurable(voted, self.data.writer.last_batch()))
    }

    /// This shard's session in a roster, if it is that of the connection.
    pub(super) fn own_session(&self, session: &ShardSession, roster: &Roster) -> Option<u64> {
        let incarnation = self.identity.shard.incarnation.0;
        let own = roster.members.iter().find(|member| member.incarnation == incarnation)?;
        (session.receipts == Some(SessionId(own.session)))
            .then_some(own.session)
            .filter(|_| self.range_table.version.allows(Feature::Units))
    }

    /// Whether there is room for a vote on these keys, and no barrier or handoff is waiting for the
    /// votes to end. `None` stands for a whole database.
    pub(super) fn may_vote(&mut self, points: Option<impl Iterator<Item = Point>>) -> bool {
        let mut freezing = self.captures.iter().filter(|capture| capture.declines_parts);
        let is_freezing = match points {
            Some(mut points) if freezing.clone().next().is_some() => {
                points.any(|point| freezing.clone().any(|it| it.ranges.contains(point)))
            }
            _ => freezing.next().is_some(),
        };
        !is_freezing
            && self.barrier.units_paused_until <= since_boot()
            && self.locks.participant.has_room_for_vote(self.data.writer.votes())
    }

    /// Whether no origin of these forwarded requests has given up on them.
    pub(super) fn admits_receipts(&mut self, receipts: &[Receipt]) -> bool {
        let ledger = self.data.writer.receipts();
        receipts.iter().all(|receipt| ledger.admits_forwarded(SessionId(receipt.session)))
    }

    /// Stores completed receipts in the open batch, which has the writes of their requests.
    pub(super) fn store_receipts(&mut self, receipts: impl IntoIterator<Item = Receipt>) {
        for Receipt { session, number, floor, value, .. } in receipts {
            self.data.writer.note_effect();
            self.data.writer.receipts().record_forwarded(SessionId(session), number, floor, &value);
        }
    }

    /// Runs the step SETTLE.
    pub(super) fn settle_forwarded(&mut self, session: u64, from: u64) -> CommandOutcome {
        let settle = Settle { session: SessionId(session), from };
        self.data.writer.receipts().fence(settle.session);
        self.deliveries().await_all();
        let settlement = if self.locks.participant.abandon_votes_for(session) {
            self.report_transactions(since_boot());
            None
        } else {
            Some(self.data.writer.receipts().settle_forwarded(settle))
        };
        let reply = Reply::Bulk(Response::Settled(settlement).encode());
        CommandOutcome::ReplyWhenDurable(reply, self.data.writer.last_batch())
    }
}
