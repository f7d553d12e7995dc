//! Pure. Converts between Lua values and Redis replies.

use bytes::Bytes;
use mlua::{Lua, Table, Value};
use resp::redis::Reply;

use crate::failure::Abort;
use crate::limits::{MAX_MEMORY_BYTES, MAX_REPLY_DEPTH};
use crate::meter::{MAX_VALUE_OVERHEAD_BYTES, Meter};
use crate::number::{LUA_DIGITS, as_number, number_text, to_i64};

/// The metatable field that marks the prelude's read-only tables.
pub(crate) const READ_ONLY_MARK: &str = "__ringkv_read_only";

/// Truncates `bytes` at the first NUL, as C code would see the string.
pub(crate) fn c_string(bytes: &[u8]) -> &[u8] {
    bytes.split_at(memchr::memchr(0, bytes).unwrap_or(bytes.len())).0
}

/// Iterates over the entries of a table in the order of Lua's `next`.
pub(crate) fn entries<'a>(
    table: &'a Table,
    meter: &'a Meter,
) -> Result<mlua::table::TablePairs<'a, Value, Value>, Abort> {
    // Traversal time depends on the table's peak size, even if the table is empty now.
    meter.check_time()?;
    if let Some(metatable) = table.metatable()
        && metatable.raw_get::<bool>(READ_ONLY_MARK)?
    {
        return Err(Abort::Unsupported("serializing a library".into()));
    }
    Ok(table.pairs())
}

/// An upper bound on the memory that [`to_lua`] allocates.
pub(crate) fn max_lua_bytes(reply: &Reply) -> usize {
    let content_bytes = match reply {
        Reply::Bulk(text) | Reply::Status(text) | Reply::Double(text) => text.len(),
        Reply::Simple(text) => text.len(),
        Reply::Error(text) => text.len(),
        Reply::Array(values) | Reply::Set(values) => values.iter().map(max_lua_bytes).sum(),
        Reply::Map(pairs) | Reply::PairMap(pairs) | Reply::Pairs(pairs) => {
            pairs.iter().map(|(name, value)| max_lua_bytes(name) + max_lua_bytes(value)).sum()
        }
        Reply::ByProtocol(forms) => forms.iter().map(max_lua_bytes).sum(),
        Reply::Ok
        | Reply::Integer(_)
        | Reply::Null
        | Reply::NullArray
        | Reply::Verbatim(_)
        | Reply::VerbatimAs(..)
        | Reply::BigNumber(_)
        | Reply::Boolean(_) => 0,
    };
    MAX_VALUE_OVERHEAD_BYTES + content_bytes
}

/// Converts a reply to a Lua value. `is_resp3` is true after `redis.setresp(3)`.
///
/// Maps grow entry by entry as they do in Redis, because the order of `pairs` depends on that.
pub(crate) fn to_lua(
    lua: &Lua,
    meter: &Meter,
    reply: &Reply,
    is_resp3: bool,
) -> Result<Value, Abort> {
    let convert = |reply: &Reply| to_lua(lua, meter, reply, is_resp3);
    let string = |text: &[u8]| -> Result<Value, Abort> {
        meter.charge(text.len())?;
        Ok(Value::String(lua.create_string(text)?))
    };
    let typed = |name: &str, value: Value| -> Result<Table, Abort> {
        let table = lua.create_table()?;
        table.raw_set(name, value)?;
        Ok(table)
    };
    let array = |values: &mut dyn Iterator<Item = &Reply>| {
        // Only RESP3 yields nil elements, around which a table grows differently.
        let table = new_array(lua, if is_resp3 { 0 } else { values.size_hint().0 })?;
        sequence(table, values.map(convert))
    };
    let nested = |pairs: &[(Reply, Reply)]| {
        let pair = |(a, b): &(Reply, Reply)| array(&mut [a, b].into_iter()).map(Value::Table);
        sequence(new_array(lua, pairs.len())?, pairs.iter().map(pair))
    };
    meter.charge(0)?;
    Ok(Value::Table(match reply {
        Reply::Integer(number) => return Ok(Value::Number(*number as f64)),
        Reply::Bulk(value) => return string(value),
        Reply::Null | Reply::NullArray if is_resp3 => return Ok(Value::Nil),
        Reply::Null | Reply::NullArray => return Ok(Value::Boolean(false)),
        Reply::Ok => typed("ok", string(b"OK")?)?,
        Reply::Simple(text) => typed("ok", string(text.as_bytes())?)?,
        Reply::Status(text) => typed("ok", string(text)?)?,
        Reply::Error(text) => {
            let table = typed("err", string(text.replace(['\r', '\n'], " ").as_bytes())?)?;
            table.raw_set("ignore_error_stats_update", true)?;
            table
        }
        Reply::Array(values) => array(&mut values.iter())?,
        Reply::Map(pairs) | Reply::PairMap(pairs) if is_resp3 => {
            let map = lua.create_table()?;
            for (name, value) in pairs {
                map.raw_set(convert(name)?, convert(value)?)?;
            }
            typed("map", Value::Table(map))?
        }
        Reply::PairMap(pairs) => nested(pairs)?,
        Reply::Pairs(pairs) if is_resp3 => nested(pairs)?,
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            array(&mut pairs.iter().flat_map(|(name, value)| [name, value]))?
        }
        Reply::Set(members) if is_resp3 => {
            let set = lua.create_table()?;
            for member in members {
                set.raw_set(convert(member)?, true)?;
            }
            typed("set", Value::Table(set))?
        }
        Reply::Set(members) => array(&mut members.iter())?,
        Reply::Double(text) if is_resp3 => typed("double", Value::Number(parse_double(text)))?,
        Reply::Double(text) => return string(text),
        Reply::ByProtocol(_) => return convert(reply.form(is_resp3)),
        // No command available to scripts returns these types.
        Reply::Verbatim(_) | Reply::VerbatimAs(..) | Reply::BigNumber(_) | Reply::Boolean(_) => {
            return Err(Abort::Unsupported("this type of reply".into()));
        }
    }))
}

/// Creates a table with the capacity that it has in Redis after `length` elements were appended. If
/// a script sets an element to nil, the result of the length operator `#` depends on the capacity.
pub(crate) fn new_array(lua: &Lua, length: usize) -> mlua::Result<Table> {
    lua.create_table_with_capacity(if length == 0 { 0 } else { length.next_power_of_two() }, 0)
}

fn sequence(
    table: Table,
    values: impl Iterator<Item = Result<Value, Abort>>,
) -> Result<Table, Abort> {
    for (index, value) in (1..).zip(values) {
        table.raw_seti(index, value?)?;
    }
    Ok(table)
}

fn parse_double(text: &[u8]) -> f64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

/// Converts a script's result to a reply, enforcing the size and depth limits.
#[derive(Debug)]
pub(crate) struct ReplyBuilder<'a> {
    meter: &'a Meter,
    n_bytes_left: usize,
    /// Whether `redis.setresp(3)` was in effect when the script finished.
    is_resp3: bool,
}

impl<'a> ReplyBuilder<'a> {
    pub(crate) fn new(meter: &'a Meter, max_bytes: usize, is_resp3: bool) -> Self {
        Self { meter, n_bytes_left: max_bytes.min(MAX_MEMORY_BYTES), is_resp3 }
    }

    /// Converts a value that is nested in `depth` tables.
    pub(crate) fn reply(&mut self, value: &Value, depth: usize) -> Result<Reply, Abort> {
        self.take(size_of::<Reply>())?;
        Ok(match value {
            Value::String(text) => Reply::Bulk(self.copy(&text.as_bytes())?),
            Value::Integer(number) => Reply::Integer(*number),
            Value::Number(number) => Reply::Integer(to_i64(*number)),
            Value::Boolean(value) if self.is_resp3 => Reply::Boolean(*value),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Table(table) => match self.scalar(table)? {
                Some(reply) => reply,
                None if depth == MAX_REPLY_DEPTH => return Err(Abort::ReplyDepth),
                None => self.aggregate(table, depth + 1)?,
            },
            _ => Reply::Null,
        })
    }

    /// Converts a table such as `{ok = 'fine'}`. The first field that has the right type wins.
    fn scalar(&mut self, table: &Table) -> Result<Option<Reply>, Abort> {
        if let Value::String(text) = table.raw_get("err")? {
            let text = self.error_text(&text.as_bytes())?;
            return Ok(Some(Reply::Error(text.trim_end_matches(['\r', '\n']).to_owned().into())));
        }
        if let Value::String(text) = table.raw_get("ok")? {
            return Ok(Some(Reply::Status(self.line(c_string(&text.as_bytes()))?)));
        }
        if let Some(number) = as_number(&table.raw_get("double")?) {
            let text = resp::redis::format_double(number);
            return Ok(Some(Reply::Double(self.copy(text.as_bytes())?)));
        }
        if let Value::String(text) = table.raw_get("big_number")? {
            return Ok(Some(Reply::BigNumber(self.line(&text.as_bytes())?)));
        }
        if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Value::String(name) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            let mut format = *b"   ";
            let name = name.as_bytes();
            for (to, from) in format.iter_mut().zip(name.iter().take_while(|byte| **byte != 0)) {
                *to = *from;
            }
            return Ok(Some(Reply::VerbatimAs(format, self.copy(&text.as_bytes())?)));
        }
        Ok(None)
    }

    fn aggregate(&mut self, table: &Table, depth: usize) -> Result<Reply, Abort> {
        if let Value::Table(map) = table.raw_get("map")? {
            let pairs = entries(&map, self.meter)?.map(|pair| {
                let (name, value) = pair?;
                Ok((self.reply(&name, depth)?, self.reply(&value, depth)?))
            });
            return pairs.collect::<Result<_, _>>().map(Reply::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let members = entries(&set, self.meter)?.map(|pair| self.reply(&pair?.0, depth));
            return members.collect::<Result<_, _>>().map(Reply::Set);
        }
        let values = table.sequence_values().map(|value| self.reply(&value?, depth));
        values.collect::<Result<_, _>>().map(Reply::Array)
    }

    /// Builds the reply for an uncaught error from the record that the prelude made of it.
    pub(crate) fn uncaught_error(&mut self, error: &Table, name: &str) -> Result<Reply, Abort> {
        let message = self.error_message(error)?;
        let location = self.display(&error.raw_get("location")?)?;
        Ok(Reply::Error(format!("{message} script: {name}, on {location}.").into()))
    }

    /// The text of an error record, without its location.
    pub(crate) fn error_message(&mut self, error: &Table) -> Result<String, Abort> {
        Ok(match error.raw_get("value")? {
            Value::Table(table) => match table.raw_get("err")? {
                value @ (Value::String(_) | Value::Integer(_) | Value::Number(_)) => {
                    self.display(&value)?
                }
                _ => "ERR unknown error".to_owned(),
            },
            value => format!("ERR {}", self.display(&value)?),
        })
    }

    pub(crate) fn display(&mut self, value: &Value) -> Result<String, Abort> {
        match (value, as_number(value)) {
            (Value::String(text), _) => self.error_text(&text.as_bytes()),
            (_, Some(number)) => Ok(number_text(number, LUA_DIGITS)),
            _ => Ok(value.to_string()?),
        }
    }

    fn error_text(&mut self, text: &[u8]) -> Result<String, Abort> {
        let text = c_string(text);
        // Each invalid UTF-8 byte may become a three-byte replacement character.
        self.take(text.len() * if str::from_utf8(text).is_ok() { 1 } else { 3 })?;
        Ok(String::from_utf8_lossy(text).into_owned())
    }

    /// Copies `text`, replacing line breaks with spaces.
    fn line(&mut self, text: &[u8]) -> Result<Bytes, Abort> {
        self.take(text.len())?;
        Ok(text
            .iter()
            .map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte })
            .collect())
    }

    fn copy(&mut self, bytes: &[u8]) -> Result<Bytes, Abort> {
        self.take(bytes.len())?;
        Ok(Bytes::copy_from_slice(bytes))
    }

    fn take(&mut self, n_bytes: usize) -> Result<(), Abort> {
        self.n_bytes_left = self.n_bytes_left.checked_sub(n_bytes).ok_or(Abort::ReplySize)?;
        self.meter.charge(n_bytes)
    }
}
