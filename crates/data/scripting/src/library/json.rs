//! Pure. The `cjson` library: its settings, and the entry points for encoding and decoding.

mod decode;
mod encode;

use mlua::{IntoLua, Lua, Value};

use super::{Call, Library};
use crate::convert::c_string;
use crate::failure::LibraryError;
use crate::number::LUA_DIGITS;

/// The values of an on/off setting, which is stored as an index into this list. Only
/// `encode_invalid_numbers` accepts `null`.
const SWITCH: [&str; 3] = ["off", "on", "null"];
const OFF: i32 = 0;
const ON: i32 = 1;

/// The `cjson` settings of the running script. In Redis they outlive the script. Here they must
/// not, because the next script may run on another shard.
#[derive(Clone, Copy, Debug)]
struct Settings {
    /// Whether an excessively sparse array is encoded as an object instead of raising an error.
    sparse_convert: i32,
    /// An array is excessively sparse if length / values exceeds this ratio. 0 disables the check.
    sparse_ratio: i32,
    /// An array up to this length is never excessively sparse.
    sparse_safe: i32,
    encode_max_depth: i32,
    decode_max_depth: i32,
    number_precision: i32,
    /// Has no effect.
    keep_buffer: i32,
    /// Whether NaN and infinity can be encoded.
    encode_invalid_numbers: i32,
    /// Whether to accept numbers that are valid in C but not in JSON.
    decode_invalid_numbers: i32,
}

const DEFAULTS: Settings = Settings {
    sparse_convert: OFF,
    sparse_ratio: 2,
    sparse_safe: 10,
    encode_max_depth: 1_000,
    decode_max_depth: 1_000,
    number_precision: LUA_DIGITS as i32,
    keep_buffer: ON,
    encode_invalid_numbers: OFF,
    decode_invalid_numbers: ON,
};

/// The values that a setting accepts.
#[derive(Clone, Copy, Debug)]
enum Domain {
    /// The first `n` values of [`SWITCH`].
    Switch(usize),
    /// An inclusive range of integers.
    Integers(i32, i32),
}

/// One argument of a function that changes settings.
type Parameter = (fn(&mut Settings) -> &mut i32, Domain);

const BOOLEAN: Domain = Domain::Switch(2);
const COUNT: Domain = Domain::Integers(0, i32::MAX);
const DEPTH: Domain = Domain::Integers(1, i32::MAX);
const PRECISION: Domain = Domain::Integers(1, LUA_DIGITS as i32);
const SETTERS: [(&str, &[Parameter]); 7] = [
    (
        "encode_sparse_array",
        &[
            (|it| &mut it.sparse_convert, BOOLEAN),
            (|it| &mut it.sparse_ratio, COUNT),
            (|it| &mut it.sparse_safe, COUNT),
        ],
    ),
    ("encode_max_depth", &[(|it| &mut it.encode_max_depth, DEPTH)]),
    ("decode_max_depth", &[(|it| &mut it.decode_max_depth, DEPTH)]),
    ("encode_number_precision", &[(|it| &mut it.number_precision, PRECISION)]),
    ("encode_keep_buffer", &[(|it| &mut it.keep_buffer, BOOLEAN)]),
    ("encode_invalid_numbers", &[(|it| &mut it.encode_invalid_numbers, Domain::Switch(3))]),
    ("decode_invalid_numbers", &[(|it| &mut it.decode_invalid_numbers, BOOLEAN)]),
];

pub(super) fn install(cjson: &Library<'_>) -> mlua::Result<()> {
    cjson.add("encode", |call| encode::encode(only_argument(call)?, settings(call.lua)))?;
    cjson.add("decode", |call| decode::decode(only_argument(call)?, settings(call.lua)))?;
    for (name, parameters) in SETTERS {
        cjson.add(name, move |call| configure(call, parameters))?;
    }
    cjson.table.set("null", Value::NULL)?;
    cjson.table.set("_NAME", "cjson")?;
    cjson.table.set("_VERSION", "2.1.0")
}

/// Restores the default settings for the next script.
pub(crate) fn reset_settings(lua: &Lua) {
    lua.remove_app_data::<Settings>();
}

fn settings(lua: &Lua) -> Settings {
    lua.app_data_ref().map_or(DEFAULTS, |settings| *settings)
}

fn only_argument<'a, 'b>(call: &'a Call<'b>) -> Result<&'a Call<'b>, LibraryError> {
    match call.arguments.len() {
        1 => Ok(call),
        _ => Err(LibraryError::bad_argument(1, "expected 1 argument")),
    }
}

/// Changes the settings whose arguments are not nil, and returns the current value of every setting
/// in `parameters`.
fn configure(call: &Call<'_>, parameters: &[Parameter]) -> Result<mlua::MultiValue, LibraryError> {
    if call.arguments.len() > parameters.len() {
        return Err(LibraryError::bad_argument(parameters.len() + 1, "found too many arguments"));
    }
    let (mut settings, mut results) = (settings(call.lua), mlua::MultiValue::new());
    for (position, (field, domain)) in (1..).zip(parameters) {
        if !call.value(position).is_nil() {
            *field(&mut settings) = parse_setting(call, position, *domain)?;
            call.lua.set_app_data(settings);
        }
        results.push_back(match (domain, *field(&mut settings)) {
            (Domain::Integers(..), value) => Value::Integer(value.into()),
            (Domain::Switch(_), value @ (OFF | ON)) => Value::Boolean(value == ON),
            (Domain::Switch(_), _) => "null".into_lua(call.lua)?,
        });
    }
    Ok(results)
}

fn parse_setting(call: &Call<'_>, position: usize, domain: Domain) -> Result<i32, LibraryError> {
    match (domain, call.value(position)) {
        (Domain::Integers(min, max), _) => {
            let value = Some(call.integer(position)? as i32).filter(|it| (min..=max).contains(it));
            let reason = || format!("expected integer between {min} and {max}");
            value.ok_or_else(|| LibraryError::bad_argument(1, reason()))
        }
        (Domain::Switch(_), Value::Boolean(value)) => Ok((*value).into()),
        (Domain::Switch(n_values), _) => {
            let name = call.string(position)?;
            let name = name.as_bytes();
            let name = c_string(&name);
            let value = (0..).zip(SWITCH).take(n_values).find(|(_, it)| it.as_bytes() == name);
            let reason = || [b"invalid option '", name, b"'"].concat();
            value
                .map(|(value, _)| value)
                .ok_or_else(|| LibraryError::bad_argument(position, reason()))
        }
    }
}
