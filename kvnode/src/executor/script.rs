//! Shell. Runs scripts on the keys that they declare: all of their writes are applied, or none.

use node_api::router_protocol::Refusal;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::parse_integer;
use ring::KeyHash;
use scripting::{Host, Script, Scripts};

use super::{DISK_FULL, ExecutorLimits, Transaction, collect_keys, run_one};
use crate::command::{self, Draft, Failure, Keyspace, NOT_AN_INTEGER, Reply};
use crate::store::RecordKey;

const NO_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
pub(super) const TOO_LARGE: &str =
    "ERR too much is written at once for three copies; not applied: split it";
const UNKNOWN: &str = "ERR Unknown Redis command called from script";
const UNDECLARED: &str = "ERR a script uses the keys that it names among KEYS, and no others";

/// Runs scripts; the interpreter is made for the first one.
#[derive(Debug, Default)]
pub(super) struct ScriptRunner(Option<Scripts>);

/// One run of a script.
#[derive(Debug)]
struct Run {
    draft: Draft,
    hash: KeyHash,
    limits: ExecutorLimits,
    reads_only: bool,
    is_disk_full: bool,
}

impl ScriptRunner {
    fn scripts(&mut self) -> Result<&mut Scripts, String> {
        if self.0.is_none() {
            self.0 = Some(Scripts::new()?);
        }
        self.0.as_mut().ok_or_else(|| "ERR there is no interpreter".to_owned())
    }

    /// Runs an EVAL.
    pub(super) fn run(
        &mut self,
        command: &Command,
        spec: &CommandSpec,
        hash: KeyHash,
        keys: &[RecordKey],
        space: &mut Transaction<'_>,
        limits: ExecutorLimits,
    ) -> Result<Reply, Failure> {
        if matches!(spec.id, Id::EvalSha | Id::EvalShaRo) {
            return Err(NO_SCRIPT.into());
        }
        let n_keys = parse_integer(command.arg(2).unwrap_or_default()).ok_or(NOT_AN_INTEGER)?;
        let n_keys = usize::try_from(n_keys).map_err(|_| "ERR Number of keys can't be negative")?;
        let mut words = command.args().skip(3);
        if n_keys > words.len() {
            return Err("ERR Number of keys can't be greater than number of args".into());
        }
        let text = command.arg_bytes(1).unwrap_or_default();
        let script = Script {
            text: &text,
            keys: words.by_ref().take(n_keys).collect(),
            arguments: words.collect(),
        };
        let draft = Draft::read(keys, space)?;
        let reads_only = spec.kind == Kind::Read || scripting::is_read_only(&text);
        let is_disk_full = space.is_disk_full();
        let mut run = Run { draft, hash, limits, reads_only, is_disk_full };
        let reply = self.scripts()?.run(&script, limits.max_reply_bytes, &mut run)?;
        run.draft.apply(space);
        Ok(match reply {
            // Else a router would take it for one of ours, and send the script again.
            Reply::Error(text) if Refusal::is_one(&text) => {
                Reply::Error(format!("ERR {text}").into())
            }
            reply => reply,
        })
    }
}

impl Host for Run {
    fn call(&mut self, command: Command) -> Result<Reply, String> {
        let outcome = self.try_call(&command);
        Ok(outcome.unwrap_or_else(|failure| Reply::Error(failure.into_text())))
    }
}

impl Run {
    fn try_call(&mut self, command: &Command) -> Result<Reply, Failure> {
        let spec = lookup(command.name()).ok_or(UNKNOWN)?;
        if !spec.takes(command.len()) {
            return Err("ERR Wrong number of args calling Redis command from script".into());
        }
        match spec.id {
            Id::Time => return Ok(time(self.draft.now_ms())),
            Id::Ping if command.len() == 1 => return Ok(Reply::Simple("PONG")),
            Id::Ping | Id::Echo => return Ok(Reply::value(command.arg_bytes(1))),
            _ => {}
        }
        let is_of_versions = matches!(spec.id, Id::RingkvGet | Id::RingkvPut | Id::RingkvRemove);
        let is_keyed = matches!(spec.kind, Kind::Read | Kind::Write);
        if !is_keyed || spec.is_script() || is_of_versions || spec.id == Id::Watch {
            return Err("ERR This Redis command is not allowed from script".into());
        }
        if self.reads_only && spec.kind == Kind::Write {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if self.is_disk_full && spec.kind == Kind::Write && command::grows(spec.id) {
            return Err(DISK_FULL.into());
        }
        if self
            .limits
            .max_atomic_bytes
            .is_some_and(|max| spec.kind == Kind::Write && self.draft.n_bytes() > max)
        {
            return Err(TOO_LARGE.into());
        }
        let mut keys = Vec::new();
        // Most name one key, whose point is known.
        let name = command.arg(1).filter(|_| spec.has_one_key());
        if let Some(key) = name.and_then(|name| self.draft.declared(name)) {
            keys.push(key.clone());
        } else {
            collect_keys(command, spec, self.hash, &mut keys)?;
            if !keys.iter().all(|key| self.draft.has(key)) {
                return Err(UNDECLARED.into());
            }
        }
        run_one(command, spec, &keys, &mut self.draft, self.limits)
    }
}

/// The seconds and microseconds at which the script has begun.
fn time(now_ms: u64) -> Reply {
    let parts = [now_ms / 1_000, now_ms % 1_000 * 1_000];
    Reply::Array(parts.map(|part| Reply::text(part.to_string())).to_vec())
}
