//! Shell. WATCH and EXEC. A transaction's commands run without interleaving and commit in one
//! batch, unless a watched key has changed.

use std::time::Duration;

use commands::{CommandError, Keyspace as _, Session};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::{PasswordCheck, Reply, Transaction, WatchedKey, may_be_queued, time_reply};
use shard_api::router_protocol::parse_exec;
use store::RecordKey;

use super::{
    Blocked, CommandOutcome, Executor, ExecutorLimits, collect_keys, listing, pubsub, run_one,
};

const MALFORMED: &str = "ERR RINGKV.EXEC takes keys and versions, then commands on keys";

/// A command of a transaction, with its keys.
type Queued<'a> = (&'a Command, &'static CommandSpec, Vec<RecordKey>);

impl Executor {
    /// Runs WATCH for a direct client by storing the keys' versions in its session.
    pub(super) fn watch(
        &mut self,
        session: &mut Session,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, Blocked> {
        let outcome = self.run_keyed(session, command, spec)?;
        let CommandOutcome::Reply(Reply::Array(versions), batch) = outcome else {
            return Ok(outcome);
        };
        let watched = (1..).zip(versions).filter_map(|(index, version)| {
            let Reply::Integer(version) = version else { return None };
            Some(WatchedKey { key: command.arg_bytes(index)?, version })
        });
        Ok(CommandOutcome::Reply(session.client.watch(watched), batch))
    }

    /// Runs RINGKV.EXEC. If any of its commands is blocked, none is applied.
    pub(super) fn exec(
        &mut self,
        session: &mut Session,
        command: &Command,
    ) -> Result<CommandOutcome, Blocked> {
        let Transaction { watched, mut commands, .. } = parse_exec(command).ok_or(MALFORMED)?;
        if !session.is_router {
            self.script_cache.resolve_all(&mut commands, session.client.role())?;
        }
        self.check_admission(session)?;
        let hash = self.key_hash();
        let versions: Vec<_> =
            watched.iter().map(|key| (RecordKey::of(hash, &key.key), key.version)).collect();
        let guards = self.guards(session);
        for (key, _) in &versions {
            guards.check(key, false)?;
        }
        let (mut queued, mut grows) = (Vec::with_capacity(commands.len()), false);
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
            grows |= is_write && commands::may_grow_data(spec.id);
            queued.push((command, spec, keys));
        }
        self.check_capacity(grows)?;
        let outcome = self.run_queued(session, &versions, &queued)?;
        for (.., keys) in queued.iter().filter(|(_, spec, _)| spec.keys.first > 0) {
            self.traffic.record(self.database, keys);
        }
        Ok(outcome)
    }

    fn run_queued(
        &mut self,
        session: &mut Session,
        watched: &[(RecordKey, i64)],
        queued: &[Queued<'_>],
    ) -> Result<CommandOutcome, Blocked> {
        let (limits, blocked_ranges) = (self.limits, session.blocked_ranges().clone());
        let on_cold = self.attempt.on_cold();
        let (mut space, guards, scripts) = self.begin_transaction(&blocked_ranges);
        space.set_on_cold(on_cold);
        for (key, version) in watched {
            let found =
                space.watch(key).map_err(|error| space.check_warm().err().unwrap_or(error.into()));
            if found? != *version && !planted::is(Bug::ExecIgnoresWatch) {
                return Ok(CommandOutcome::Reply(Reply::NullArray, space.depends_on()));
            }
        }
        space.stage(limits.max_atomic_bytes);
        let mut reply_bytes_left = limits.max_reply_bytes;
        let replies = queued.iter().map(|(command, spec, keys)| {
            let remaining = ExecutorLimits { max_reply_bytes: reply_bytes_left, ..limits };
            space.counts_hits = spec.kind == Kind::Read;
            let outcome = if spec.is_script() {
                scripts.run(command, spec, keys, &mut space, guards, remaining)
            } else if spec.kind == Kind::PubSub {
                pubsub::stage(spec.id, command, space.broker(), guards.range_table, limits)
            } else if spec.lists_keys() {
                listing::run(spec.id, command, &mut space, guards)
            } else if spec.id == Id::Time {
                Ok(time_reply(Duration::from_millis(space.now_ms())))
            } else if keys.is_empty() {
                let check = |_: &[u8], _: &[u8]| PasswordCheck::Unavailable;
                session.execute(spec.id, command, space.now_ms(), check).map_err(Into::into)
            } else {
                run_one(command, spec, keys, &mut space, remaining).map_err(Blocked::Failed)
            };
            let reply = match outcome {
                Err(Blocked::Failed(CommandError::Redis(text))) => Reply::Error(text),
                outcome => outcome?,
            };
            reply_bytes_left = reply_bytes_left.checked_sub(reply.n_bytes()).ok_or_else(|| {
                let limit = limits.max_reply_bytes;
                CommandError::limit(format!(
                    "ERR reply is over the limit of {limit} bytes; read less"
                ))
            })?;
            space.check_limits()?;
            Ok(reply)
        });
        let replies: Result<_, _> = replies.collect();
        let replies = space.check_warm().and(replies).inspect(|_| space.commit());
        let batch = space.depends_on();
        self.finish_publishing(replies.is_ok());
        let reply = match replies {
            Ok(replies) => Reply::Array(replies),
            Err(Blocked::Failed(error)) => Reply::Error(exec_abort_text(&error.into_text()).into()),
            Err(blocked) => return Err(blocked),
        };
        Ok(CommandOutcome::Reply(reply, batch))
    }
}

/// Formats the reply to a transaction that was aborted by `error`.
fn exec_abort_text(error: &str) -> String {
    let reason = error.strip_prefix("ERR ").unwrap_or(error);
    format!("EXECABORT Transaction discarded because of: {reason}")
}
