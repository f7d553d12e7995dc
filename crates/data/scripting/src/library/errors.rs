//! Pure. Rewrites Lua errors so that their text and position match Redis.
//!
//! Redis' libraries are C functions, so their errors name the script line that called them. Ours
//! are wrapped by the prelude, whose stack frames must be hidden.

use mlua::{Function, Lua, Table, Value};

use crate::failure::Abort;
use crate::source::{CHUNK_NAME, FUNCTION_CHUNK_NAME};

/// The chunk name of the prelude.
pub(super) const PRELUDE: &str = "@prelude";
/// The stack level of the function that raised the error. Above it are the prelude's message
/// handler and [`record`].
const RAISER_LEVEL: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Frame {
    C,
    Prelude,
    Script,
    /// A frame that a tail call removed from the stack.
    TailCall,
}

/// Records an error before the stack unwinds: its `value`, and the `location` in the script that
/// caused it. `names` maps each library function to its name.
pub(super) fn record(
    lua: &Lua,
    (value, names, tail_call_line, is_function): (Value, Table, Option<usize>, bool),
) -> mlua::Result<Table> {
    let chunk_name = if is_function { FUNCTION_CHUNK_NAME } else { CHUNK_NAME };
    let stack = Stack { lua, chunk_name, tail_call_line };
    let record = lua.create_table()?;
    record.raw_set("location", stack.script_location())?;
    record.raw_set("value", &value)?;
    let Value::String(text) = value else { return Ok(record) };
    let text = text.as_bytes();
    let from_prelude = strip_prelude_position(&text);
    // The prelude's frames also use stack space, so Redis might not have overflowed here.
    if matches!(from_prelude.unwrap_or(&text), b"stack overflow" | b"C stack overflow") {
        return Err(Abort::Stack.into());
    }
    if let Some(message) = from_prelude {
        record.raw_set("value", lua.create_string(stack.reword(message, &names)?)?)?;
    }
    Ok(record)
}

/// Returns the message after a prefix such as `prelude:12: `.
fn strip_prelude_position(text: &[u8]) -> Option<&[u8]> {
    let rest = text.strip_prefix(b"prelude:")?;
    rest.get(rest.iter().position(|byte| !byte.is_ascii_digit())?..)?.strip_prefix(b": ")
}

/// Extracts the argument number and the `(reason)` from `bad argument #1 to 'name' (reason)`.
fn parse_bad_argument(message: &[u8]) -> Option<(usize, &[u8])> {
    let rest = message.strip_prefix(b"bad argument #")?;
    let (digits, rest) = rest.split_at(memchr::memchr(b' ', rest)?);
    let reason = rest.split_at(memchr::memchr(b'(', rest)?).1;
    Some((str::from_utf8(digits).ok()?.parse().ok()?, reason))
}

struct Stack<'a> {
    lua: &'a Lua,
    chunk_name: &'static str,
    tail_call_line: Option<usize>,
}

impl Stack<'_> {
    fn frame(&self, level: usize) -> Option<Frame> {
        self.lua.inspect_stack(level, |debug| match debug.source() {
            source if source.what == "C" => Frame::C,
            source if source.what == "tail" => Frame::TailCall,
            source if source.source.as_deref() == Some(PRELUDE) => Frame::Prelude,
            _ => Frame::Script,
        })
    }

    /// Returns a script frame's chunk name, the short name used in messages, and the line.
    fn position(&self, level: usize) -> Option<(String, String, String)> {
        let line_text = |line: Option<usize>| line.map_or("?".into(), |line| line.to_string());
        match self.frame(level)? {
            Frame::C | Frame::Prelude => None,
            Frame::TailCall => {
                let short = self.chunk_name.trim_start_matches('@');
                Some((self.chunk_name.into(), short.into(), line_text(self.tail_call_line)))
            }
            Frame::Script => self.lua.inspect_stack(level, |debug| {
                let source = debug.source();
                let [name, short] =
                    [source.source, source.short_src].map(Option::unwrap_or_default);
                (name.into_owned(), short.into_owned(), line_text(debug.current_line()))
            }),
        }
    }

    /// The innermost position in the script, as `@user_script:1`.
    fn script_location(&self) -> String {
        let mut levels = (RAISER_LEVEL..).take_while(|level| self.frame(*level).is_some());
        match levels.find_map(|level| self.position(level)) {
            Some((name, _, line)) => format!("{name}:{line}"),
            None => format!("{}:?", self.chunk_name),
        }
    }

    /// Rewrites a prelude error as if it came from a C function that the script called.
    fn reword(&self, message: &[u8], names: &Table) -> mlua::Result<Vec<u8>> {
        let levels =
            (RAISER_LEVEL + 1..).take_while(|level| self.frame(*level) == Some(Frame::Prelude));
        // Lua adds no position to errors that its core raises inside a C function.
        let is_from_core =
            self.frame(RAISER_LEVEL) != Some(Frame::C) || message.starts_with(b"table index is ");
        let Some(outermost) = levels.last().filter(|_| !is_from_core) else {
            return Ok(message.to_vec());
        };
        let prefix = self.position(outermost + 1).map(|(_, name, line)| format!("{name}:{line}: "));
        let prefix = prefix.unwrap_or_default();
        let Some((position, reason)) = parse_bad_argument(message) else {
            return Ok([prefix.as_bytes(), message].concat());
        };
        let start = match (self.callee(outermost, names)?, position) {
            ((name, true), 1) => format!("{prefix}calling '{name}' on bad self "),
            ((name, is_method), _) => {
                let position = position.saturating_sub(is_method.into());
                format!("{prefix}bad argument #{position} to '{name}' ")
            }
        };
        Ok([start.as_bytes(), reason].concat())
    }

    /// Returns the name used to call the function at `level`, and whether it was a method call.
    fn callee(&self, level: usize, names: &Table) -> mlua::Result<(String, bool)> {
        let callee = self.lua.inspect_stack(level, |debug| -> (Function, _, _) {
            let called = debug.names();
            (debug.function(), called.name.map(String::from), called.name_what == Some("method"))
        });
        let (name, is_method) = match callee {
            Some((function, ..)) if self.frame(level + 1) == Some(Frame::TailCall) => {
                (names.raw_get(function)?, false)
            }
            Some((_, name, is_method)) => (name, is_method),
            None => (None, false),
        };
        Ok((name.unwrap_or_else(|| "?".to_owned()), is_method))
    }
}
