//! Shell. Executes a shard's part of a unit, and votes (ADR 81). Whatever is unusual makes the part
//! decline, and its router then runs the commands as a transaction with locks and copies.

use std::time::Duration;

use bytes::BytesMut;
use commands::{CommandError, Growth, Session};
use planted::Bug;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::Reply;
use resp::{Command, Protocol};
use ring::{Feature, Point};
use router_protocol::RequestContext;
use router_protocol::settings::Closed;
use runner::{Call, Limits, MAX_SKEW_MICROS};
use shell::clock::since_boot;
use store::RecordKey;
use transactions::units::{Answer, Decline, Executed, Part, VOTING_PERIOD, Vote};
use transactions::{LockMode, PubSubCommand, Response, TransactionId, Turn, Write};

use super::backend::ShardBackend;
use super::reach::Reach;
use super::timing::is_quick;
use super::transact::Prefetch;
use crate::executor::check::check_point;
use crate::executor::eviction::check_room;
use crate::executor::keys::Guards;
use crate::executor::locks::LockWaiter;
use crate::executor::transaction::{OnCold, Transaction};
use crate::executor::{CommandOutcome, Executor, NotRun, messaging};

/// The most that a part may write, in bytes.
const MAX_STAGED_BYTES: usize = 4 << 20;

/// Why a part has not voted yet.
enum Obstacle {
    Declined(Decline),
    /// It has a place in the queues for its locks.
    Queued,
    /// Its connection must wait, and run it again.
    Held(NotRun),
}

impl From<NotRun> for Obstacle {
    fn from(reason: NotRun) -> Self {
        match reason {
            // Any other wait could depend on a FINISH behind this part.
            NotRun::Backlog | NotRun::Cold(_) | NotRun::NoLease(..) => Self::Held(reason),
            NotRun::Locked(_) => Self::Declined(Decline::Conflict),
            _ => Self::Declined(Decline::Unfit),
        }
    }
}

impl From<CommandError> for Obstacle {
    fn from(_: CommandError) -> Self {
        UNFIT
    }
}

const UNFIT: Obstacle = Obstacle::Declined(Decline::Unfit);

/// A command of a part.
struct Planned {
    context: RequestContext,
    command: Command,
    spec: &'static CommandSpec,
    /// Where its keys are among those of the part.
    keys: std::ops::Range<usize>,
}

/// The commands of a part, and what they declare.
#[derive(Default)]
struct Plan {
    commands: Vec<Planned>,
    keys: Vec<RecordKey>,
    /// One for each distinct key, in ascending order. Those of scripts are shared at first.
    locks: Vec<(Point, LockMode)>,
}

impl Plan {
    fn calls(&self) -> impl Iterator<Item = (&RequestContext, Call<'_>)> {
        self.commands.iter().map(|Planned { context, command, spec, keys }| {
            (context, Call { command, spec, keys: &self.keys[keys.clone()] })
        })
    }

    /// Copies the commands that publish, which would otherwise keep the whole part in memory.
    fn messages(&self) -> Vec<PubSubCommand> {
        let publishing = self.commands.iter().filter(|it| it.spec.id == Id::Publish);
        let copy =
            |it: &Planned| PubSubCommand { context: it.context, command: it.command.detached() };
        publishing.map(copy).collect()
    }
}

/// What a part has produced. A part that is the whole unit has applied its writes instead.
struct Staged {
    results: Vec<Executed>,
    writes: Vec<(RecordKey, Write)>,
}

impl Executor {
    /// Runs the step RUN.
    pub(super) fn run_part(
        &mut self,
        session: &Session,
        prefetch: Prefetch,
        id: TransactionId,
        part: Part,
    ) -> Result<CommandOutcome, NotRun> {
        let needs_fsync = part.is_atomic && part.roster.members.len() > 1;
        let plan = self.plan_part(&part);
        let voted = plan
            .as_ref()
            .ok_or(UNFIT)
            .and_then(|it| self.try_vote(session, prefetch, id, part, it));
        let now_ms = self.data.clock.expiry_now();
        let (answer, batch) = match voted {
            Ok(results) => (Answer::Voted { now_ms, results }, self.data.writer.last_batch()),
            Err(Obstacle::Declined(reason)) => (Answer::Declined { now_ms, reason }, 0),
            Err(Obstacle::Queued) => return Ok(CommandOutcome::Parked(id.0)),
            Err(Obstacle::Held(reason)) => return Err(reason),
        };
        self.locks.participant.end_part(id);
        let locks = plan.map(|plan| plan.locks).unwrap_or_default();
        let nominations = self.locks.participant.nominations_of(&locks, since_boot());
        let reply = Reply::Bulk(Response::Unit(answer).encode_after(nominations));
        Ok(match batch {
            _ if planted::is(Bug::VoteBeforeCommit) => CommandOutcome::Reply(reply, 0),
            1.. if needs_fsync => CommandOutcome::ReplyWhenDurable(reply, batch),
            _ => CommandOutcome::Reply(reply, batch),
        })
    }

    /// Returns `None` unless all commands are valid, and use only the keys that they declare.
    fn plan_part(&self, part: &Part) -> Option<Plan> {
        let n_commands = part.commands.iter().map(|run| run.frames.len()).sum();
        let mut plan = Plan {
            commands: Vec::with_capacity(n_commands),
            keys: Vec::with_capacity(n_commands),
            locks: Vec::with_capacity(n_commands),
        };
        for run in &part.commands {
            let hash = self.range_table.key_hash(run.context.database);
            for frame in &run.frames {
                let command = Command::from_frame(frame)?;
                let spec = lookup(command.name());
                let spec = spec.filter(|it| runner::suits_part(it) || it.id == Id::Publish)?;
                let first = plan.keys.len();
                spec.accepts_arg_count(command.len()).then_some(())?;
                runner::collect_keys(&command, spec, hash, &mut plan.keys).ok()?;
                let writes = spec.kind == Kind::Write && !spec.is_script();
                let mode = if writes { LockMode::Exclusive } else { LockMode::Shared };
                plan.locks.extend(plan.keys[first..].iter().map(|key| (key.point(), mode)));
                // The slot that orders all messages must not move before they are published.
                plan.locks.extend((spec.id == Id::Publish).then_some((Point::MIN, mode)));
                let keys = first..plan.keys.len();
                plan.commands.push(Planned { context: run.context, command, spec, keys });
            }
        }
        plan.locks.sort_unstable_by_key(|&(point, mode)| (point, std::cmp::Reverse(mode)));
        plan.locks.dedup_by_key(|(point, _)| *point);
        Some(plan)
    }

    fn try_vote(
        &mut self,
        session: &Session,
        prefetch: Prefetch,
        id: TransactionId,
        part: Part,
        plan: &Plan,
    ) -> Result<Vec<Executed>, Obstacle> {
        self.check_admission(session)?;
        self.check_backlog()?;
        let own = self.identity.shard.incarnation.0;
        let own = part.roster.members.iter().find(|member| member.incarnation == own);
        let own = own.filter(|own| session.receipts.is_some_and(|it| it.0 == own.session));
        let own_session = own.ok_or(UNFIT)?.session;
        let now_ms = self.now_ms();
        check_deadline(&part, now_ms)?;
        self.check_part(&part, plan)?;
        self.revoke_read_locks(None);
        let (waiter, started) = (LockWaiter::of(session), since_boot());
        match self.locks.participant.admit_part(id, &part, &plan.locks, waiter, started) {
            Turn::Run => {}
            Turn::Wait => return Err(Obstacle::Queued),
            Turn::GiveUp => return Err(Obstacle::Declined(Decline::Conflict)),
        }
        let staged = self.stage_part(prefetch, &part, plan, now_ms);
        let is_alone = part.roster.members.len() == 1;
        self.finish_publishing(is_alone && staged.is_ok());
        let Staged { results, writes } = staged?;
        for (context, call) in plan.calls() {
            self.metrics.count_command(Some(call.spec.kind));
            self.traffic.record(context.database, call.keys);
        }
        if !is_alone {
            let (locks, messages) = (other_locks(plan, &writes), plan.messages());
            let vote = Vote { writes, locks, messages, is_pinned: false };
            let log = self.data.writer.votes();
            self.locks.participant.vote(
                log,
                id,
                (part.roster, vote),
                (waiter, own_session),
                started,
            );
        }
        Ok(results)
    }

    /// Runs the checks that do not depend on locks or records.
    fn check_part(&mut self, part: &Part, plan: &Plan) -> Result<(), Obstacle> {
        let is_paused = since_boot() < self.barrier.units_paused_until;
        let is_freezing = |(point, _): &(Point, LockMode)| {
            self.captures.iter().any(|it| it.declines_parts && it.ranges.contains(*point))
        };
        let has_room = self.locks.participant.has_room_for_vote(self.data.writer.votes())
            && self.data.has_space_for(Growth::Incidental);
        let is_alone = part.roster.members.len() == 1;
        if !self.range_table.version.allows(Feature::Units)
            || !is_alone && (is_paused || !has_room || plan.locks.iter().any(is_freezing))
        {
            return Err(UNFIT);
        }
        self.check_memory()?;
        self.limits.check_written_keys(plan.keys.len())?;
        for (context, Call { command, spec, keys }) in plan.calls() {
            self.metrics.supervisor.check_client(context.client)?;
            if spec.id == Id::Publish {
                check_point(&self.range_table, Point::MIN).map_err(NotRun::Refused)?;
            }
            let growth = spec.growth(command);
            self.data.check_quota(keys, growth)?;
            if growth == Growth::Data || spec.is_script() {
                check_room(&mut self.data, Some(context.database))?;
            }
            if !self.data.has_space_for(growth) && !planted::is(Bug::PartIgnoresFullDisk) {
                return Err(UNFIT);
            }
        }
        Ok(())
    }

    /// Executes the commands of a part that may have its locks.
    fn stage_part(
        &mut self,
        prefetch: Prefetch,
        part: &Part,
        plan: &Plan,
        now_ms: u64,
    ) -> Result<Staged, Obstacle> {
        let is_alone = part.roster.members.len() == 1;
        let on_cold = if prefetch == Prefetch::NotStarted { OnCold::Abandon } else { OnCold::Wait };
        let Self { data, range_table, captures, renames, locks, scripts, limits, metrics, .. } =
            self;
        data.earliest_expiry_ms = u64::MAX;
        let mut transaction =
            Transaction::new(data, captures, now_ms, limits.max_transaction_time, on_cold);
        transaction.stage_part(MAX_STAGED_BYTES.min(limits.max_atomic_bytes));
        let mut replies = Replies::new(part.max_reply_bytes.min(limits.max_reply_bytes));

        let mut result = plan.calls().try_for_each(|(context, call)| {
            let hash = range_table.key_hash(context.database);
            let guards =
                Guards { hash, range_table, captures, renames, locks, blocked_ranges: None };
            let is_script = call.spec.is_script();
            let writes = call.spec.kind == Kind::Write && !is_script;
            call.keys.iter().try_for_each(|key| guards.check(key, writes))?;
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
                scripts.start_request();
                ShardBackend::with(&mut transaction, guards, Reach::Shard, |backend| {
                    backend.confine_to(call.keys);
                    scripts.run(call, backend, limits)
                })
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
            replies.push(&reply, time)
        });

        let has_events = transaction.has_events();
        let data = transaction.shard_data();
        // No key that a unit uses may expire before its last part has run, by any shard's clock.
        let may_expire = data.earliest_expiry_ms <= part.deadline_ms + MAX_SKEW_MICROS / 1_000;
        let later_ms = data.clock.expiry_now();
        if !transaction.cold_reads().is_empty() {
            return Err(Obstacle::Held(NotRun::Cold(transaction.abandon())));
        }
        if has_events && !planted::is(Bug::PartDropsMessages)
            || may_expire && !is_alone && !planted::is(Bug::PartIgnoresExpiry)
        {
            result = result.and(Err(UNFIT));
        }
        if let Err(obstacle) = result.and_then(|()| check_deadline(part, later_ms)) {
            transaction.roll_back();
            return Err(obstacle);
        }
        if is_alone {
            transaction.commit();
        }
        let writes = transaction.take_writes().map_err(CommandError::from)?;
        Ok(Staged { results: replies.finish(), writes })
    }
}

fn check_deadline(part: &Part, now_ms: u64) -> Result<(), Obstacle> {
    let latest_ms = now_ms + 2 * VOTING_PERIOD.as_millis() as u64;
    let is_late = part.deadline_ms < now_ms && !planted::is(Bug::LatePartVotes);
    let is_timely = !is_late && part.deadline_ms <= latest_ms;
    if is_timely { Ok(()) } else { Err(Obstacle::Declined(Decline::Late)) }
}

/// The locks that a vote needs besides those on the keys of its `writes`, which are in ascending
/// order. A key that a script may have changed only in its pages is locked exclusively.
fn other_locks(plan: &Plan, writes: &[(RecordKey, Write)]) -> Vec<(Point, LockMode)> {
    let is_written = |point| writes.binary_search_by_key(&point, |(key, _)| key.point()).is_ok();
    let has_pages = writes.iter().any(|(key, _)| key.as_page().is_some());
    let has_script = || plan.commands.iter().any(|it| matches!(it.spec.id, Id::Eval));
    let min_mode = if has_pages && has_script() { LockMode::Exclusive } else { LockMode::Shared };
    let others = plan.locks.iter().filter(|(point, _)| !is_written(*point));
    others.map(|&(point, mode)| (point, mode.max(min_mode))).collect()
}

/// The encoded replies of a part so far.
struct Replies {
    encoded: BytesMut,
    /// The length of each, and the time of its command if that was measured by itself.
    sizes: Vec<(usize, Option<Duration>)>,
    max_bytes: usize,
    started: Duration,
}

impl Replies {
    fn new(max_bytes: usize) -> Self {
        Self { encoded: BytesMut::new(), sizes: Vec::new(), max_bytes, started: since_boot() }
    }

    fn n_free_bytes(&self) -> usize {
        self.max_bytes.saturating_sub(self.encoded.len())
    }

    fn push(&mut self, reply: &Reply, time: Option<Duration>) -> Result<(), Obstacle> {
        if reply.n_bytes() > self.n_free_bytes() {
            return Err(UNFIT);
        }
        let before = self.encoded.len();
        reply.encode(&mut self.encoded, Protocol::Resp3WithResp2Nulls);
        self.sizes.push((self.encoded.len() - before, time));
        Ok(())
    }

    /// The commands that were not measured share the rest of the time equally.
    fn finish(self) -> Vec<Executed> {
        let measured: Duration = self.sizes.iter().filter_map(|(_, time)| *time).sum();
        let rest = since_boot().saturating_sub(self.started + measured);
        let n_others = self.sizes.iter().filter(|(_, time)| time.is_none()).count();
        let share = rest.checked_div(n_others as u32).unwrap_or_default();
        let mut encoded = self.encoded.freeze();
        let executed = |(n_bytes, time): (usize, Option<Duration>)| Executed {
            reply: encoded.split_to(n_bytes),
            nanos: time.unwrap_or(share).as_nanos() as usize,
        };
        self.sizes.into_iter().map(executed).collect()
    }
}
