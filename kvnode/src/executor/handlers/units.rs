//! Shell. Executes the steps of units (ADR 81). Those that end a unit never wait for memory, space
//! or a barrier, because those may be waiting for them.

use commands::ShardSession;
use planted::Bug;
use receipts::SessionId;
use resp::redis::Reply;
use runner::Scripts;
use store::Durability;
use transactions::units::{Answer, Standing, Step, Vote};
use transactions::{Outcome, Response, TransactionId};

use super::ballot::{run_ballot, settle_forwarded};
use super::flush::apply_voted_flush;
use super::part::run_part;
use super::receipts::store_receipts;
use super::steps::{run_step, stage_message};
use super::transact::Prefetch;
use crate::executor::locks::DAMAGED;
use crate::executor::transaction::{OnCold, Transaction};
use crate::executor::{CommandOutcome, Listings, NotRun, ShardState};

pub(super) fn unit_step(
    state: &mut ShardState,
    listings: &mut Listings,
    scripts: &mut Scripts,
    session: &ShardSession,
    prefetch: Prefetch,
    id: TransactionId,
    step: Step,
) -> Result<CommandOutcome, NotRun> {
    state.check_admission(session)?;
    if state.locks.has_damaged_votes {
        return Err(DAMAGED.into());
    }
    let done = || Reply::Bulk(Response::Done.encode());
    let at_once = |it: Response| CommandOutcome::ReplyLazily(Reply::Bulk(it.encode()), 0);
    let participant = &mut state.locks.participant;
    let (log, sessions) = state.data.writer.votes_and_receipts();
    let (standing, part_session) = match step {
        Step::Run(part) => return run_part(state, scripts, session, prefetch, id, part),
        Step::Vote(ballot) => return run_ballot(state, session, id, ballot),
        Step::Commit { receipts, request } => {
            return run_step(state, listings, session, prefetch, id, request, receipts);
        }
        Step::Settle { session, from } => return Ok(settle_forwarded(state, session, from)),
        Step::Snapshot { ticket, at_ms } => {
            return listings.take_snapshot(state, session, id, ticket, at_ms).map(at_once);
        }
        Step::List(list) => {
            return listings.list_snapshot(&state.range_table, prefetch, id, list).map(at_once);
        }
        Step::Finish { outcome, is_durable, forgotten } => {
            forgotten.into_iter().for_each(|id| participant.forget_unit(log, id, |_| false));
            let vote = participant.vote_of(id);
            let is_awaited = vote.is_some_and(|it| it.database_lock.is_some());
            if vote.is_none() {
                // An earlier FINISH may still wait for its deliveries.
                state.deliveries().await_all();
            }
            let finished = finish_unit(state, id, outcome);
            let publishes = is_awaited || state.data.broker.has_staged();
            state.finish_publishing(finished.is_ok());
            return finished.map(|()| once_finished(state, done(), is_durable, publishes));
        }
        Step::Forget(ids) => {
            ids.into_iter().for_each(|id| participant.forget_unit(log, id, |_| false));
            return Ok(CommandOutcome::ReplyLazily(done(), 0));
        }
        Step::Collect => {
            participant.forget_unit(log, id, |session| sessions.knows(SessionId(session)));
            return Ok(CommandOutcome::ReplyLazily(done(), 0));
        }
        Step::Retract(session) => (participant.retract(log, id), SessionId(session)),
        Step::Query(session) => (participant.query(log, id), SessionId(session)),
    };
    let standing = standing.unwrap_or_else(|| {
        // A part that was sent on this very connection has arrived before the question.
        if session.receipts != Some(part_session) && !planted::is(Bug::QueryKeepsSession) {
            sessions.close(part_session);
        }
        if sessions.knows(part_session) { Standing::Missing } else { Standing::Forgotten }
    });
    state.deliveries().await_all();
    let reply = Reply::Bulk(Response::Unit(Answer::Stands(standing)).encode());
    if planted::is(Bug::AnswerBeforeSync) {
        return Ok(CommandOutcome::Reply(reply, 0));
    }
    Ok(CommandOutcome::ReplyWhenDurable(reply, state.data.writer.last_batch()))
}

/// Applies or deletes a vote. Its writes get their versions now, as a handoff requires.
fn finish_unit(state: &mut ShardState, id: TransactionId, outcome: Outcome) -> Result<(), NotRun> {
    let is_committed = outcome == Outcome::Committed;
    let vote = state.locks.participant.vote_of(id).filter(|_| is_committed);
    for message in vote.map(|vote| vote.messages.clone()).unwrap_or_default() {
        // Only a shard that is stopping refuses, and its successor will publish the messages.
        if let Err(refusal @ NotRun::Refused(_)) = stage_message(state, &message) {
            return Err(refusal);
        }
    }
    let max_time = state.limits.max_transaction_time;
    let participant = &mut state.locks.participant;
    // The part has decided which keys are live.
    let mut transaction =
        Transaction::new(&mut state.data, &state.captures, 0, max_time, OnCold::Wait);
    if let Some(vote) = participant.vote_of(id).filter(|_| is_committed) {
        transaction.stage_expiries(&vote.writes)?;
    }
    let log = transaction.shard_data().writer.votes();
    let Vote { writes, flush, receipts, .. } =
        participant.finish_unit(log, id, outcome).unwrap_or_default();
    transaction.apply_writes(writes);
    if let Some(flush) = flush {
        apply_voted_flush(state, flush);
    }
    store_receipts(&mut state.data, receipts);
    state.locks.last_finish = state.data.writer.last_batch();
    Ok(())
}

/// No client waits for a FINISH, unless it frees a database or has listeners.
fn once_finished(
    state: &ShardState,
    reply: Reply,
    is_durable: bool,
    publishes: bool,
) -> CommandOutcome {
    let batch = state.data.writer.last_batch();
    if !is_durable && state.store().durability() != Durability::Always {
        CommandOutcome::Reply(reply, batch)
    } else if publishes || state.has_awaited_writes() {
        CommandOutcome::ReplyWhenDurable(reply, batch)
    } else {
        CommandOutcome::ReplyLazily(reply, batch)
    }
}
