//! Shell. Executes one attempt at a blocking command.

use commands::{Growth, ShardSession};
use resp::Command;
use resp::commands::{Id, lookup};
use resp::redis::Blocking;
use router_protocol::attempt::{self, Mode};
use runner::{Call, Found, Scripts, role_of};
use shell::clock::since_boot;
use transactions::Role;

use super::backend::ShardBackend;
use super::check_keys;
use super::receipts::{check_ledger, check_receipt_of};
use super::transact::{Effects, Finished, Invocation, transact};
use crate::executor::limits::check_reply;
use crate::executor::{CommandOutcome, NotRun, ShardState};

const MALFORMED: &str = "ERR RINGKV.ATTEMPT takes a waiter, a mode and a blocking command";

/// Runs RINGKV.ATTEMPT.
pub(super) fn attempt(
    state: &mut ShardState,
    scripts: &mut Scripts,
    session: &ShardSession,
    invocation: Invocation,
    command: &Command,
) -> Result<CommandOutcome, NotRun> {
    let (waiter, mode, command) = attempt::parse(command).ok_or(MALFORMED)?;
    let spec = lookup(command.name()).filter(|spec| spec.accepts_arg_count(command.len()));
    let spec = spec.ok_or(MALFORMED)?;
    let Blocking { awaited, max_elements, .. } =
        Blocking::of(spec.id, &command).ok_or(MALFORMED)?;
    state.check_admission(session)?;
    let mut keys = Vec::new();
    let hash = state.range_table.key_hash(invocation.context.database);
    invocation.reach.collect_keys(&command, spec, hash, &mut keys)?;
    let call = Call { command: &command, spec, keys: &keys };
    if mode == Mode::Peek {
        // A peek reveals nothing to its client, and a write under a lock wakes the waiter.
        let guards = state.guards(session, invocation.context.database);
        keys.iter().try_for_each(|key| guards.check_served(key, false))?;
        state.check_capacity(Growth::None)?;
    } else {
        let role = if mode == Mode::First { role_of(spec) } else { Role::Waiter };
        check_keys(state, session, invocation.context.database, call, role)?;
        check_ledger(&mut state.data, session)?;
    }
    let limits = state.limits.for_session(session);
    let max_logged_bytes = state.limits.max_logged_bytes();
    let Finished { result, depends_on } = transact(
        state,
        scripts,
        Effects::Staged,
        invocation,
        session.blocked_ranges(),
        (mode != Mode::Peek).then_some(keys.as_slice()),
        |transaction, guards, _| {
            let found = ShardBackend::with(transaction, guards, invocation.reach, |backend| {
                runner::attempt(mode, &awaited, call, backend, limits)
            })?;
            if let Found::Result(Ok(reply)) = &found
                && mode != Mode::Peek
            {
                check_reply(session, reply)?;
                check_receipt_of(transaction, session, reply, max_logged_bytes)?;
            }
            Ok(found)
        },
    )?;
    let found = result?;
    let is_waiting = matches!(found, Found::Nothing(_));
    let reply = found.into_reply(mode);
    if is_waiting {
        if matches!(spec.id, Id::BLMove | Id::BRPopLPush) {
            keys.truncate(1);
        }
        let now = since_boot();
        state.data.waiters.expire(now);
        // Earlier writes are for the waiters that were there before this one.
        state.wake_waiters();
        state.locks.woken.remove(waiter, now);
        state.data.waiters.register(waiter, keys, awaited, max_elements, now);
    } else if mode != Mode::Peek {
        state.remove_waiter(waiter);
    }
    Ok(CommandOutcome::Reply(reply, depends_on))
}
