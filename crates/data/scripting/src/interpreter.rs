//! Shell. The Lua interpreter and its cache of compiled scripts.

mod functions;
mod long_scripts;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use mlua::state::{GcIncParams, GcMode};
use mlua::{Function, Lua, LuaOptions, StdLib, Table, Value};
use planted::Bug;
use resp::redis::{Reply, script_sha};

use crate::Host;
use crate::convert::{ReplyBuilder, new_array};
use crate::failure::Abort;
use crate::library::{self, Sandbox};
use crate::limits::{MAX_MEMORY_BYTES, MAX_REFERENCES};
use crate::meter::{DEFAULT_TIME_LIMIT, Meter};
use crate::progress::Progress;
use crate::source::{compile, is_long, tail_call_line};
use functions::{LOAD_TIME_LIMIT, LoadedLibraries, MEMORY_PER_SOURCE_BYTE};

pub use functions::{FunctionCall, load_libraries};

/// Maximum total source size of the cached scripts. The oldest are evicted first.
const MAX_CACHED_BYTES: usize = 4 << 20;
/// Maximum number of cached scripts. Each uses one of the [`MAX_REFERENCES`].
const MAX_CACHED_SCRIPTS: usize = 1_000;
/// Maximum live memory between scripts, besides libraries and the longest script. More recreates
/// the interpreter.
const MAX_IDLE_BYTES: usize = MAX_MEMORY_BYTES / 8;
/// Less garbage than this does not trigger a collection between scripts.
const MIN_RELEASED_BYTES: usize = 1 << 20;

/// Checks that a script compiles, without running it.
///
/// # Errors
/// Returns the text of the error reply if the script is invalid or too long.
pub fn check(text: &[u8]) -> Result<(), String> {
    let outcome = if is_long(text) {
        let interpreter = Interpreter::new()?;
        interpreter.meter.reset(LOAD_TIME_LIMIT);
        interpreter.compile_long(text).map(|outcome| outcome.map(drop))
    } else {
        let lua = Lua::new_with(StdLib::NONE, LuaOptions::new()).map_err(Abort::from);
        lua.and_then(|lua| compile(&lua, text).map(|outcome| outcome.map(drop)))
    };
    outcome.map_err(Abort::into_refusal)?
}

/// One invocation of a script.
#[derive(Clone, Debug)]
pub struct Script<'a> {
    /// The Lua source.
    pub text: &'a Bytes,
    /// The contents of the `KEYS` table.
    pub keys: Vec<&'a [u8]>,
    /// The contents of the `ARGV` table.
    pub arguments: Vec<&'a [u8]>,
}

#[derive(Clone, Debug)]
struct Compiled {
    function: Function,
    tail_call_line: Option<usize>,
}

/// Where the running code comes from.
#[derive(Clone, Copy)]
enum Origin<'a> {
    /// The script with this text.
    Script(&'a [u8]),
    /// The function with this name.
    Function(&'a str),
}

/// A sandboxed interpreter that runs one script at a time.
#[derive(Debug)]
pub struct Interpreter {
    // Declared before `lua`, because dropping the sandbox needs the interpreter.
    sandbox: Sandbox,
    lua: Lua,
    pub(crate) meter: Rc<Meter>,
    compiled: HashMap<Bytes, Compiled>,
    /// The keys of `compiled`, oldest first.
    cache_order: VecDeque<Bytes>,
    n_cached_bytes: usize,
    libraries: LoadedLibraries,
    /// The memory in use after the last collection between scripts.
    n_idle_bytes: usize,
    time_limit: Duration,
}

impl Interpreter {
    /// Creates an interpreter whose `math.random` starts from a random seed.
    ///
    /// # Errors
    /// Returns the text of the error reply if the interpreter cannot allocate its initial memory.
    pub fn new() -> Result<Self, String> {
        Self::with_progress(Arc::default())
    }

    /// Like [`Self::new`], for scripts that report to `progress`, which the caller resets.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn with_progress(progress: Arc<Progress>) -> Result<Self, String> {
        Self::start(progress).map_err(|error| format!("ERR scripts cannot run: {error}"))
    }

    fn start(progress: Arc<Progress>) -> mlua::Result<Self> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        // Use full collections, because incremental ones cannot keep up with long strings.
        lua.gc_set_mode(GcMode::Incremental(GcIncParams::default().step_multiplier(0)));
        let meter = Rc::new(Meter::new(progress));
        let sandbox = library::install(&lua, &meter)?;
        // Grow mlua's reference stack now. Growing it at the memory limit would abort the process.
        let references = (0..MAX_REFERENCES).map(|_| lua.create_string(""));
        drop(references.collect::<mlua::Result<Vec<_>>>()?);
        let (compiled, cache_order) = Default::default();
        Ok(Self {
            sandbox,
            libraries: LoadedLibraries::new(&lua)?,
            lua,
            meter,
            compiled,
            cache_order,
            n_cached_bytes: 0,
            n_idle_bytes: 0,
            time_limit: DEFAULT_TIME_LIMIT,
        })
    }

    /// Sets the CPU time after which each later script is aborted.
    pub const fn set_time_limit(&mut self, time_limit: Duration) {
        self.time_limit = time_limit;
    }

    /// Limits the memory of each later script to `n_bytes`, or [`MAX_MEMORY_BYTES`] if less.
    pub fn set_memory_limit(&mut self, n_bytes: usize) {
        // To Lua's allocator, zero means no limit.
        self.meter.set_max_memory_bytes(n_bytes.clamp(1, MAX_MEMORY_BYTES));
    }

    /// Restarts `math.random`, so that a script draws the same numbers when it runs again.
    pub fn seed(&mut self, seed: u64) {
        self.sandbox.random.set(seed);
    }

    /// Runs a script, sending its commands to `host`. The reply is limited to `max_reply_bytes`.
    /// Compiling the script counts toward its time limit.
    ///
    /// A [`Reply::Error`] is an error that Redis would also return. As in Redis, the writes made
    /// before it still apply.
    ///
    /// # Errors
    /// Returns the text of the error reply if a limit, an unsupported feature or the host aborted
    /// the script. The caller must then discard all of its writes.
    pub fn run(
        &mut self,
        script: &Script<'_>,
        max_reply_bytes: usize,
        host: &mut dyn Host,
    ) -> Result<Reply, String> {
        let origin = Origin::Script(script.text);
        let words = [&script.keys[..], &script.arguments];
        self.start_timer(host);
        let outcome = self.compile(script.text).and_then(|compiled| match compiled {
            Ok(compiled) => self.call(compiled, origin, words, max_reply_bytes, host),
            Err(error) => Ok(Reply::Error(error.into())),
        });
        self.finish(outcome)
    }

    fn start_timer(&self, host: &dyn Host) {
        self.meter.reset(self.time_limit);
        if let Some(limit) = host.time_limit() {
            self.meter.set_time_limit(limit);
        }
    }

    /// Prepares the interpreter for the next script, and words the reason for an abort.
    fn finish(&mut self, outcome: Result<Reply, Abort>) -> Result<Reply, String> {
        // Lua can raise these errors anywhere. They may skip Rust frames, which leaks the
        // references to Lua values that those frames held.
        let may_have_leaked =
            matches!(outcome, Err(Abort::Memory | Abort::Stack | Abort::Interpreter(_)));
        let memory_limit = self.meter.max_memory_bytes();
        if may_have_leaked || !self.release_memory() {
            let progress = Arc::clone(self.meter.progress());
            *self = Self { time_limit: self.time_limit, ..Self::with_progress(progress)? };
            self.set_memory_limit(memory_limit);
        }
        match outcome {
            Err(Abort::Memory) if planted::is(Bug::ScriptOutOfMemoryCommits) => {
                Ok(Reply::Error("ERR not enough memory".into()))
            }
            Err(Abort::Memory) if memory_limit < MAX_MEMORY_BYTES => {
                Err(Abort::ShardMemory(memory_limit).into_text())
            }
            outcome => outcome.map_err(Abort::into_text),
        }
    }

    fn compile(&mut self, text: &Bytes) -> Result<Result<Compiled, String>, Abort> {
        if let Some(compiled) = self.compiled.get(text) {
            return Ok(Ok(compiled.clone()));
        }
        let outcome =
            if is_long(text) { self.compile_long(text) } else { compile(&self.lua, text) };
        let compiled = match outcome? {
            Ok(function) => Compiled { function, tail_call_line: tail_call_line(text) },
            Err(error) => return Ok(Err(error)),
        };
        // Copy the text so that the cache does not keep the client's whole read buffer alive.
        let text = Bytes::copy_from_slice(text);
        self.n_cached_bytes += text.len();
        while (self.n_cached_bytes > MAX_CACHED_BYTES
            || self.cache_order.len() >= MAX_CACHED_SCRIPTS)
            && let Some(oldest) = self.cache_order.pop_front()
        {
            self.n_cached_bytes -= oldest.len();
            self.compiled.remove(&oldest);
        }
        self.cache_order.push_back(text.clone());
        self.compiled.insert(text, compiled.clone());
        Ok(Ok(compiled))
    }

    /// The memory limit is set only while Lua code runs. With a limit, mlua creates each value in a
    /// protected call, which would dominate the running time of a small script.
    fn call(
        &self,
        Compiled { function, tail_call_line }: Compiled,
        origin: Origin<'_>,
        [keys, arguments]: [&[&[u8]]; 2],
        max_reply_bytes: usize,
        host: &mut dyn Host,
    ) -> Result<Reply, Abort> {
        let Self { lua, meter, sandbox, .. } = self;
        let keys = self.load(keys)?;
        let arguments = self.load(arguments)?;
        let is_function = matches!(origin, Origin::Function(_));
        library::reset_settings(lua);
        let (value, error, is_resp3): (Value, Option<Table>, bool) = lua.scope(|scope| {
            let call_host = scope.create_function_mut(|lua, request| {
                library::call_host(lua, meter, host, request)
            })?;
            meter.adjust_hook(lua)?;
            lua.set_memory_limit(meter.max_memory_bytes())?;
            let outcome = sandbox.run.call((
                function,
                tail_call_line,
                call_host,
                keys,
                arguments,
                is_function,
            ));
            lua.set_memory_limit(0)?;
            outcome
        })?;
        let mut builder = ReplyBuilder::new(meter, max_reply_bytes, is_resp3);
        match (error, origin) {
            (Some(error), Origin::Script(text)) => {
                builder.uncaught_error(&error, &script_sha(text))
            }
            (Some(error), Origin::Function(name)) => builder.uncaught_error(&error, name),
            (None, _) => builder.reply(&value, 0),
        }
    }

    /// Builds the `KEYS` or `ARGV` table.
    fn load(&self, words: &[&[u8]]) -> Result<Table, Abort> {
        let table = new_array(&self.lua, words.len())?;
        for (index, word) in (1..).zip(words) {
            if self.lua.used_memory() + word.len() > self.meter.max_memory_bytes() {
                return Err(Abort::Memory);
            }
            self.meter.charge(word.len())?;
            table.raw_seti(index, self.lua.create_string(word)?)?;
        }
        Ok(table)
    }

    /// Collects garbage if a script left a lot, because it would count against the next script's
    /// memory limit and slow that script down. Returns false if too much memory is still in use.
    fn release_memory(&mut self) -> bool {
        let mut n_bytes = self.lua.used_memory();
        if n_bytes <= 2 * self.n_idle_bytes + MIN_RELEASED_BYTES {
            return true;
        }
        // Repeat, because each collection only halves Lua's internal buffers.
        while self.lua.gc_collect().is_ok() && self.lua.used_memory() < n_bytes / 4 * 3 {
            n_bytes = self.lua.used_memory();
        }
        self.n_idle_bytes = self.lua.used_memory();
        // A long script would otherwise be compiled again for each call.
        let longest = self.cache_order.iter().map(Bytes::len).max().unwrap_or(0);
        let code_bytes = longest * MEMORY_PER_SOURCE_BYTE + self.libraries.max_idle_bytes();
        self.n_idle_bytes <= MAX_IDLE_BYTES + code_bytes
    }
}
