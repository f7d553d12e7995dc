//! Shell. Runs scripts in a transaction whose writes are staged.

use std::time::Duration;

use commands::CommandError;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup, missing_feature};
use resp::redis::{NOT_AN_INTEGER, Reply, Subscriptions, parse_integer, time_reply};
use scripting::{Host, Interpreter, Script};
use shard_api::router_protocol::RangeRefusal;
use store::RecordKey;

use crate::backend::Backend;
use crate::call::{Call, collect_keys};
use crate::limits::Limits;

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
const UNKNOWN: &str = "ERR Unknown Redis command called from script";
const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

/// Runs scripts, creating the interpreter on first use.
#[derive(Debug, Default)]
pub struct Scripts(Option<Interpreter>);

/// The state of one script invocation.
struct Run<'a, B> {
    backend: &'a mut B,
    first_key: Option<&'a RecordKey>,
    limits: Limits,
    read_only: bool,
    /// Why the script was aborted, if the cause lies outside the interpreter.
    aborted: Option<CommandError>,
}

impl Scripts {
    fn interpreter(&mut self) -> Result<&mut Interpreter, String> {
        match &mut self.0 {
            Some(interpreter) => Ok(interpreter),
            none => Ok(none.insert(Interpreter::new()?)),
        }
    }

    /// Runs an EVAL. If an error [aborts](CommandError::aborts), staged writes must be dropped.
    pub fn run(
        &mut self,
        Call { command, spec, keys }: Call<'_>,
        backend: &mut impl Backend,
        limits: Limits,
    ) -> Result<Reply, CommandError> {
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
            backend,
            first_key: keys.first(),
            limits: Limits { max_reply_bytes, max_working_bytes, ..limits },
            read_only: spec.kind == Kind::Read || declares_read_only,
            aborted: None,
        };
        let interpreter = self.interpreter().map_err(CommandError::limit)?;
        interpreter.set_time_limit(limits.max_transaction_time);
        interpreter.set_memory_limit(heap_bytes);
        if let Some(seed) = run.backend.script_seed() {
            interpreter.seed(seed);
        }
        match interpreter.run(&script, limits.max_reply_bytes.min(max_reply_bytes), &mut run) {
            // Without the prefix, a router would take this for a refusal and resend the script.
            Ok(Reply::Error(text)) if RangeRefusal::matches_text(&text) => {
                Ok(Reply::Error(format!("ERR {text}").into()))
            }
            Ok(reply) => Ok(reply),
            Err(text) => Err(run.aborted.unwrap_or_else(|| CommandError::limit(text))),
        }
    }
}

impl<B: Backend> Host for Run<'_, B> {
    fn time_limit(&self) -> Option<Duration> {
        Some(self.backend.max_time())
    }

    fn call(&mut self, command: Command) -> Result<Reply, String> {
        match self.try_call(&command) {
            Ok(reply) => Ok(reply),
            Err(error) if !error.aborts() => Ok(error.into_reply()),
            Err(reason) => {
                // `Scripts::run` returns this reason instead of the empty error below.
                self.aborted = Some(reason);
                Err(String::new())
            }
        }
    }
}

impl<B: Backend> Run<'_, B> {
    fn try_call(&mut self, command: &Command) -> Result<Reply, CommandError> {
        let spec = lookup(command.name()).ok_or_else(|| unknown(command))?;
        if !spec.accepts_arg_count(command.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        match spec.id {
            Id::Time => return Ok(time_reply(Duration::from_millis(self.backend.now_ms()))),
            Id::Ping if command.len() == 1 => return Ok(Reply::Simple("PONG")),
            Id::Ping | Id::Echo => return Ok(Reply::value(command.arg_bytes(1))),
            _ if spec.lists_keys() => {
                self.backend.check_limits()?;
                return self.backend.list(spec.id, command);
            }
            _ => check_allowed(spec)?,
        }
        if self.read_only && spec.has_effects() {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        let reply = if spec.kind == Kind::PubSub {
            self.backend.publish(spec.id, command, self.limits)
        } else {
            let keys = self.keys_of(command, spec)?;
            let call = Call { command, spec, keys: &keys };
            self.backend.admit(call, self.first_key)?;
            self.backend.run(call, self.limits)
        };
        self.backend.check_limits()?;
        reply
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
            collect_keys(command, spec, self.backend.hash(), &mut keys)?;
        }
        Ok(keys)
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
