//! Shell. The Rust side of the `redis` library, including the calls to the [`Host`].

use std::rc::Rc;

use bytes::BytesMut;
use mlua::{Lua, MultiValue, Table, Value};
use resp::redis::{Reply, script_sha};
use resp::{Command, CommandBuilder};

use super::{Call, Library};
use crate::Host;
use crate::convert::{c_string, max_lua_bytes, to_lua};
use crate::failure::{Abort, LibraryError};
use crate::limits::MAX_BUFFER_BYTES;
use crate::meter::Meter;
use crate::number::as_number;

const NO_ARGUMENTS: &str = "ERR Please specify at least one argument for this redis lib call";
const INVALID_ARGUMENT: &str = "ERR Lua redis lib command arguments must be strings or integers";
/// Log messages from scripts are truncated to this length.
const MAX_LOGGED_BYTES: usize = 1_024;
/// Approximate memory overhead per command argument.
const WORD_BYTES: usize = 64;
/// The space that a command's frame initially has for each argument.
const TYPICAL_WORD_BYTES: usize = 32;

pub(super) fn install(internal: &Library<'_>) -> mlua::Result<()> {
    internal.add("error_text", error_text)?;
    internal.add("sha1hex", |call| {
        let text = call.string(1)?;
        call.meter.charge(text.as_bytes().len())?;
        Ok(script_sha(&text.as_bytes()))
    })?;
    internal.add("log", |call| {
        let text = call.string(1)?;
        let text = text.as_bytes();
        let text = String::from_utf8_lossy(text.get(..MAX_LOGGED_BYTES).unwrap_or(&text));
        tracing::debug!(%text, "script called redis.log");
        Ok(())
    })
}

/// Builds the text for `redis.error_reply`. The first word is the code, unless it is the only word.
fn error_text(call: &Call<'_>) -> Result<mlua::LuaString, LibraryError> {
    let text = call.string(1)?;
    let text = text.as_bytes();
    let text = c_string(text.strip_prefix(b"-").unwrap_or(&text));
    let (code, mut message) = match memchr::memchr(b' ', text) {
        Some(space) => (text.split_at(space).0, text.split_at(space + 1).1),
        None => (&b"ERR"[..], text),
    };
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
        message = rest;
    }
    call.build_string(|out| Ok([code, b" ", message].iter().try_for_each(|part| out.push(part))?))
}

/// Whether the script selected RESP3, the number of command arguments, and the arguments
/// themselves: in a table if there are many, and otherwise passed directly. Without the first, the
/// script only asks whether it may run the command.
type Request = (Option<bool>, usize, Option<Table>, MultiValue);

/// Runs a command. Returns its reply and whether the reply is an error. `true` stands for `OK`,
/// because the prelude can build that table faster than Rust can.
pub(crate) fn call_host(
    lua: &Lua,
    meter: &Rc<Meter>,
    host: &mut dyn Host,
    (is_resp3, n_words, many, few): Request,
) -> mlua::Result<(Value, bool)> {
    let command = match many {
        Some(many) => command((0..n_words).map(|index| many.raw_get(index + 1)), meter)?,
        None => command(few.into_iter().map(Ok), meter)?,
    };
    let Some(command) = command.filter(|_| n_words > 0) else {
        let text = if n_words == 0 { NO_ARGUMENTS } else { INVALID_ARGUMENT };
        return Ok((Value::Table(lua.create_table_from([("err", text)])?), true));
    };
    let Some(is_resp3) = is_resp3 else {
        return Ok((host.allows(&command).map_or(Value::Nil, Value::Boolean), false));
    };
    let reply = host.call(command).map_err(Abort::Host)?;
    if let Some(limit) = host.time_limit() {
        meter.set_time_limit(limit);
    }
    meter.check_time()?;
    if matches!(reply, Reply::Ok) {
        return Ok((Value::Boolean(true), false));
    }
    let value =
        meter.allocate(lua, max_lua_bytes(&reply), || to_lua(lua, meter, &reply, is_resp3))?;
    meter.adjust_hook(lua)?;
    Ok((value, matches!(reply.form(is_resp3), Reply::Error(_))))
}

/// Builds a command from Lua values. Returns `None` if one is neither a string nor a number.
fn command(
    values: impl ExactSizeIterator<Item = mlua::Result<Value>>,
    meter: &Meter,
) -> Result<Option<Command>, Abort> {
    let buffer = BytesMut::with_capacity(values.len() * TYPICAL_WORD_BYTES);
    let mut builder = CommandBuilder::new(buffer, values.len());
    let mut n_bytes = 0;
    let mut push = |word: &[u8]| {
        n_bytes += WORD_BYTES + word.len();
        if n_bytes > MAX_BUFFER_BYTES {
            return Err(Abort::Memory);
        }
        builder.push(word);
        meter.charge(word.len())
    };
    for value in values {
        let value = value?;
        match (&value, as_number(&value)) {
            (Value::String(text), _) => push(&text.as_bytes())?,
            // Adding zero turns -0 into 0, which Redis passes as an integer.
            (_, Some(number)) => push(resp::redis::format_double(number + 0.0).as_bytes())?,
            _ => return Ok(None),
        }
    }
    Ok(Some(builder.finish()))
}
