//! Shell. The interpreter, and the scripts that it has compiled.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use mlua::{Function, Lua, LuaOptions, StdLib, Table, Value};
use planted::Bug;
use resp::redis::Reply;

use crate::Host;
use crate::bounds::Bounds;
use crate::convert::ReplyBuilder;
use crate::failure::Abort;
use crate::library::{self, Sandbox};
use crate::limits::{MAX_MEMORY_BYTES, MAX_REFERENCES};
use crate::source::{compile, tail_call_line};

/// The text of all scripts that are kept; the oldest ones go.
const MAX_KEPT_BYTES: usize = 4 << 20;
/// The most scripts that are kept. Each takes one of the [`MAX_REFERENCES`].
const MAX_KEPT_SCRIPTS: usize = 1_000;
/// The most live memory between scripts. Beyond it, the interpreter starts afresh.
const MAX_IDLE_BYTES: usize = MAX_MEMORY_BYTES / 8;
/// Less garbage than this is left to Lua's collector.
const MIN_RELEASED_BYTES: usize = 1 << 20;

/// One run of a script.
#[derive(Clone, Debug)]
pub struct Script<'a> {
    /// In Lua.
    pub text: &'a Bytes,
    /// `KEYS`.
    pub keys: Vec<&'a [u8]>,
    /// `ARGV`.
    pub arguments: Vec<&'a [u8]>,
}

#[derive(Clone, Debug)]
struct Compiled {
    function: Function,
    tail_call_line: Option<usize>,
}

/// Runs scripts, one after the other.
#[derive(Debug)]
pub struct Scripts {
    // Dropped before the interpreter, which it needs for that.
    sandbox: Sandbox,
    lua: Lua,
    pub(crate) bounds: Arc<Bounds>,
    compiled: HashMap<Bytes, Compiled>,
    /// Their texts, the oldest first.
    kept: VecDeque<Bytes>,
    n_kept_bytes: usize,
    /// The memory in use after the last collection between scripts.
    n_idle_bytes: usize,
}

impl Scripts {
    /// An interpreter whose `math.random` starts from a random seed.
    ///
    /// # Errors
    /// The interpreter has no memory to begin with.
    pub fn new() -> Result<Self, String> {
        Self::start().map_err(|error| format!("ERR scripts cannot run: {error}"))
    }

    fn start() -> mlua::Result<Self> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        // Whole collections, because incremental ones fall behind a script with long strings.
        lua.gc_set_step_multiplier(0);
        let bounds = Arc::new(Bounds::new());
        let sandbox = library::install(&lua, &bounds)?;
        // If mlua had to grow its stack of references at the memory limit, the process would end.
        let references = (0..MAX_REFERENCES).map(|_| lua.create_string(""));
        drop(references.collect::<mlua::Result<Vec<_>>>()?);
        let (compiled, kept) = Default::default();
        Ok(Self { sandbox, lua, bounds, compiled, kept, n_kept_bytes: 0, n_idle_bytes: 0 })
    }

    /// Runs a script with the answers of a host. The reply has at most so many bytes.
    ///
    /// A [`Reply::Error`] is one that Redis gives too; the writes before it stay, as in Redis.
    ///
    /// # Errors
    /// The script was aborted by a limit, an unsupported feature or the host, and none of its
    /// writes may be applied. The text of the error reply.
    pub fn run(
        &mut self,
        script: &Script<'_>,
        max_reply_bytes: usize,
        host: &mut dyn Host,
    ) -> Result<Reply, String> {
        self.bounds.reset();
        let outcome = self.compile(script.text).and_then(|compiled| match compiled {
            Ok(compiled) => self.call(compiled, script, max_reply_bytes, host),
            Err(error) => Ok(Reply::Error(error.into())),
        });
        // Lua raises these from anywhere, also past Rust frames whose references then leak.
        let may_have_leaked =
            matches!(outcome, Err(Abort::Memory | Abort::Stack | Abort::Interpreter(_)));
        if may_have_leaked || !self.release_memory() {
            *self = Self::new()?;
        }
        match outcome {
            Err(Abort::Memory) if planted::is(Bug::ScriptOutOfMemoryCommits) => {
                Ok(Reply::Error("ERR not enough memory".into()))
            }
            outcome => outcome.map_err(Abort::into_text),
        }
    }

    fn compile(&mut self, text: &Bytes) -> Result<Result<Compiled, String>, Abort> {
        if let Some(compiled) = self.compiled.get(text) {
            return Ok(Ok(compiled.clone()));
        }
        let compiled = match compile(&self.lua, text)? {
            Ok(function) => Compiled { function, tail_call_line: tail_call_line(text) },
            Err(error) => return Ok(Err(error)),
        };
        // Else it would keep the whole of a client's read buffer.
        let text = Bytes::copy_from_slice(text);
        self.n_kept_bytes += text.len();
        while (self.n_kept_bytes > MAX_KEPT_BYTES || self.kept.len() >= MAX_KEPT_SCRIPTS)
            && let Some(oldest) = self.kept.pop_front()
        {
            self.n_kept_bytes -= oldest.len();
            self.compiled.remove(&oldest);
        }
        self.kept.push_back(text.clone());
        self.compiled.insert(text, compiled.clone());
        Ok(Ok(compiled))
    }

    /// The allocator has its limit only while Lua code runs: with a limit, mlua makes each value in
    /// a protected call, which would take longer than the rest of a small script.
    fn call(
        &self,
        Compiled { function, tail_call_line }: Compiled,
        script: &Script<'_>,
        max_reply_bytes: usize,
        host: &mut dyn Host,
    ) -> Result<Reply, Abort> {
        let Self { lua, bounds, sandbox, .. } = self;
        let (keys, arguments) = (self.load(&script.keys)?, self.load(&script.arguments)?);
        library::reset_settings(lua);
        let (value, error, is_resp3): (Value, Option<Table>, bool) = lua.scope(|scope| {
            let call_host = scope.create_function_mut(|lua, request| {
                library::call_host(lua, bounds, host, request)
            })?;
            bounds.adjust_hook(lua)?;
            lua.set_memory_limit(MAX_MEMORY_BYTES)?;
            let outcome = sandbox.run.call((function, tail_call_line, call_host, keys, arguments));
            lua.set_memory_limit(0)?;
            outcome
        })?;
        let mut builder = ReplyBuilder::new(bounds, max_reply_bytes, is_resp3);
        match error {
            Some(error) => builder.uncaught_error(&error, script.text),
            None => builder.reply(&value, 0),
        }
    }

    /// `KEYS` or `ARGV`.
    fn load(&self, words: &[&[u8]]) -> Result<Table, Abort> {
        // The capacity that Redis' table has grown to. `#` depends on it once there are holes.
        let capacity = if words.is_empty() { 0 } else { words.len().next_power_of_two() };
        let table = self.lua.create_table_with_capacity(capacity, 0)?;
        for (index, word) in (1..).zip(words) {
            if self.lua.used_memory() + word.len() > MAX_MEMORY_BYTES {
                return Err(Abort::Memory);
            }
            self.bounds.charge(word.len())?;
            table.raw_seti(index, self.lua.create_string(word)?)?;
        }
        Ok(table)
    }

    /// Collects what a large script has left, which would count against the next one and slow it
    /// down. False if too much memory is still in use.
    fn release_memory(&mut self) -> bool {
        let mut n_bytes = self.lua.used_memory();
        if n_bytes <= 2 * self.n_idle_bytes + MIN_RELEASED_BYTES {
            return true;
        }
        // Each collection only halves Lua's own buffers.
        while self.lua.gc_collect().is_ok() && self.lua.used_memory() < n_bytes / 4 * 3 {
            n_bytes = self.lua.used_memory();
        }
        self.n_idle_bytes = self.lua.used_memory();
        self.n_idle_bytes <= MAX_IDLE_BYTES
    }
}
