//! Shell. Transactions: commands that run as one, with nothing between them and in one batch,
//! unless a key has changed that their client watches.

use node_api::router_protocol::parse_exec;
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Kind, lookup};
use resp::redis::{PasswordCheck, Transaction, Watched, may_be_queued};
use tokio::time::Instant;

use super::script::TOO_LARGE;
use super::{Blocked, Executor, ExecutorLimits, Verdict, collect_keys, run_one};
use crate::command::connection::Session;
use crate::command::{self, Keyspace as _, Reply};
use crate::store::RecordKey;

const TOO_LONG: &str = "ERR the transaction ran for too long; this command was not applied";
const MALFORMED: &str = "ERR RINGKV.EXEC takes keys and versions, then commands on keys";

impl Executor {
    /// Has a client's session remember the versions of keys.
    pub(super) fn watch(
        &mut self,
        session: &mut Session,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<Verdict, Blocked> {
        let verdict = self.run_keyed(session, command, spec)?;
        let Verdict::Answer(Reply::Array(versions), batch) = verdict else { return Ok(verdict) };
        let watched = (1..).zip(versions).filter_map(|(place, version)| {
            let Reply::Integer(version) = version else { return None };
            Some(Watched { key: command.arg_bytes(place)?, version })
        });
        Ok(Verdict::Answer(session.client.watch(watched), batch))
    }

    /// Runs a RINGKV.EXEC: all of it, or nothing yet.
    pub(super) fn exec(
        &mut self,
        session: &mut Session,
        command: &Command,
    ) -> Result<Verdict, Blocked> {
        let Transaction { watched, mut commands, .. } = parse_exec(command).ok_or(MALFORMED)?;
        if !session.is_router {
            self.script_texts.resolve_all(&mut commands)?;
        }
        self.check_admission(session)?;
        let hash = self.key_hash();
        let versions: Vec<_> =
            watched.iter().map(|key| (RecordKey::of(hash, &key.key), key.version)).collect();
        for (key, _) in &versions {
            self.check_key(session, key, false)?;
        }
        let (mut parts, mut grows) = (Vec::with_capacity(commands.len()), false);
        for command in &commands {
            let spec = lookup(command.name()).filter(|spec| spec.takes(command.len()));
            let spec = spec.filter(|spec| may_be_queued(spec)).ok_or(MALFORMED)?;
            let mut keys = Vec::new();
            collect_keys(command, spec, hash, &mut keys)?;
            let is_write = spec.kind == Kind::Write;
            if parts.is_empty() || !planted::is(Bug::ExecChecksFirstCommand) {
                for key in &keys {
                    self.check_key(session, key, is_write)?;
                }
            }
            grows |= is_write && command::grows(spec.id);
            parts.push((command, spec, keys));
        }
        self.check_room(grows)?;

        let (now_ms, limits) = (self.now_ms(), self.limits);
        let (mut space, scripts) = self.transaction_with_scripts(now_ms);
        for (key, version) in versions {
            let found = space.get(&key)?.map_or(0, |entry| entry.version);
            if i64::try_from(found) != Ok(version) && !planted::is(Bug::ExecIgnoresWatch) {
                return Ok(Verdict::Answer(Reply::NullArray, space.depends_on()));
            }
        }
        let most_pending = limits.max_atomic_bytes.map(|max| max + space.pending_bytes());
        let began = Instant::now();
        let (mut replies, mut n_bytes) = (Vec::with_capacity(parts.len()), 0);
        for (command, spec, keys) in parts {
            let limit = limits.max_reply_bytes;
            let limits =
                ExecutorLimits { max_reply_bytes: limit.saturating_sub(n_bytes), ..limits };
            let outcome = if n_bytes > limit {
                Err(format!("ERR reply is over the limit of {limit} bytes; not applied").into())
            } else if began.elapsed() > limits.max_transaction_time {
                Err(TOO_LONG.into())
            } else if most_pending.is_some_and(|most| space.pending_bytes() > most) {
                Err(TOO_LARGE.into())
            } else if spec.is_script() {
                scripts.run(command, spec, hash, &keys, &mut space, limits)
            } else if keys.is_empty() {
                let check = |_: &[u8]| PasswordCheck::Unknown;
                session.answer(spec.id, command, now_ms, check).map_err(Into::into)
            } else {
                run_one(command, spec, &keys, &mut space, limits)
            };
            let reply = outcome.unwrap_or_else(|failure| Reply::Error(failure.into_text()));
            n_bytes += reply.n_bytes();
            replies.push(reply);
        }
        Ok(Verdict::Answer(Reply::Array(replies), space.depends_on()))
    }
}
