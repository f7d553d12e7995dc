//! Shell. Votes for the writes that a router has computed, and keeps the receipts of forwarded
//! requests (ADR 62 and 81).

use commands::{Growth, ShardSession};
use receipts::{SessionId, Settle};
use resp::redis::Reply;
use ring::{Feature, Point};
use shell::clock::since_boot;
use transactions::units::{Answer, Ballot, Decline, Executed, Roster};
use transactions::{Response, TransactionId};

use super::receipts::admits_receipts;
use super::steps::{check_points, step_error};
use crate::executor::eviction::check_room;
use crate::executor::locks::LockWaiter;
use crate::executor::transaction::remote::detached;
use crate::executor::{CommandOutcome, NotRun, ShardState};

/// Runs the step VOTE. Like PREPARE, it waits for an fsync under any durability.
pub(super) fn run_ballot(
    state: &mut ShardState,
    session: &ShardSession,
    id: TransactionId,
    ballot: Ballot,
) -> Result<CommandOutcome, NotRun> {
    state.check_backlog()?;
    if ballot.growth == Growth::Data {
        check_room(&mut state.data, None)?;
    }
    check_points(state, ballot.writes.iter().map(|(key, _)| key.point()), true, ballot.growth)?;
    let now_ms = state.now_ms();
    state.revoke_read_locks(None);
    let respond = |answer| Reply::Bulk(Response::Unit(answer).encode());
    let declined =
        |reason| Ok(CommandOutcome::Reply(respond(Answer::Declined { now_ms, reason }), 0));
    let points = ballot.writes.iter().map(|(key, _)| key.point());
    // A flush frees space, so it may use the reserve.
    let has_space = ballot.flush.is_some() || state.data.has_space_for(Growth::Incidental);
    let may_vote = has_space
        && may_vote(state, ballot.flush.is_none().then_some(points))
        && admits_receipts(&mut state.data, &ballot.receipts);
    let Some(own_session) = own_session(state, session, &ballot.roster).filter(|_| may_vote) else {
        return declined(Decline::Unfit);
    };
    let accepted = state.locks.participant.accept_ballot(id, ballot, now_ms);
    let Some((roster, mut vote)) = accepted.map_err(step_error)? else {
        return declined(Decline::Conflict);
    };
    vote.writes.iter_mut().for_each(|(key, _)| *key = detached(key));
    let (log, owner) = (state.data.writer.votes(), (LockWaiter::of(session), own_session));
    state.locks.participant.vote(log, id, (roster, vote), owner, since_boot());
    let voted = respond(voted_answer(state, id, now_ms, Vec::new()));
    Ok(CommandOutcome::ReplyWhenDurable(voted, state.data.writer.last_batch()))
}

/// This shard's session in a roster, if it is that of the connection.
pub(super) fn own_session(
    state: &ShardState,
    session: &ShardSession,
    roster: &Roster,
) -> Option<u64> {
    let incarnation = state.identity.shard.incarnation.0;
    let own = roster.members.iter().find(|member| member.incarnation == incarnation)?;
    (session.receipts == Some(SessionId(own.session)))
        .then_some(own.session)
        .filter(|_| state.range_table.version.allows(Feature::Units))
}

/// Whether there is room for a vote on these keys, and no barrier or handoff is waiting for the
/// votes to end. `None` stands for a whole database.
pub(super) fn may_vote(
    state: &mut ShardState,
    points: Option<impl Iterator<Item = Point>>,
) -> bool {
    let mut freezing = state.captures.iter().filter(|capture| capture.declines_parts);
    let is_freezing = match points {
        Some(mut points) if freezing.clone().next().is_some() => {
            points.any(|point| freezing.clone().any(|it| it.ranges.contains(point)))
        }
        _ => freezing.next().is_some(),
    };
    !is_freezing
        && !state.data.writer.receipts().is_full()
        && state.barrier.units_paused_until <= since_boot()
        && state.locks.participant.has_room_for_vote(state.data.writer.votes())
}

/// Runs the step SETTLE.
pub(super) fn settle_forwarded(state: &mut ShardState, session: u64, from: u64) -> CommandOutcome {
    let settle = Settle { session: SessionId(session), from };
    state.data.writer.receipts().fence(settle.session);
    state.deliveries().await_all();
    let settlement = if state.locks.participant.abandon_votes_for(session) {
        state.report_transactions(since_boot());
        None
    } else {
        let (ledger, read_slot) = state.data.writer.receipts_with_slots();
        Some(ledger.settle_forwarded(settle, read_slot))
    };
    let reply = Reply::Bulk(Response::Settled(settlement).encode());
    CommandOutcome::ReplyWhenDurable(reply, state.data.writer.last_batch())
}

/// The answer to a part or a ballot that has voted.
pub(super) fn voted_answer(
    state: &ShardState,
    id: TransactionId,
    now_ms: u64,
    results: Vec<Executed>,
) -> Answer {
    let has_listeners = state.locks.participant.vote_of(id).is_some_and(|vote| {
        !vote.messages.is_empty() && state.data.broker.may_have_subscribers()
            || vote.writes.iter().any(|(key, _)| state.data.trackers.is_tracked(key))
    });
    Answer::Voted { now_ms, results, has_listeners }
}
