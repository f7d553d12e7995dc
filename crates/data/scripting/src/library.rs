//! Shell. The script environment: the safe parts of Lua's standard library, and Redis' libraries.
//!
//! Scripts never call Rust directly. `library/prelude.lua` wraps each function, because only Lua
//! code can do two things: count the arguments before mlua takes references to them, and raise a
//! plain Lua value as an error. A Rust function therefore returns `true` and its results, or
//! `false` and an error message. Any error that it raises directly is an [`Abort`].

mod bits;
mod call;
mod errors;
mod json;
mod msgpack;
mod random;
mod redis;
mod strings;
mod structs;

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Function, IntoLuaMulti, Lua, MultiValue, Table};
use resp::redis::{REDIS_VERSION, SCRIPT_FLAGS};

pub(crate) use json::reset_settings;
pub(crate) use redis::call_host;

use crate::convert::READ_ONLY_MARK;
use crate::failure::{Abort, LibraryError};
use crate::limits::{MAX_MEMORY_BYTES, MAX_TEXT_BYTES, MAX_VALUES};
use crate::meter::Meter;
use crate::source::{FUNCTION_CHUNK_NAME, INVALID_NAME};
use call::Call;

/// Lua's limit on the stack size of a C function.
const MAX_C_VALUES: usize = 8_000;

/// The entry points of the prelude.
#[derive(Debug)]
pub(crate) struct Sandbox {
    /// Runs a script. Takes the script, the line of its tail call, the host, the keys, the
    /// arguments, and whether it is a function. Returns the result, the uncaught error if any, and
    /// whether the script selected RESP3.
    pub(crate) run: Function,
    /// Loads a library of functions. See `library/functions.lua`.
    pub(crate) load_library: Function,
    /// Takes long code and its name. Returns the chunk, or nil and the syntax error.
    pub(crate) compile_in_pieces: Function,
    /// The state of `math.random`.
    pub(crate) random: Rc<Cell<u64>>,
    /// The metatable whose finalizer reports garbage collections.
    sentinel: Table,
}

impl Drop for Sandbox {
    /// Removes the finalizer, which would otherwise use the interpreter while it is being closed.
    fn drop(&mut self) {
        let _ = self.sentinel.clear();
    }
}

/// Replaces the interpreter's globals with the sandboxed environment.
pub(crate) fn install(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Sandbox> {
    let libraries = lua.create_table()?;
    let library = |name: &str| -> mlua::Result<Library<'_>> {
        let table = lua.create_table()?;
        libraries.set(name, &table)?;
        Ok(Library { lua, meter, table })
    };
    bits::install(&library("bit")?)?;
    json::install(&library("cjson")?)?;
    msgpack::install(&library("cmsgpack")?)?;
    let random = random::install(&library("math")?)?;
    structs::install(&library("struct")?)?;

    let internal = Library { lua, meter, table: lua.create_table()? };
    strings::install(&library("string")?, &internal)?;
    redis::install(&internal)?;
    install_support(&internal)?;

    let compile = |text: &str| lua.load(text).set_name(errors::PRELUDE).into_function();
    let bound_functions = compile(include_str!("library/bounded.lua"))?;
    let make_redis = compile(include_str!("library/redis.lua"))?;
    let make_loader = compile(include_str!("library/functions.lua"))?;
    let prelude = compile(include_str!("library/prelude.lua"))?;
    let (globals, run, load_library, compile_in_pieces, sentinel) =
        prelude.call((libraries, internal.table, bound_functions, make_redis, make_loader))?;
    lua.set_globals(globals)?;
    Ok(Sandbox { run, load_library, compile_in_pieces, random, sentinel })
}

/// Registers what the prelude needs to enforce limits and report errors.
fn install_support(internal: &Library<'_>) -> mlua::Result<()> {
    let Library { lua, meter, table } = internal;
    table.set("max_values", MAX_VALUES)?;
    table.set("max_c_values", MAX_C_VALUES)?;
    table.set("max_text_bytes", MAX_TEXT_BYTES)?;
    table.set("max_memory_bytes", MAX_MEMORY_BYTES)?;
    table.set("read_only_mark", READ_ONLY_MARK)?;
    table.set("redis_version", REDIS_VERSION)?;
    table.set("function_chunk_name", FUNCTION_CHUNK_NAME)?;
    table.set("invalid_name", INVALID_NAME)?;
    let flag_bits = (0..).zip(SCRIPT_FLAGS).map(|(bit, name)| (name, 1_u8 << bit));
    table.set("flag_bits", lua.create_table_from(flag_bits)?)?;
    for (name, abort) in [
        ("abort_memory", Abort::Memory),
        ("abort_stack", Abort::Stack),
        ("abort_values", Abort::Values),
        ("abort_text_size", Abort::TextSize),
    ] {
        table.set(name, lua.create_function(move |_, ()| Err::<(), _>(abort.clone().into()))?)?;
    }
    let unsupported = |_: &Lua, what: String| Err::<(), _>(Abort::Unsupported(what).into());
    table.set("unsupported", lua.create_function(unsupported)?)?;
    table.set("record_error", lua.create_function(errors::record)?)?;
    internal.add("check_time", |call| Ok(call.meter.check_time()?))?;
    let meter = Rc::clone(meter);
    table.set("after_collection", lua.create_function(move |lua, ()| meter.after_collection(lua))?)
}

/// A Lua table of functions implemented in Rust.
struct Library<'a> {
    lua: &'a Lua,
    meter: &'a Rc<Meter>,
    table: Table,
}

impl Library<'_> {
    fn add<R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(&Call<'_>) -> Result<R, LibraryError> + 'static,
    ) -> mlua::Result<()> {
        let meter = Rc::clone(self.meter);
        let function = self.lua.create_function(move |lua, arguments: MultiValue| {
            let results = match function(&Call { lua, meter: &meter, arguments }) {
                Ok(results) => (true, results).into_lua_multi(lua)?,
                Err(LibraryError::Error(text)) => {
                    (false, lua.create_string(text)?).into_lua_multi(lua)?
                }
                Err(LibraryError::Abort(abort)) => return Err((*abort).into()),
            };
            meter.adjust_hook(lua)?;
            Ok(results)
        })?;
        self.table.set(name, function)
    }
}
