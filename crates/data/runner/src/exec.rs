//! Pure. Runs the commands that were queued between MULTI and EXEC.

use std::collections::BTreeMap;

use bytes::Bytes;
use commands::CommandError;
use resp::commands::{Id, Kind};
use resp::redis::{Reply, Sha, parse_sha, script_digest, time_reply};

use crate::backend::Backend;
use crate::call::Call;
use crate::keyless::select;
use crate::limits::Limits;
use crate::script::Scripts;

/// A router answers INFO itself. A shard does not.
const INFO_NOT_ANSWERED: &str = "ERR this transaction cannot run INFO; send it outside MULTI";

/// The texts in a transaction's EVAL commands so far, to which a later EVALSHA may refer.
#[derive(Default)]
struct IncludedScripts {
    /// Most transactions never need their digests.
    unhashed: Vec<Bytes>,
    by_digest: BTreeMap<Sha, Bytes>,
}

impl IncludedScripts {
    /// Takes note of the next call. Returns its script if it refers to an earlier one.
    #[inline]
    fn resolve(&mut self, Call { command, spec, .. }: Call<'_>) -> Option<&Bytes> {
        match spec.id {
            Id::Eval | Id::EvalRo => {
                self.unhashed.extend(command.arg_bytes(1));
                None
            }
            Id::EvalSha | Id::EvalShaRo => {
                let texts = self.unhashed.drain(..);
                self.by_digest.extend(texts.map(|text| (script_digest(&text), text)));
                self.by_digest.get(&parse_sha(command.arg(1)?)?)
            }
            _ => None,
        }
    }
}

/// Runs the commands of an EXEC, and returns the array of their replies. An error aborts them all.
pub fn run_queued<'a>(
    calls: impl ExactSizeIterator<Item = Call<'a>>,
    backend: &mut impl Backend,
    scripts: &mut Scripts,
    limits: Limits,
) -> Result<Reply, CommandError> {
    let mut replies = Vec::with_capacity(calls.len());
    let mut reply_bytes_left = limits.max_reply_bytes;
    let mut included = IncludedScripts::default();
    for call in calls {
        let reply_bytes = limits.max_reply_bytes - reply_bytes_left;
        let remaining = Limits {
            max_reply_bytes: reply_bytes_left,
            max_working_bytes: limits.max_working_bytes.saturating_sub(reply_bytes),
            allows_prefix: false,
            ..limits
        };
        let mut reply = match included.resolve(call) {
            Some(text) => reply_unless_aborted(scripts.run_text(call, text, backend, remaining))?,
            None => run_one(call, backend, scripts, remaining)?,
        };
        reply_bytes_left = reply_bytes_left.checked_sub(reply.n_bytes()).ok_or_else(|| {
            let limit = limits.max_reply_bytes;
            let text = format!("ERR reply is over the limit of {limit} bytes; read less");
            CommandError::too_large(text)
        })?;
        backend.check_limits()?;
        reply.detach();
        replies.push(reply);
    }
    Ok(Reply::Array(replies))
}

/// Runs any command that may be queued. Fails only with an error that aborts the request.
pub(crate) fn run_one(
    call: Call<'_>,
    backend: &mut impl Backend,
    scripts: &mut Scripts,
    limits: Limits,
) -> Result<Reply, CommandError> {
    let Call { command, spec, .. } = call;
    let result = match spec.id {
        _ if spec.is_script() => scripts.run(call, backend, limits),
        id if spec.kind == Kind::PubSub => backend.publish(id, command, limits),
        id if spec.lists_keys() => backend.list(id, command, limits),
        Id::Time => Ok(time_reply(backend.time())),
        Id::Ping if command.len() == 1 => Ok(Reply::Simple("PONG")),
        Id::Ping if command.len() > 2 => Err(spec.arity_error().into()),
        Id::Ping | Id::Echo => Ok(Reply::value(command.arg_bytes(1))),
        Id::Info => Err(INFO_NOT_ANSWERED.into()),
        Id::Select => select(spec, command, backend, limits),
        // EXEC has already ended the watch.
        Id::Unwatch => Ok(Reply::Ok),
        _ => backend.run(call, limits),
    };
    reply_unless_aborted(result)
}

#[inline]
fn reply_unless_aborted(result: Result<Reply, CommandError>) -> Result<Reply, CommandError> {
    match result {
        Err(error) if !error.aborts() => Ok(error.into_reply()),
        result => result,
    }
}

/// The reply to an EXEC that was aborted by `error`.
pub fn exec_abort_reply(error: CommandError) -> Reply {
    let text = error.into_text();
    let reason = text.strip_prefix("ERR ").unwrap_or(&text);
    Reply::Error(format!("EXECABORT Transaction discarded because of: {reason}").into())
}
