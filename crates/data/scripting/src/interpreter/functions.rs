//! Shell. Loads libraries of functions, keeps them loaded, and calls their functions.

use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use mlua::{Lua, Table, Value};
use resp::redis::{Function, Library, MAX_CATALOG_BYTES, MAX_LIBRARY_BYTES, Refusal, Reply};

use super::{Compiled, Interpreter, Origin};
use crate::Host;
use crate::convert::ReplyBuilder;
use crate::failure::Abort;
use crate::source::{split_library, tail_call_line};

/// The CPU time for compiling and running the libraries of one command.
pub(super) const LOAD_TIME_LIMIT: Duration = Duration::from_secs(2);
/// A loaded library is expected to take this many times the size of its source.
pub(super) const MEMORY_PER_SOURCE_BYTE: usize = 5;
/// Maximum size of the error with which a library fails to load.
pub(super) const MAX_ERROR_BYTES: usize = 64 << 10;

/// One invocation of a function.
#[derive(Clone, Debug)]
pub struct FunctionCall<'a> {
    /// The function's library.
    pub library: &'a Library,
    /// The function.
    pub function: &'a Function,
    /// The contents of its first parameter.
    pub keys: Vec<&'a [u8]>,
    /// The contents of its second parameter.
    pub arguments: Vec<&'a [u8]>,
}

/// The libraries that an interpreter has loaded, with one version of each.
#[derive(Debug)]
pub(super) struct LoadedLibraries {
    /// The result of the prelude's loader for each name. One table holds them all, because the
    /// number of references from Rust is limited.
    functions: Table,
    versions: HashMap<String, Version>,
    n_source_bytes: usize,
}

#[derive(Debug)]
struct Version {
    id: u64,
    n_source_bytes: usize,
    tail_call_line: Option<usize>,
}

impl LoadedLibraries {
    pub(super) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(Self { functions: lua.create_table()?, versions: HashMap::default(), n_source_bytes: 0 })
    }

    /// The memory that the libraries may keep between calls, in bytes.
    pub(super) const fn max_idle_bytes(&self) -> usize {
        self.n_source_bytes * MEMORY_PER_SOURCE_BYTE
    }

    fn has(&self, library: &Library) -> bool {
        self.versions.get(&library.name).is_some_and(|version| version.id == library.id)
    }

    fn insert(&mut self, library: &Library, functions: Table) -> mlua::Result<()> {
        let n_source_bytes = library.source.len();
        self.n_source_bytes -=
            self.versions.remove(&library.name).map_or(0, |it| it.n_source_bytes);
        if self.n_source_bytes + n_source_bytes > MAX_CATALOG_BYTES {
            // Some of them must have been deleted.
            self.versions.clear();
            self.n_source_bytes = 0;
            self.functions.clear()?;
        }
        self.functions.raw_set(library.name.as_str(), functions)?;
        let tail_call_line = tail_call_line(&library.source);
        let version = Version { id: library.id, n_source_bytes, tail_call_line };
        self.versions.insert(library.name.clone(), version);
        self.n_source_bytes += n_source_bytes;
        Ok(())
    }

    fn callback(&self, call: &FunctionCall<'_>) -> mlua::Result<Compiled> {
        let name = call.library.name.as_str();
        let functions: Table = self.functions.raw_get(name)?;
        let function = functions.raw_get(call.function.name.to_ascii_lowercase())?;
        let tail_call_line = self.versions.get(name).and_then(|it| it.tail_call_line);
        Ok(Compiled { function, tail_call_line })
    }
}

/// Runs the sources of libraries in an interpreter of their own, to learn what they register.
/// `new_id` supplies each [`Library::id`].
///
/// # Errors
/// Returns the text of the error reply if a library is invalid or exceeds a limit.
pub fn load_libraries(
    sources: Vec<Bytes>,
    mut new_id: impl FnMut() -> u64,
) -> Result<Vec<Library>, String> {
    let interpreter = Interpreter::new()?;
    interpreter.meter.reset(LOAD_TIME_LIMIT);
    let mut n_bytes_left = MAX_CATALOG_BYTES;
    let load = |source: Bytes| {
        if source.len() > MAX_LIBRARY_BYTES {
            let reason = format!("ERR a library is limited to {MAX_LIBRARY_BYTES} bytes; split it");
            return Err(Refusal(reason).to_string());
        }
        let (name, code) = split_library(&source)?;
        let registered = interpreter.register(code).map_err(Abort::into_refusal)??;
        let functions = describe(&registered, &mut n_bytes_left).map_err(Abort::into_refusal)?;
        if functions.is_empty() {
            return Err("ERR No functions registered".to_owned());
        }
        Ok(Library::new(new_id(), name, source, functions))
    };
    sources.into_iter().map(load).collect()
}

/// Copies the list of functions out of the interpreter, where they could share one long string.
fn describe(registered: &Table, n_bytes_left: &mut usize) -> Result<Vec<Function>, Abort> {
    let functions = registered.sequence_values::<Table>().map(|entry| {
        let entry = entry?;
        let name: String = entry.raw_get("name")?;
        let description: Option<mlua::LuaString> = entry.raw_get("description")?;
        let description = description.map(|text| Bytes::copy_from_slice(&text.as_bytes()));
        let n_bytes = name.len() + description.as_ref().map_or(0, Bytes::len);
        *n_bytes_left = n_bytes_left.checked_sub(n_bytes).ok_or(Abort::RegistrationSize)?;
        Ok(Function { name, description, flags: entry.raw_get("flags")? })
    });
    functions.collect()
}

impl Interpreter {
    /// Like [`Self::run`], for a function. Its library is loaded unless this version already is.
    ///
    /// # Errors
    /// As for [`Self::run`].
    pub fn call_function(
        &mut self,
        call: &FunctionCall<'_>,
        max_reply_bytes: usize,
        host: &mut dyn Host,
    ) -> Result<Reply, String> {
        let outcome = self.load_once(call.library).and_then(|()| {
            let callback = self.libraries.callback(call)?;
            self.start_timer(host);
            let origin = Origin::Function(&call.function.name);
            self.call(callback, origin, [&call.keys, &call.arguments], max_reply_bytes, host)
        });
        self.finish(outcome)
    }

    /// Loading has a time limit of its own. Under a short one, every call would start it over.
    fn load_once(&mut self, library: &Library) -> Result<(), Abort> {
        if !self.libraries.has(library) {
            self.meter.reset(LOAD_TIME_LIMIT);
            let (_, code) = split_library(&library.source).map_err(Abort::Host)?;
            let functions = self.register(code)?.map_err(Abort::Host)?;
            self.libraries.insert(library, functions)?;
        }
        Ok(())
    }

    /// Runs the code of a library. The inner error is the reply with which Redis would reject it.
    fn register(&self, code: &[u8]) -> Result<Result<Table, String>, Abort> {
        let Self { lua, meter, sandbox, .. } = self;
        let code = lua.create_string(code)?;
        meter.adjust_hook(lua)?;
        lua.set_memory_limit(meter.max_memory_bytes())?;
        let outcome = sandbox.load_library.call::<(Option<Table>, Value)>(code);
        lua.set_memory_limit(0)?;
        let mut builder = ReplyBuilder::new(meter, MAX_ERROR_BYTES, false);
        let message = match outcome.map_err(Abort::from) {
            Ok((Some(functions), _)) => return Ok(Ok(functions)),
            Ok((None, Value::Table(error))) => builder.error_message(&error)?,
            Ok((None, syntax_error)) => {
                let message = builder.display(&syntax_error)?;
                return Ok(Err(format!("ERR Error compiling function: {message}")));
            }
            Err(Abort::Time) => "ERR FUNCTION LOAD timeout".to_owned(),
            Err(abort) => return Err(abort),
        };
        Ok(Err(format!("ERR Error registering functions: {message}")))
    }
}
