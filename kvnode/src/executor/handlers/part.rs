//! Shell. Executes a shard's part of a unit, and votes (ADR 81). Whatever is unusual makes the part
//! decline, and its router then runs the commands as a transaction with locks and copies. A request
//! that is too large for that runs as a part too, under a lock on its whole database (ADR 82).

mod plan;
mod replies;

use std::time::Duration;

use commands::{CommandError, Growth, ShardSession};
use planted::Bug;
use resp::commands::{Id, Kind};
use resp::redis::Reply;
use ring::Point;
use router_protocol::settings::Closed;
use runner::{Call, Limits, MAX_SKEW_MICROS, Scripts, role_of};
use shell::clock::since_boot;
use store::RecordKey;
use transactions::units::{Answer, Decline, Executed, Part, VOTING_PERIOD, Vote};
use transactions::{Access, PubSubCommand, Response, TransactionId, Turn, Write};

use super::backend::ShardBackend;
use super::ballot::{may_vote, own_session, voted_answer};
use super::reach::Reach;
use super::receipts::{admits_receipts, check_receipt, store_receipts};
use super::timing::is_quick;
use super::transact::Prefetch;
use crate::executor::check::check_point;
use crate::executor::eviction::check_room;
use crate::executor::keys::Guards;
use crate::executor::locks::LockWaiter;
use crate::executor::transaction::{OnCold, Transaction};
use crate::executor::{CommandOutcome, DISK_FULL, ExecutorLimits, NotRun, ShardState, messaging};
use plan::Plan;
use replies::Replies;

/// The most that a part may write, in bytes.
const MAX_STAGED_BYTES: usize = 5 << 20;
/// The same under a lock on the database. A vote is one value, and is copied several times.
const MAX_LARGE_BYTES: usize = 64 << 20;
/// The longest that the vote of a large request waits for the others before it is recovered.
const MAX_RECOVERY_DELAY: Duration = Duration::from_secs(60);
/// The most CPU time of a script. A part cannot report that a script was killed or has reached its
/// time limit, so it must give up well before either is possible.
const MAX_SCRIPT_TIME: Duration = Duration::from_millis(20);

/// Why a part has not voted yet.
enum Obstacle {
    Declined(Decline),
    /// It has a place in the queues for its locks.
    Queued,
    /// Its connection must wait, and run it again.
    Held(NotRun),
    /// It has reached a limit.
    Failed(CommandError),
}

impl From<NotRun> for Obstacle {
    fn from(reason: NotRun) -> Self {
        match reason {
            // Any other wait could depend on a FINISH behind this part.
            NotRun::Backlog | NotRun::Cold(_) | NotRun::NoLease(..) => Self::Held(reason),
            NotRun::Locked(_) => Self::Declined(Decline::Conflict),
            NotRun::Failed(error) => Self::Failed(error),
            _ => Self::Declined(Decline::Unfit),
        }
    }
}

impl From<CommandError> for Obstacle {
    fn from(error: CommandError) -> Self {
        Self::Failed(error)
    }
}

const UNFIT: Obstacle = Obstacle::Declined(Decline::Unfit);

/// What a part has produced. A part that is the whole unit has applied its writes instead.
struct Staged {
    results: Vec<Executed>,
    writes: Vec<(RecordKey, Write)>,
    events: Vec<PubSubCommand>,
}

/// Runs the step RUN.
pub(super) fn run_part(
    state: &mut ShardState,
    scripts: &mut Scripts,
    session: &ShardSession,
    prefetch: Prefetch,
    id: TransactionId,
    part: Part,
) -> Result<CommandOutcome, NotRun> {
    let needs_fsync = part.is_atomic && part.roster.members.len() > 1;
    let is_large = part.ticket.is_some();
    let only_reads = only_reads(&part);
    let plan = Plan::of(&part, &state.range_table);
    let voted = plan
        .as_ref()
        .ok_or(UNFIT)
        .and_then(|it| try_vote(state, scripts, session, prefetch, id, part, it));
    state.has_voted_for_reads = only_reads && voted.is_ok();
    let now_ms = state.data.clock.expiry_now();
    let (answer, batch) = match voted {
        Ok(results) => (voted_answer(state, id, now_ms, results), state.data.writer.last_batch()),
        Err(Obstacle::Failed(error)) if is_large => return Err(NotRun::Failed(error)),
        Err(Obstacle::Failed(_)) => (Answer::Declined { now_ms, reason: Decline::Unfit }, 0),
        Err(Obstacle::Declined(reason)) => (Answer::Declined { now_ms, reason }, 0),
        Err(Obstacle::Queued) => return Ok(CommandOutcome::Parked(id.0)),
        Err(Obstacle::Held(reason)) => return Err(reason),
    };
    state.locks.participant.end_part(id);
    let locks = plan.map(|plan| plan.locks).unwrap_or_default();
    let nominations = state.locks.participant.nominations_of(&locks, since_boot());
    let reply = Reply::Bulk(Response::Unit(answer).encode_after(nominations));
    Ok(match batch {
        _ if planted::is(Bug::VoteBeforeCommit) => CommandOutcome::Reply(reply, 0),
        1.. if needs_fsync => CommandOutcome::ReplyWhenDurable(reply, batch),
        _ => CommandOutcome::Reply(reply, batch),
    })
}

/// Whether a part belongs to a large request that writes on no shard.
const fn only_reads(part: &Part) -> bool {
    part.ticket.is_some() && !part.is_atomic
}

fn try_vote(
    state: &mut ShardState,
    scripts: &mut Scripts,
    session: &ShardSession,
    prefetch: Prefetch,
    id: TransactionId,
    part: Part,
    plan: &Plan,
) -> Result<Vec<Executed>, Obstacle> {
    state.check_admission(session)?;
    state.check_backlog()?;
    let own_session = own_session(state, session, &part.roster).ok_or(UNFIT)?;
    let now_ms = state.now_ms();
    check_deadline(&part, now_ms)?;
    check_part(state, &part, plan)?;
    state.revoke_read_locks(None);
    let (waiter, started) = (LockWaiter::of(session), since_boot());
    let participant = &mut state.locks.participant;
    let database_lock = part.ticket.and_then(|ticket| participant.database_lock_of(id, ticket));
    let turn = match database_lock {
        Some(lock) if plan.is_within(lock) => Turn::Run,
        _ if part.ticket.is_some() => Turn::GiveUp,
        _ => participant.admit_part(id, &part, (&plan.locks, plan.access), waiter, started),
    };
    match turn {
        Turn::Run => {}
        Turn::Wait => return Err(Obstacle::Queued),
        Turn::GiveUp => return Err(Obstacle::Declined(Decline::Conflict)),
    }
    // A clock that is ahead must not make keys expire early on this shard.
    let now_ms = if part.ticket.is_some() { now_ms.min(part.deadline_ms) } else { now_ms };
    let staged = stage_part(state, scripts, prefetch, &part, plan, now_ms);
    let is_alone = part.roster.members.len() == 1;
    let mut receipts = Vec::new();
    if let Ok(Staged { results, .. }) = &staged {
        let replies = || results.iter().map(|it| &it.reply);
        receipts.extend(part.receipts.into_iter().map(|it| it.complete(replies())));
    }
    store_receipts(&mut state.data, receipts.extract_if(.., |_| is_alone));
    state.finish_publishing(is_alone && staged.is_ok());
    let Staged { results, writes, events } = staged?;
    if let Some(ticket) = part.ticket {
        state.locks.participant.take_database_lock(id, ticket);
    }
    for (context, call) in plan.calls() {
        state.metrics.count_command(Some(call.spec.kind));
        state.traffic.record(context.database, call.keys);
    }
    if !is_alone {
        let (locks, messages) = (plan.other_locks(&writes), [plan.messages(), events].concat());
        let access = Access { writes: plan.access.writes || !writes.is_empty(), ..plan.access };
        let vote =
            Vote { writes, locks, messages, access, database_lock, receipts, ..Vote::default() };
        // The other parts of a large request may take much longer.
        let delay = part.patience.min(MAX_RECOVERY_DELAY);
        let since = if part.ticket.is_some() { since_boot() + delay } else { started };
        let log = state.data.writer.votes();
        state.locks.participant.vote(log, id, (part.roster, vote), (waiter, own_session), since);
    }
    Ok(results)
}

/// Runs the checks that do not depend on locks or records.
fn check_part(state: &mut ShardState, part: &Part, plan: &Plan) -> Result<(), Obstacle> {
    if part.roster.members.len() > 1 {
        let points = plan.locks.iter().map(|(point, _)| *point);
        if !state.data.has_space_for(Growth::Incidental) {
            return Err(CommandError::limit(DISK_FULL).into());
        }
        if !may_vote(state, part.ticket.is_none().then_some(points)) {
            return Err(UNFIT);
        }
    }
    if state.data.writer.receipts().is_full() || !admits_receipts(&mut state.data, &part.receipts) {
        return Err(UNFIT);
    }
    state.check_memory()?;
    state.limits.check_written_keys(plan.n_written_keys())?;
    if part.ticket.is_none() && plan.passes_waiters(|key| state.data.waiters.is_awaited(key)) {
        return Err(UNFIT);
    }
    for (context, Call { command, spec, keys }) in plan.calls() {
        state.metrics.supervisor.check_client(context.client)?;
        if spec.id == Id::Publish {
            check_point(&state.range_table, Point::MIN).map_err(NotRun::Refused)?;
        }
        // A script's own check would take the writes of earlier commands for the script's.
        let growth = if spec.is_script() { Growth::Data } else { spec.growth(command) };
        state.data.check_quota(keys, growth)?;
        if growth == Growth::Data {
            check_room(&mut state.data, Some(context.database))?;
        }
        if !state.data.has_space_for(growth) && !planted::is(Bug::PartIgnoresFullDisk) {
            return Err(CommandError::limit(DISK_FULL).into());
        }
    }
    Ok(())
}

/// Executes the commands of a part that may have its locks.
fn stage_part(
    state: &mut ShardState,
    scripts: &mut Scripts,
    prefetch: Prefetch,
    part: &Part,
    plan: &Plan,
    now_ms: u64,
) -> Result<Staged, Obstacle> {
    let on_cold = if prefetch == Prefetch::NotStarted { OnCold::Abandon } else { OnCold::Wait };
    let ShardState { data, range_table, captures, renames, locks, limits, metrics, .. } = state;
    data.earliest_expiry_ms = u64::MAX;
    let mut transaction =
        Transaction::new(data, captures, now_ms, limits.max_transaction_time, on_cold);
    let max_bytes = if part.ticket.is_some() { MAX_LARGE_BYTES } else { MAX_STAGED_BYTES };
    transaction.stage_part(max_bytes.min(limits.max_atomic_bytes));
    let mut replies = Replies::new(part.max_reply_bytes.min(limits.max_reply_bytes));

    let result = plan.calls().try_for_each(|(context, call)| {
        let hash = range_table.key_hash(context.database);
        let guards = Guards { hash, range_table, captures, renames, locks, blocked_ranges: None };
        let is_script = call.spec.is_script();
        let writes = call.spec.kind == Kind::Write && !is_script;
        let check = if part.ticket.is_some() { Guards::check_for_holder } else { Guards::check };
        call.keys.iter().try_for_each(|key| check(&guards, key, writes))?;
        // Woken clients could not get past the lock on the database, so that is given up.
        locks.check_waiters(call.keys, role_of(call.spec))?;
        let limits = Limits {
            documents: part.documents,
            closed: if context.is_bulk { Closed::NONE } else { limits.closed },
            max_reply_bytes: replies.n_free_bytes(),
            allows_prefix: false,
            ..limits.per_request()
        };
        transaction.context = *context;
        let started = (!is_quick(call.spec.id, call.command))
            .then(|| metrics.supervisor.start_command(context.user, call.spec.name));
        let result = if is_script {
            run_script(&mut transaction, guards, scripts, call, limits)
        } else if call.spec.id == Id::Publish {
            let broker = transaction.broker();
            messaging::stage(Id::Publish, call.command, context, broker, range_table, limits)
        } else {
            transaction.run(call, None, limits).map_err(NotRun::Failed)
        };
        let time = started.map(|started| metrics.supervisor.finish_command(started));
        let reply = match result {
            Ok(reply) => reply,
            Err(NotRun::Failed(error)) if !error.aborts() => error.into_reply(),
            Err(NotRun::Escaped) if is_script => {
                return Err(Obstacle::Declined(Decline::Script));
            }
            Err(reason) => return Err(reason.into()),
        };
        transaction.check_limits()?;
        Ok(replies.push(&reply, time)?)
    });
    let result =
        result.and_then(|()| check_replies(&mut transaction, part, plan, &replies, limits));
    let is_large_vote = part.ticket.is_some() && part.roster.members.len() > 1;
    let events = if is_large_vote { transaction.take_events() } else { Vec::new() };
    let writes = end_staging(transaction, part, result)?;
    Ok(Staged { results: replies.finish(), writes, events })
}

/// Runs a script on its declared keys. A vote has no place for a report, so one with a report
/// escapes.
fn run_script<'a>(
    transaction: &'a mut Transaction<'_>,
    guards: Guards<'a>,
    scripts: &mut Scripts,
    call: Call<'a>,
    limits: Limits,
) -> Result<Reply, NotRun> {
    scripts.start_trial(MAX_SCRIPT_TIME);
    let result = ShardBackend::with(transaction, guards, Reach::Shard, |backend| {
        backend.confine_to(call.keys);
        scripts.run(call, backend, limits)
    });
    if scripts.take_report().is_some() { Err(NotRun::Escaped) } else { result }
}

/// Checks that the replies of a part can be stored, unless they cannot be the only copy of data.
fn check_replies(
    transaction: &mut Transaction<'_>,
    part: &Part,
    plan: &Plan,
    replies: &Replies,
    limits: &ExecutorLimits,
) -> Result<(), Obstacle> {
    let checked = check_receipt(transaction, replies.n_bytes(), limits.max_logged_bytes());
    let is_replaceable =
        || only_reads(part) || plan.calls().all(|(_, it)| it.spec.has_short_reply(it.command));
    checked.or_else(|error| if is_replaceable() { Ok(()) } else { Err(error.into()) })
}

/// Takes the writes of a part whose commands have ended with `result`, unless it must not vote.
fn end_staging(
    mut transaction: Transaction<'_>,
    part: &Part,
    mut result: Result<(), Obstacle>,
) -> Result<Vec<(RecordKey, Write)>, Obstacle> {
    let is_alone = part.roster.members.len() == 1;
    let has_events = transaction.has_events();
    let data = transaction.shard_data();
    // No key that a unit uses may expire before its last part has run, by any shard's clock.
    let may_expire = data.earliest_expiry_ms <= part.deadline_ms + MAX_SKEW_MICROS / 1_000;
    let later_ms = data.clock.expiry_now();
    if !transaction.cold_reads().is_empty() {
        return Err(Obstacle::Held(NotRun::Cold(transaction.abandon())));
    }
    let is_unfit = has_events && !planted::is(Bug::PartDropsMessages)
        || may_expire && !is_alone && !planted::is(Bug::PartIgnoresExpiry);
    if is_unfit && part.ticket.is_none() {
        result = result.and(Err(UNFIT));
    }
    if let Err(obstacle) = result.and_then(|()| check_deadline(part, later_ms)) {
        transaction.roll_back();
        return Err(obstacle);
    }
    if is_alone {
        transaction.commit();
    }
    Ok(transaction.take_writes().map_err(CommandError::from)?)
}

fn check_deadline(part: &Part, now_ms: u64) -> Result<(), Obstacle> {
    let latest_ms = now_ms + 2 * VOTING_PERIOD.as_millis() as u64;
    let is_late = part.deadline_ms < now_ms && !planted::is(Bug::LatePartVotes);
    let is_timely = !is_late && part.deadline_ms <= latest_ms;
    if is_timely || part.ticket.is_some() { Ok(()) } else { Err(Obstacle::Declined(Decline::Late)) }
}
