//! Shell. WATCH and EXEC. A transaction's commands run without interleaving and commit in one
//! batch, unless a watched key has changed.

use std::time::Duration;

use commands::{CommandError, Growth, Keyspace as _, Session};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::{PasswordCheck, Reply, WatchedKey, may_be_queued, time_reply};
use shard_api::router_protocol::parse_exec;
use store::RecordKey;

use super::listing;
use super::script::ScriptRunner;
use super::transact::{Effects, Finished, Invocation};
use crate::executor::keys::{Guards, collect_keys};
use crate::executor::{CommandOutcome, Executor, ExecutorLimits, NotRun, Transaction, messaging};

const MALFORMED: &str = "ERR RINGKV.EXEC takes keys and versions, then commands on keys";

/// A command of a transaction, with its keys.
type Queued<'a> = (&'a Command, &'static CommandSpec, Vec<RecordKey>);

impl Executor {
    /// Runs WATCH for a direct client by storing the keys' versions in its session.
    pub(super) fn watch(
        &mut self,
        session: &mut Session,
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
            Some(WatchedKey { key: command.arg_bytes(index)?, version })
        });
        Ok(CommandOutcome::Reply(session.client.watch(watched), batch))
    }

    /// Runs RINGKV.EXEC. If any of its commands cannot run, none is applied.
    pub(super) fn exec(
        &mut self,
        session: &mut Session,
        invocation: Invocation,
        command: &Command,
    ) -> Result<CommandOutcome, NotRun> {
        let resp::redis::Transaction { watched, mut commands, .. } =
            parse_exec(command).ok_or(MALFORMED)?;
        if !session.is_router {
            self.script_cache.resolve_all(&mut commands, session.client.role())?;
        }
        self.check_admission(session)?;
        let hash = self.range_table.key_hash(invocation.database);
        let versions: Vec<_> =
            watched.iter().map(|key| (RecordKey::of(hash, &key.key), key.version)).collect();
        let guards = self.guards(session, invocation.database);
        for (key, _) in &versions {
            guards.check(key, false)?;
        }
        let mut queued = Vec::with_capacity(commands.len());
        let mut growth = Growth::None;
        for command in &commands {
            let spec = lookup(command.name()).filter(|spec| spec.accepts_arg_count(command.len()));
            let spec = spec.filter(|spec| may_be_queued(spec)).ok_or(MALFORMED)?;
            let mut keys = Vec::new();
            collect_keys(command, spec, hash, &mut keys)?;
            let is_write = spec.kind == Kind::Write;
            if queued.is_empty() || !planted::is(Bug::ExecChecksFirstCommand) {
                for key in &keys {
                    guards.check(key, is_write)?;
                }
            }
            if is_write {
                growth = growth.max(Growth::of(spec.id, command));
            }
            queued.push((command, spec, keys));
        }
        self.check_capacity(growth)?;
        self.run_unless_changed(session, invocation, &versions, &queued)
    }

    fn run_unless_changed(
        &mut self,
        session: &mut Session,
        invocation: Invocation,
        watched: &[(RecordKey, i64)],
        queued: &[Queued<'_>],
    ) -> Result<CommandOutcome, NotRun> {
        let limits = self.limits;
        let blocked_ranges = session.blocked_ranges().clone();
        let keyed = queued.iter().filter(|(_, spec, _)| spec.keys.first > 0);
        let mut has_started = false;
        let Finished { result, depends_on } = self.transact(
            Effects::Staged,
            invocation,
            &blocked_ranges,
            keyed.map(|(.., keys)| keys.as_slice()),
            |transaction, guards, scripts| {
                for (key, version) in watched {
                    if transaction.has_changed(key, *version)?
                        && !planted::is(Bug::ExecIgnoresWatch)
                    {
                        return Ok(Reply::NullArray);
                    }
                }
                has_started = true;
                run_queued(queued, session, transaction, guards, scripts, limits)
            },
        )?;
        let reply = match result {
            Ok(reply) => reply,
            Err(error) if has_started => Reply::Error(exec_abort_text(&error.into_text()).into()),
            Err(error) => error.into_reply(),
        };
        Ok(CommandOutcome::Reply(reply, depends_on))
    }
}

/// Runs the commands of an EXEC, and returns the array of their replies.
fn run_queued(
    queued: &[Queued<'_>],
    session: &mut Session,
    transaction: &mut Transaction<'_>,
    guards: Guards<'_>,
    scripts: &mut ScriptRunner,
    limits: ExecutorLimits,
) -> Result<Reply, NotRun> {
    let mut replies = Vec::with_capacity(queued.len());
    let mut reply_bytes_left = limits.max_reply_bytes;
    for (command, spec, keys) in queued {
        let reply_bytes = limits.max_reply_bytes - reply_bytes_left;
        let remaining = ExecutorLimits {
            max_reply_bytes: reply_bytes_left,
            max_working_bytes: limits.max_working_bytes.saturating_sub(reply_bytes),
            ..limits
        };
        let outcome = if spec.is_script() {
            scripts.run(command, spec, keys, transaction, guards, remaining)
        } else if spec.kind == Kind::PubSub {
            messaging::stage(spec.id, command, transaction.broker(), guards.range_table, limits)
        } else if spec.lists_keys() {
            listing::run(spec.id, command, transaction, guards)
        } else if spec.id == Id::Time {
            Ok(time_reply(Duration::from_millis(transaction.now_ms())))
        } else if keys.is_empty() {
            let check = |_: &[u8], _: &[u8]| PasswordCheck::Unavailable;
            session.execute(spec.id, command, transaction.now_ms(), check).map_err(Into::into)
        } else {
            transaction.run(command, spec, keys, remaining).map_err(NotRun::Failed)
        };
        let mut reply = match outcome {
            Err(NotRun::Failed(error)) if !error.aborts() => error.into_reply(),
            outcome => outcome?,
        };
        reply_bytes_left = reply_bytes_left.checked_sub(reply.n_bytes()).ok_or_else(|| {
            let limit = limits.max_reply_bytes;
            CommandError::limit(format!("ERR reply is over the limit of {limit} bytes; read less"))
        })?;
        transaction.check_limits()?;
        reply.detach();
        replies.push(reply);
    }
    Ok(Reply::Array(replies))
}

/// Formats the reply to a transaction that was aborted by `error`.
fn exec_abort_text(error: &str) -> String {
    let reason = error.strip_prefix("ERR ").unwrap_or(error);
    format!("EXECABORT Transaction discarded because of: {reason}")
}
