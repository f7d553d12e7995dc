//! Pure. One attempt at a blocking command.

use commands::CommandError;
use planted::Bug;
use resp::Command;
use resp::commands::lookup;
use resp::redis::{Awaited, Reply, latest_id_arguments};
use router_protocol::attempt::{Mode, Unfinished};

use crate::backend::Backend;
use crate::call::{Call, INVALID};
use crate::limits::Limits;

/// What an attempt has found.
#[derive(Debug)]
pub enum Found {
    /// The client must wait. Holds the stream ID that each `$` in the command stands for.
    Nothing(Vec<String>),
    /// A result that ends the wait.
    Result(Result<Reply, CommandError>),
}

impl Found {
    /// Builds the reply to an attempt in this mode.
    pub fn into_reply(self, mode: Mode) -> Reply {
        match self {
            Self::Nothing(latest_ids) => Unfinished::Waiting(latest_ids).reply(),
            Self::Result(_) if mode == Mode::Peek => Unfinished::Ready.reply(),
            Self::Result(result) => result.unwrap_or_else(CommandError::into_reply),
        }
    }
}

/// Runs a blocking command once, and rolls it back unless it should take effect.
pub fn attempt(
    mode: Mode,
    awaited: &Awaited,
    call: Call<'_>,
    backend: &mut impl Backend,
    limits: Limits,
) -> Result<Found, CommandError> {
    let result = backend.run(call, limits);
    let must_wait = match result {
        Ok(Reply::Null | Reply::NullArray) => true,
        // As in Redis, a client keeps waiting while its key has another type. With several keys,
        // the error would hide the elements of the other keys.
        Err(CommandError::WrongType) => {
            mode != Mode::First
                && call.keys.len() == 1
                && !matches!(awaited, Awaited::GroupEntry(_))
        }
        _ => false,
    };
    let found = if must_wait {
        Found::Nothing(latest_ids(call, backend, limits)?)
    } else {
        Found::Result(result)
    };
    // An XREADGROUP that finds nothing still updates its consumer. If every retry did, the
    // consumers of a group would keep waking each other. Nor do such retries count as lookups.
    let may_pop = mode == Mode::Retry || planted::is(Bug::PeekPops);
    let takes_effect = mode == Mode::First || may_pop && matches!(found, Found::Result(Ok(_)));
    if !takes_effect {
        backend.roll_back();
    }
    Ok(found)
}

/// Returns the ID of the last entry for each stream that an XREAD reads from `$`.
fn latest_ids(
    Call { command, spec, keys }: Call<'_>,
    backend: &mut impl Backend,
    limits: Limits,
) -> Result<Vec<String>, CommandError> {
    let latest_id = |(index, _): (usize, usize)| {
        let (key, spec) = keys.get(index).zip(lookup(b"XREVRANGE")).ok_or(INVALID)?;
        let command = Command::new(&[b"XREVRANGE", key.key(), b"+", b"-", b"COUNT", b"1"]);
        let call = Call { command: &command, spec, keys: std::slice::from_ref(key) };
        let entries = backend.inspect(call, limits)?;
        Ok(match first(&entries).and_then(first) {
            Some(Reply::Bulk(id)) => String::from_utf8_lossy(id).into_owned(),
            _ => "0-0".to_owned(),
        })
    };
    latest_id_arguments(spec, command).into_iter().map(latest_id).collect()
}

fn first(reply: &Reply) -> Option<&Reply> {
    if let Reply::Array(elements) = reply { elements.first() } else { None }
}
