//! Shell. WATCH and EXEC. A transaction's commands run without interleaving and commit in one
//! batch, unless a watched key has changed.

use commands::{Growth, ShardSession};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::{Reply, ScriptCache, may_be_queued, parse_database};
use router_protocol::parse_exec;
use runner::{Call, Scripts, exec_abort_reply, run_queued};
use store::RecordKey;

use super::backend::ShardBackend;
use super::receipts::{check_ledger, check_receipt_of};
use super::transact::{Effects, Finished, Invocation, transact};
use crate::executor::eviction::check_room;
use crate::executor::{CommandOutcome, NotRun, ShardState};

/// A command of a transaction, with its keys.
type Queued<'a> = (&'a Command, &'static CommandSpec, Vec<RecordKey>);

const MALFORMED: &str = "ERR RINGKV.EXEC takes keys and versions, then commands on keys";

/// Runs RINGKV.EXEC. If any of its commands cannot run, none is applied.
pub(super) fn exec(
    state: &mut ShardState,
    scripts: &mut Scripts,
    script_cache: &mut ScriptCache,
    session: &ShardSession,
    invocation: Invocation,
    command: &Command,
) -> Result<CommandOutcome, NotRun> {
    let resp::redis::Transaction { watched, mut commands, .. } =
        parse_exec(command).ok_or(MALFORMED)?;
    if !session.is_router {
        let role = session.client.role();
        script_cache.resolve_all(&mut commands, role);
    }
    state.check_admission(session)?;
    let hash = state.range_table.key_hash(invocation.context.database);
    let versions: Vec<_> =
        watched.iter().map(|key| (RecordKey::of(hash, &key.key), key.version)).collect();
    let guards = state.guards(session, invocation.context.database);
    for (key, _) in &versions {
        guards.check(key, false)?;
    }
    let mut queued = Vec::with_capacity(commands.len());
    let mut growth = Growth::None;
    for command in &commands {
        let spec = lookup(command.name()).filter(|spec| spec.accepts_arg_count(command.len()));
        let spec = spec.filter(|spec| may_be_queued(spec)).ok_or(MALFORMED)?;
        // Only a router runs a transaction that switches databases.
        if spec.id == Id::Select && command.arg(1).map(parse_database) != Some(Ok(hash.database)) {
            return Err(MALFORMED.into());
        }
        let mut keys = Vec::new();
        invocation.reach.collect_keys(command, spec, hash, &mut keys)?;
        let is_write = spec.kind == Kind::Write;
        if queued.is_empty() || !planted::is(Bug::ExecChecksFirstCommand) {
            for key in &keys {
                guards.check(key, is_write && !spec.is_script())?;
            }
        }
        let needed = spec.growth(command);
        state.data.check_quota(&keys, needed)?;
        growth = growth.max(needed);
        queued.push((command, spec, keys));
    }
    state.locks.check_waiters_of_all(queued.iter().map(|(_, spec, keys)| (*spec, &keys[..])))?;
    queued.iter().for_each(|(.., keys)| state.locks.note_served(session, keys));
    if growth == Growth::Data || queued.iter().any(|(_, spec, _)| spec.is_script()) {
        check_room(&mut state.data, Some(invocation.context.database))?;
    }
    state.check_capacity(growth)?;
    check_ledger(&mut state.data, session)?;
    run_unless_changed(state, scripts, session, invocation, &versions, &queued)
}

fn run_unless_changed(
    state: &mut ShardState,
    scripts: &mut Scripts,
    session: &ShardSession,
    invocation: Invocation,
    watched: &[(RecordKey, i64)],
    queued: &[Queued<'_>],
) -> Result<CommandOutcome, NotRun> {
    let limits = state.limits.for_session(session);
    let max_logged_bytes = state.limits.max_logged_bytes();
    let keyed = queued.iter().filter(|(_, spec, _)| spec.keys.first > 0);
    let mut has_started = false;
    scripts.audit_keys(session.audited_keys.as_ref());
    let Finished { result, depends_on } = transact(
        state,
        scripts,
        Effects::Staged,
        invocation,
        session.blocked_ranges(),
        keyed.map(|(.., keys)| keys.as_slice()),
        |transaction, guards, scripts| {
            for (key, version) in watched {
                if transaction.has_changed(key, *version)? && !planted::is(Bug::ExecIgnoresWatch) {
                    return Ok(Reply::NullArray);
                }
            }
            has_started = true;
            let calls = queued.iter().map(|(command, spec, keys)| Call { command, spec, keys });
            let reply = ShardBackend::with(transaction, guards, invocation.reach, |backend| {
                run_queued(calls, backend, scripts, limits)
            })?;
            if queued.iter().any(|(command, spec, _)| !spec.has_short_reply(command)) {
                check_receipt_of(transaction, session, &reply, max_logged_bytes)?;
            }
            Ok(reply)
        },
    )?;
    let reply = match result {
        Ok(reply) => reply,
        Err(error) if has_started => {
            let commands = Vec::from_iter(queued.iter().map(|(it, ..)| (*it).clone()));
            let supervisor = &state.metrics.supervisor;
            supervisor.record_abort(invocation.context, &commands, &error.to_string());
            exec_abort_reply(error)
        }
        Err(error) => error.into_reply(),
    };
    Ok(CommandOutcome::Reply(reply, depends_on))
}
