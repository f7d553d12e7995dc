//! Shell. Dispatches the commands of clients and routers to their handlers.

mod attempt;
mod backend;
mod ballot;
mod committed;
mod counts;
pub(super) mod databases;
pub(super) mod digests;
mod exec;
mod flush;
mod handshake;
mod info;
mod internal;
mod listing;
mod marked;
mod part;
pub(super) mod range;
mod reach;
pub(super) mod receipts;
pub(super) mod rehearsal;
pub(super) mod rename;
pub(super) mod scanned;
mod steps;
pub(super) mod timing;
mod traffic;
pub(super) mod transact;
mod units;

use std::borrow::Cow;

use commands::{CommandError, Growth, ShardSession};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, Keys, Kind, Spread, check_key_length, lookup};
use resp::redis::{
    Reply, SCRIPT_DATABASE, ServerInfo, SlowLog, Unlisted, WatchedKey, execute_server_command,
};
use ring::{KeyHash, Point};
use router_protocol::{Header, RangeRefusal, RequestContext, alone, legacy, routing_key};
use runner::{Call, role_of};
use store::RecordKey;
use transactions::Role;

use super::eviction::check_room;
use super::limits::check_reply;
use super::locks::Locks;
use super::{CommandOutcome, Executor, Hold, NotRun, ShardState};
use backend::ShardBackend;
use handshake::is_handshake;
use info::add_shard_info;
use reach::Reach;
use receipts::{check_ledger, check_receipt_of, record_receipt, start_recording};
use transact::{Effects, Finished, Invocation, Prefetch, transact};

/// Capacity of the key buffer that is retained between commands.
const MAX_RETAINED_KEYS: usize = 1_024;
const ONLY_ROUTERS_LIST: &str =
    "ERR a shard has only some of the keys; to list, count or flush them, connect to a router";
const NO_COMMAND_IN: &str = "ERR RINGKV.IN takes a database, then a command on keys";

impl Executor {
    /// Executes one command, or returns what the connection must do or wait for instead.
    pub(crate) fn execute(
        &mut self,
        session: &mut ShardSession,
        command: &Command,
        prefetch: Prefetch,
        server_info: impl FnOnce() -> ServerInfo,
    ) -> CommandOutcome {
        self.state.wake_waiters();
        let spec = lookup(command.name());
        // Acknowledgements must not look like traffic.
        if prefetch != Prefetch::AfterMiss && spec.is_none_or(|it| it.id != Id::RingkvSession) {
            self.state.metrics.count_command(spec.map(|spec| traffic::kind_of(spec, command)));
        }
        if spec.is_some_and(CommandSpec::is_json) && !session.has_documents() {
            session.client.reject_command();
            return run_unlisted(session, command);
        }
        if session.client.is_restricted()
            && !is_handshake(&self.access, spec)
            && let Some(reply) = session.client.intercept(command)
        {
            return CommandOutcome::Reply(reply, 0);
        }
        let Some(spec) = spec else { return run_unlisted(session, command) };
        let inner;
        let (invocation, command, spec) = if matches!(spec.id, Id::RingkvIn | Id::RingkvAlone) {
            // Only a direct client's wrapper gets here intact, because it may have to log in first.
            let Some((header, found)) = legacy::unwrap(command) else {
                return error_reply(NO_COMMAND_IN);
            };
            inner = found;
            let spec = lookup(inner.name()).unwrap_or(spec);
            (invocation(session, Some(&header), spec.id, prefetch), &inner, spec)
        } else if let Some(Header { has_digests: true, point, .. }) = session.header {
            return digests::refuse(session, point);
        } else {
            (invocation(session, session.header.as_ref(), spec.id, prefetch), command, spec)
        };
        self.may_have_been_slow = spec.spread != Spread::One || spec.kind == Kind::Internal;
        if !spec.accepts_arg_count(command.len()) {
            return error_reply(spec.arity_error());
        }
        let recording = match start_recording(&mut self.state.data, session, spec) {
            Ok(recording) => recording,
            Err(outcome) => return outcome,
        };
        let outcome = self.timed(&invocation.context, spec, command, |this| {
            this.run(session, invocation, command, spec, server_info)
        });
        let outcome = outcome.unwrap_or_else(|reason| {
            hand_back(&mut self.state, session, invocation, command, reason)
        });
        if let Some((recording, reply)) = recording.zip(outcome.reply()) {
            record_receipt(&mut self.state, recording, session, (spec, command), reply);
        }
        outcome
    }

    #[inline]
    fn run(
        &mut self,
        session: &mut ShardSession,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
        server_info: impl FnOnce() -> ServerInfo,
    ) -> Result<CommandOutcome, NotRun> {
        match spec.kind {
            _ if !session.is_router && spec.id == Id::Watch => {
                self.watch(session, invocation, command, spec)
            }
            _ if !session.is_router && spec.is_script() => {
                let (command, _) =
                    self.script_cache.resolve(command.clone(), session.client.role());
                let spec = lookup(command.name()).unwrap_or(spec);
                self.run_keyed(session, invocation, &command, spec)
            }
            Kind::Read | Kind::Write => self.run_keyed(session, invocation, command, spec),
            Kind::Connection => {
                let check = |name: &[u8], given: &[u8]| self.access.check_password(name, given);
                match session.execute(spec.id, command, self.state.data.clock.expiry_now(), check) {
                    Ok(reply) if spec.id == Id::Quit => Ok(CommandOutcome::Close(reply)),
                    outcome => immediate_reply(outcome),
                }
            }
            Kind::Server => immediate_reply(match spec.id {
                Id::Script => self.script_cache.execute(command, scripting::check),
                // Only routers keep a slow log.
                Id::SlowLog => SlowLog::default().execute(command, true),
                id => {
                    let mut info = add_shard_info(&self.state, server_info());
                    info.database = invocation.context.database;
                    execute_server_command(id, command, &info)
                }
            }),
            Kind::Range => Err(ONLY_ROUTERS_LIST.into()),
            Kind::PubSub => self.state.run_pubsub(session, &invocation.context, command, spec),
            Kind::Internal => self.run_internal(session, invocation, command, spec.id),
        }
    }

    /// Whether the last command may have been slow enough that the connection should yield.
    pub(crate) const fn may_have_been_slow(&self) -> bool {
        self.may_have_been_slow
    }

    fn run_keyed(
        &mut self,
        session: &ShardSession,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        let mut keys = std::mem::take(&mut self.keys);
        let outcome =
            if session.header.as_ref().is_some_and(|it| it.is_marked || it.since.is_some()) {
                self.run_marked(&mut keys, session, invocation, command, spec)
            } else {
                self.run_with_key_buffer(&mut keys, session, invocation, command, spec)
            };
        keys.clear();
        keys.shrink_to(MAX_RETAINED_KEYS);
        self.keys = keys;
        outcome
    }

    #[inline]
    fn run_with_key_buffer(
        &mut self,
        keys: &mut Vec<RecordKey>,
        session: &ShardSession,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        self.state.check_admission(session)?;
        let hash = self.state.range_table.key_hash(invocation.context.database);
        if spec.id == Id::Get
            && let Some(key) = self.upcoming.take(hash, command.arg(1).unwrap_or_default())
        {
            keys.push(key);
        } else if let Some(key) = routed_key(session, command, spec, hash) {
            keys.push(key);
        } else {
            invocation.reach.collect_keys(command, spec, hash, keys)?;
        }
        let keys = keys.as_slice();
        let call = Call { command, spec, keys };
        check_keys(&mut self.state, session, invocation.context.database, call, role_of(spec))?;
        let limits = self.state.limits_of(session, spec, command);
        // Such a write may remove what it returns, as GETDEL does.
        let returns_data = spec.kind == Kind::Write && !spec.has_short_reply(command);
        if returns_data {
            check_ledger(&mut self.state.data, session)?;
        }
        let max_logged_bytes = if returns_data { self.state.limits.max_logged_bytes() } else { 0 };
        let effects = if spec.is_script() || returns_data {
            self.scripts.audit_keys(session.audited_keys.as_ref());
            Effects::Staged
        } else {
            Effects::Direct
        };
        let Finished { result, depends_on } = transact(
            &mut self.state,
            &mut self.scripts,
            effects,
            invocation,
            session.blocked_ranges(),
            Some(keys),
            |transaction, guards, scripts| {
                let reach = invocation.reach;
                let result =
                    ShardBackend::run_call(call, transaction, guards, reach, scripts, limits);
                if returns_data && let Ok(reply) = &result {
                    check_reply(session, reply)?;
                    check_receipt_of(transaction, session, reply, max_logged_bytes)?;
                }
                result
            },
        )?;
        if let Err(error) = &result
            && error.aborts()
        {
            let commands = std::slice::from_ref(command);
            self.state.metrics.supervisor.record_abort(
                invocation.context,
                commands,
                &error.to_string(),
            );
        }
        Ok(CommandOutcome::Reply(result.unwrap_or_else(CommandError::into_reply), depends_on))
    }

    /// Runs a command, unless its client has been cancelled.
    #[inline]
    fn timed(
        &mut self,
        context: &RequestContext,
        spec: &CommandSpec,
        command: &Command,
        run: impl FnOnce(&mut Self) -> Result<CommandOutcome, NotRun>,
    ) -> Result<CommandOutcome, NotRun> {
        let supervisor = &self.state.metrics.supervisor;
        supervisor.check_client(context.client)?;
        let is_due = self.stopwatch.is_due(spec.id, command);
        let started = is_due.then(|| supervisor.start_command(context.user, spec.name));
        let outcome = run(self);
        if let Some(started) = started {
            // A request that has not run is repeated, and reports its scripts then.
            let report = self.scripts.take_report().filter(|_| outcome.is_ok());
            self.stopwatch.stop(self.state.metrics.supervisor.finish_command(started), report);
        }
        outcome
    }

    /// Runs WATCH for a direct client by storing the keys' versions in its session.
    fn watch(
        &mut self,
        session: &mut ShardSession,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        let outcome = self.run_keyed(session, invocation, command, spec)?;
        let CommandOutcome::Reply(Reply::Array(versions), batch) = outcome else {
            return Ok(outcome);
        };
        let watched = (1..).zip(versions).filter_map(|(index, version)| {
            let Reply::Integer(version) = version else { return None };
            Some(WatchedKey::new(command.arg_bytes(index)?, version))
        });
        Ok(CommandOutcome::Reply(session.client.watch(watched), batch))
    }
}

/// The circumstances of the command `id`, which has come with this header.
#[inline]
fn invocation(
    session: &ShardSession,
    header: Option<&Header>,
    id: Id,
    prefetch: Prefetch,
) -> Invocation {
    let reach = if !session.is_router {
        Reach::Slot
    } else if header.is_some_and(|header| header.is_alone) {
        Reach::Shard
    } else {
        Reach::SlotOrEscape
    };
    let of_session = || RequestContext {
        role: Some(session.client.role()),
        is_no_touch: session.client.is_no_touch(id),
        ..RequestContext::anonymous(session.client.database())
    };
    let context = header.map_or_else(of_session, |header| header.context);
    Invocation { context, prefetch, reach }
}

/// Like [`resolve_not_run`], for a request that its router may rerun as a transaction.
#[cold]
fn hand_back(
    state: &mut ShardState,
    session: &mut ShardSession,
    invocation: Invocation,
    command: &Command,
    reason: NotRun,
) -> CommandOutcome {
    let slot = || {
        let key = routing_key(command).unwrap_or_default();
        state.range_table.key_hash(invocation.context.database).point(&key).slot()
    };
    let reason = match (invocation.reach, reason) {
        (
            Reach::Shard,
            NotRun::Refused(_) | NotRun::Locked(_) | NotRun::CaptureFull(..) | NotRun::Paced,
        ) => NotRun::Escaped,
        (Reach::SlotOrEscape, NotRun::Escaped) => NotRun::Refused(RangeRefusal::Escaped(slot())),
        // A held command would keep the router's other clients waiting.
        (_, NotRun::Paced) if session.is_router => NotRun::Refused(RangeRefusal::Frozen(slot())),
        (_, reason) => reason,
    };
    resolve_not_run(state, session, reason)
}

/// Runs every check that can stop a command, before any of it is applied.
#[inline]
fn check_keys(
    state: &mut ShardState,
    session: &ShardSession,
    database: u8,
    Call { command, spec, keys }: Call<'_>,
    role: Role,
) -> Result<(), NotRun> {
    let is_write = spec.kind == Kind::Write;
    if is_write {
        state.limits.check_written_keys(keys.len())?;
    }
    let n_checked = if planted::is(Bug::ScriptChecksFirstKey) { 1 } else { keys.len() };
    let guards = state.guards(session, database);
    for key in keys.iter().take(n_checked) {
        // A script is checked again at each call that writes.
        guards.check(key, is_write && !spec.is_script())?;
    }
    state.locks.check_waiters(keys, role)?;
    state.locks.note_served(session, keys);
    let growth = match database {
        // A worker that starts must be able to load its scripts.
        SCRIPT_DATABASE => spec.growth(command).min(Growth::Incidental),
        _ => spec.growth(command),
    };
    state.data.check_quota(keys, growth)?;
    if growth == Growth::Data || is_write && spec.is_script() {
        check_room(&mut state.data, Some(database))?;
    }
    state.check_capacity(growth)
}

/// Decides what happens to a command that did not run. If its range is unavailable, a router
/// gets an immediate refusal and the range is blocked on its connection. Other clients are held
/// if the range is only frozen.
fn resolve_not_run(
    state: &mut ShardState,
    session: &mut ShardSession,
    reason: NotRun,
) -> CommandOutcome {
    let refusal = match reason {
        NotRun::Failed(error) => return error_reply(error.into_text()),
        NotRun::Escaped => return error_reply(alone::DECLINED),
        NotRun::Backlog => return CommandOutcome::Hold(Hold::Backlog),
        NotRun::Eviction | NotRun::Paced => return CommandOutcome::Hold(Hold::Eviction),
        NotRun::Memory => return CommandOutcome::Hold(Hold::Memory),
        NotRun::Cold(_) => return CommandOutcome::Hold(Hold::Read),
        NotRun::Barrier(deadline) => return CommandOutcome::Hold(Hold::Barrier(deadline)),
        NotRun::NoLease(lease, at) => return CommandOutcome::Hold(Hold::Lease(lease, at)),
        NotRun::CaptureFull(_, queue) if !session.is_router => {
            return CommandOutcome::Hold(Hold::CaptureFull(queue));
        }
        NotRun::CaptureFull(range, _) => RangeRefusal::Frozen(range),
        NotRun::Locked(point) => await_unlock(&mut state.locks, session, point),
        NotRun::Refused(refusal @ RangeRefusal::Frozen(range)) => {
            let blocker = state.locks.blocker(session.client.id(), range);
            blocker.map_or(refusal, |point| await_unlock(&mut state.locks, session, point))
        }
        NotRun::Refused(refusal) => refusal,
    };
    if !session.is_router {
        let text = refusal.text_for_client();
        if matches!(refusal, RangeRefusal::Frozen(_) | RangeRefusal::Locked(_)) {
            return CommandOutcome::Hold(Hold::RangeTable(text));
        }
        state.metrics.refused.inc();
        return error_reply(text);
    }
    state.metrics.refused.inc_by(u64::from(!matches!(refusal, RangeRefusal::Locked(_))));
    session.block(refusal.range());
    error_reply(refusal.text_for_router())
}

/// Arranges a wake-up for a command that has met a lock, and returns its refusal.
fn await_unlock(locks: &mut Locks, session: &ShardSession, point: Point) -> RangeRefusal {
    locks.note_refused(session, point);
    RangeRefusal::Locked(point.slot())
}

/// Handles a command that is not in the command table.
fn run_unlisted(session: &ShardSession, command: &Command) -> CommandOutcome {
    match session.client.handle_unlisted(command) {
        Unlisted::Reply(reply) => CommandOutcome::Reply(reply, 0),
        Unlisted::Close(reply) => {
            let client = session.client.client_address();
            tracing::warn!(client, "closing connection: HTTP request on the RESP port");
            CommandOutcome::Close(reply)
        }
    }
}

/// The only key of a command, if its router has hashed it already.
#[inline]
fn routed_key(
    session: &ShardSession,
    command: &Command,
    spec: &CommandSpec,
    hash: KeyHash,
) -> Option<RecordKey> {
    let header = session.header.as_ref().filter(|header| header.is_key_point)?;
    let has_one_key = matches!(spec.keys, Keys { first: 1, last: 1, .. }) && spec.id != Id::Move;
    let key = command.arg(1).filter(|key| has_one_key && check_key_length(key).is_ok())?;
    Some(RecordKey::routed(hash, key, header.point))
}

fn immediate_reply(
    outcome: Result<Reply, impl Into<CommandError>>,
) -> Result<CommandOutcome, NotRun> {
    Ok(CommandOutcome::Reply(outcome?, 0))
}

fn error_reply(text: impl Into<Cow<'static, str>>) -> CommandOutcome {
    CommandOutcome::Reply(Reply::Error(text.into()), 0)
}
