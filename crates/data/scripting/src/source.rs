//! Pure. Parses the shebang line of a script or a library, and compiles a script.

use mlua::chunk::ChunkMode;
use mlua::{Function, Lua};
use resp::redis::{MAX_SCRIPT_BYTES, SCRIPT_FLAGS};

use crate::failure::Abort;
use crate::limits::MAX_TEXT_BYTES;

/// The name of a script in Lua's error messages.
pub(crate) const CHUNK_NAME: &str = "@user_script";
/// The name of a library of functions in Lua's error messages.
pub(crate) const FUNCTION_CHUNK_NAME: &str = "@user_function";
/// Redis uses this message for the names of functions too.
pub(crate) const INVALID_NAME: &str = "Library names can only contain letters, numbers, or \
    underscores(_) and must be at least one character long";

const READ_ONLY: &str = SCRIPT_FLAGS[0];

/// Whether a script is compiled in pieces, which may take seconds.
pub const fn is_long(text: &[u8]) -> bool {
    text.len() > MAX_TEXT_BYTES
}

/// Whether a script declares the `no-writes` flag in its shebang line.
pub fn is_read_only(text: &[u8]) -> bool {
    text.len() <= MAX_SCRIPT_BYTES
        && split_shebang(text).is_ok_and(|(is_read_only, _)| is_read_only)
}

/// Compiles a short script. The inner error is the reply with which Redis would reject it.
pub(crate) fn compile(lua: &Lua, text: &[u8]) -> Result<Result<Function, String>, Abort> {
    let code = match split_shebang(text) {
        Ok((_, code)) => code,
        Err(error) => return Ok(Err(error)),
    };
    match lua.load(code).set_name(CHUNK_NAME).set_mode(ChunkMode::Text).into_function() {
        Ok(function) => Ok(Ok(function)),
        Err(mlua::Error::SyntaxError { message, .. }) => Ok(Err(syntax_error(&message))),
        Err(error) => Err(error.into()),
    }
}

/// The reply to a script that Lua rejects with `message`.
pub(crate) fn syntax_error(message: &str) -> String {
    format!("ERR Error compiling script (new function): {message}")
}

/// Returns whether a shebang such as `#!lua flags=no-writes` forbids writes, and the code after it.
/// The code keeps the shebang's newline, so that line numbers in errors stay correct.
pub(crate) fn split_shebang(text: &[u8]) -> Result<(bool, &[u8]), String> {
    if !text.starts_with(b"#!") {
        return Ok((false, text));
    }
    let end = memchr::memchr(b'\n', text).ok_or("ERR Invalid script shebang")?;
    let (line, code) = text.split_at(end);
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    let mut is_read_only = false;
    for word in words.filter(|word| *word != "flags=") {
        let flags = word.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| format!("ERR Unknown lua shebang option: {word}"))?;
        for flag in flags.split(',') {
            if !SCRIPT_FLAGS.contains(&flag) {
                return Err(format!("ERR Unexpected flag in script shebang: {flag}"));
            }
            is_read_only |= flag == READ_ONLY;
        }
    }
    Ok((is_read_only, code))
}

/// Returns the name in a library's shebang, `#!lua name=NAME`, and the code from the newline on. An
/// error is the reply with which Redis would reject the library.
pub(crate) fn split_library(text: &[u8]) -> Result<(String, &[u8]), String> {
    const INVALID: &str = "ERR Invalid library metadata";
    let text = text.strip_prefix(b"#!").ok_or("ERR Missing library metadata")?;
    let (line, code) = text.split_at(memchr::memchr(b'\n', text).ok_or(INVALID)?);
    let line = String::from_utf8_lossy(line);
    let (engine, options) = line.split_once([' ', '\t']).unwrap_or((&line, ""));
    let mut name = None;
    for word in options.split_ascii_whitespace() {
        let option = word.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"));
        let (_, value) =
            option.ok_or_else(|| format!("ERR Invalid metadata value given: {word}"))?;
        let value = match value.chars().next() {
            Some(quote @ ('"' | '\'')) => value[1..].strip_suffix(quote).ok_or(INVALID)?,
            _ => value,
        };
        if name.replace(value).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Err(format!("ERR {INVALID_NAME}"));
    }
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("ERR Engine '{engine}' not found"));
    }
    Ok((name.to_owned(), code))
}

/// If exactly one line may contain a tail call, as in `return f(x)`, returns its line number.
///
/// Lua discards the position of a tail call to a Lua function. Our libraries are Lua functions,
/// unlike Redis', so an error in one of them takes its line number from here.
pub(crate) fn tail_call_line(text: &[u8]) -> Option<usize> {
    let may_hold_one = |line: &[u8]| {
        let start = memchr::memmem::find(line, b"return");
        start.is_some_and(|start| line.iter().skip(start).any(|byte| *byte == b'('))
    };
    let lines = (1..).zip(text.split(|byte| *byte == b'\n'));
    let mut numbers = lines.filter(|(_, line)| may_hold_one(line)).map(|(number, _)| number);
    numbers.next().filter(|_| numbers.next().is_none())
}
