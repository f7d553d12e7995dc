//! Shell. Runs scripts in a transaction whose writes are staged.

use std::time::Duration;

use commands::{CommandError, Growth, Keyspace as _};
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup, missing_feature};
use resp::redis::{NOT_AN_INTEGER, Reply, Subscriptions, parse_integer, time_reply};
use ring::Point;
use scripting::{Host, Interpreter, Script};
use shard_api::router_protocol::RangeRefusal;
use store::RecordKey;

use super::listing;
use crate::executor::keys::{Guards, collect_keys};
use crate::executor::{DISK_FULL, ExecutorLimits, NotRun, Transaction, messaging};

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
const UNKNOWN: &str = "ERR Unknown Redis command called from script";
const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
const OTHER_SLOT: &str = "ERR a script may only use its KEYS and keys with the hash tag of its \
    first key; give all keys the same hash tag, such as {user7}:name and {user7}:mail, or \
    colocate the database with `ringkv local --colocate-db N` or spec.colocatedDatabases";

/// Runs scripts, creating the interpreter on first use.
#[derive(Debug, Default)]
pub(crate) struct ScriptRunner(Option<Interpreter>);

/// The state of one script invocation.
struct Run<'a, 'data> {
    transaction: &'a mut Transaction<'data>,
    guards: Guards<'a>,
    /// The script's first key, which determines the slot of all other keys.
    first_key: Option<&'a RecordKey>,
    limits: ExecutorLimits,
    read_only: bool,
    /// Why the script was aborted, if the cause lies outside the interpreter.
    aborted: Option<NotRun>,
}

impl ScriptRunner {
    fn interpreter(&mut self) -> Result<&mut Interpreter, String> {
        match &mut self.0 {
            Some(interpreter) => Ok(interpreter),
            none => Ok(none.insert(Interpreter::new()?)),
        }
    }

    /// Runs an EVAL. If an error [aborts](CommandError::aborts), staged writes must be dropped.
    pub(super) fn run(
        &mut self,
        command: &Command,
        spec: &CommandSpec,
        keys: &[RecordKey],
        transaction: &mut Transaction<'_>,
        guards: Guards<'_>,
        limits: ExecutorLimits,
    ) -> Result<Reply, NotRun> {
        if matches!(spec.id, Id::EvalSha | Id::EvalShaRo) {
            return Err(NO_SCRIPT.into());
        }
        let n_keys = parse_integer(command.arg(2).unwrap_or_default()).ok_or(NOT_AN_INTEGER)?;
        let n_keys = usize::try_from(n_keys).map_err(|_| "ERR Number of keys can't be negative")?;
        let mut args = command.args().skip(3);
        if n_keys > args.len() {
            return Err("ERR Number of keys can't be greater than number of args".into());
        }
        let text = command.arg_bytes(1).unwrap_or_default();
        let declares_read_only = scripting::is_read_only(&text);
        if spec.kind == Kind::Read && text.starts_with(b"#!") && !declares_read_only {
            return Err("ERR Can not execute a script with write flag using *_ro command.".into());
        }
        let script = Script {
            text: &text,
            keys: args.by_ref().take(n_keys).collect(),
            arguments: args.collect(),
        };
        let heap_bytes = limits.max_script_bytes();
        // A reply exists beside the heap, whether it is converted to Lua values or from them.
        let max_working_bytes = limits.max_working_bytes - heap_bytes;
        let max_reply_bytes = heap_bytes.min(max_working_bytes);
        let mut run = Run {
            transaction,
            guards,
            first_key: keys.first(),
            limits: ExecutorLimits { max_reply_bytes, max_working_bytes, ..limits },
            read_only: spec.kind == Kind::Read || declares_read_only,
            aborted: None,
        };
        let interpreter = self.interpreter().map_err(CommandError::limit)?;
        interpreter.set_time_limit(limits.max_transaction_time);
        interpreter.set_memory_limit(heap_bytes);
        match interpreter.run(&script, limits.max_reply_bytes.min(max_reply_bytes), &mut run) {
            // Without the prefix, a router would take this for a refusal and resend the script.
            Ok(Reply::Error(text)) if RangeRefusal::matches_text(&text) => {
                Ok(Reply::Error(format!("ERR {text}").into()))
            }
            Ok(reply) => Ok(reply),
            Err(text) => Err(run.aborted.unwrap_or_else(|| CommandError::limit(text).into())),
        }
    }
}

impl Host for Run<'_, '_> {
    fn time_limit(&self) -> Option<Duration> {
        Some(self.transaction.max_time())
    }

    fn call(&mut self, command: Command) -> Result<Reply, String> {
        match self.try_call(&command) {
            Ok(reply) => Ok(reply),
            Err(NotRun::Failed(error)) if !error.aborts() => Ok(error.into_reply()),
            Err(reason) => {
                // `ScriptRunner::run` returns this reason instead of the empty error below.
                self.aborted = Some(reason);
                Err(String::new())
            }
        }
    }
}

impl Run<'_, '_> {
    fn try_call(&mut self, command: &Command) -> Result<Reply, NotRun> {
        let spec = lookup(command.name()).ok_or_else(|| unknown(command))?;
        if !spec.accepts_arg_count(command.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        match spec.id {
            Id::Time => return Ok(time_reply(Duration::from_millis(self.transaction.now_ms()))),
            Id::Ping if command.len() == 1 => return Ok(Reply::Simple("PONG")),
            Id::Ping | Id::Echo => return Ok(Reply::value(command.arg_bytes(1))),
            _ if spec.lists_keys() => {
                self.transaction.check_limits()?;
                return listing::run(spec.id, command, self.transaction, self.guards);
            }
            _ => check_allowed(spec)?,
        }
        let is_write = spec.kind == Kind::Write;
        if self.read_only && spec.has_effects() {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if spec.kind == Kind::PubSub {
            let (broker, range_table) = (self.transaction.broker(), self.guards.range_table);
            let reply = messaging::stage(spec.id, command, broker, range_table, self.limits);
            self.transaction.check_limits()?;
            return reply;
        }
        if is_write && !self.transaction.has_space_for(Growth::of(spec.id, command)) {
            return Err(CommandError::limit(DISK_FULL).into());
        }
        let keys = self.keys_of(command, spec)?;
        for key in &keys {
            self.check_slot(key.point())?;
            self.guards.check(key, is_write)?;
        }
        let reply = self.transaction.run(command, spec, &keys, self.limits);
        self.transaction.check_limits()?;
        Ok(reply?)
    }

    fn keys_of(
        &self,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<Vec<RecordKey>, CommandError> {
        // Most calls use the first key, which does not need to be hashed again.
        let is_command_key =
            |key: &&RecordKey| spec.has_one_key() && command.arg(1) == Some(key.key());
        let mut keys = Vec::from_iter(self.first_key.filter(is_command_key).cloned());
        if keys.is_empty() {
            collect_keys(command, spec, self.guards.hash, &mut keys)?;
        }
        Ok(keys)
    }

    fn check_slot(&self, point: Point) -> Result<(), CommandError> {
        let is_colocated = |first: &RecordKey| self.guards.hash.are_colocated(first.point(), point);
        if self.guards.hash.is_colocated() || self.first_key.is_some_and(is_colocated) {
            Ok(())
        } else {
            Err(CommandError::limit(OTHER_SLOT))
        }
    }
}

/// The error for an unknown command. If Redis has the command, the script is aborted and cannot
/// catch the error, because the call would have succeeded in Redis.
fn unknown(command: &Command) -> CommandError {
    match missing_feature(command.name()) {
        Some(feature) => {
            CommandError::limit(format!("{UNKNOWN}: ringkv does not support {feature}"))
        }
        None => UNKNOWN.into(),
    }
}

/// Scripts may only use keys and channels. The error is catchable if Redis rejects the call too.
fn check_allowed(spec: &CommandSpec) -> Result<(), CommandError> {
    let is_refused_by_redis = spec.is_script()
        || Subscriptions::are_changed_by(spec.id)
        || spec.kind == Kind::Connection && spec.id != Id::Select
        || matches!(spec.id, Id::Watch | Id::Script | Id::Config | Id::Acl | Id::Module);
    let is_versioned = matches!(spec.id, Id::RingkvGet | Id::RingkvPut | Id::RingkvRemove);
    match spec.kind {
        _ if is_refused_by_redis => Err(NOT_ALLOWED.into()),
        Kind::Read | Kind::Write | Kind::PubSub if !is_versioned => Ok(()),
        _ => Err(CommandError::limit(NOT_ALLOWED)),
    }
}
