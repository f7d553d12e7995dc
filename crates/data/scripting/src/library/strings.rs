//! Pure. Interruptible replacements for the `string` functions whose running time is unbounded.

use mlua::{MultiValue, Value};

use super::{Call, Library};
use crate::convert::c_string;
use crate::failure::{Abort, LibraryError};
use crate::limits::MAX_BUFFER_BYTES;
use crate::meter::Buffer;
use crate::pattern::{Capture, Matcher};

/// The start and end offsets of a match.
type Span = (usize, usize);

/// The prelude builds `gmatch`, and `gsub` with a function or a table, on top of `next_match`. That
/// way no Rust frame holds memory or references while the script runs.
pub(super) fn install(string: &Library<'_>, internal: &Library<'_>) -> mlua::Result<()> {
    string.add("rep", repeat)?;
    string.add("find", |call| search(call, true))?;
    string.add("match", |call| search(call, false))?;
    internal.add("gsub", substitute)?;
    internal.add("gsub_arguments", gsub_arguments)?;
    internal.add("gmatch_arguments", |call| Ok((call.string(1)?, call.string(2)?)))?;
    internal.add("next_match", next_match)
}

fn repeat(call: &Call<'_>) -> Result<Value, LibraryError> {
    let text = call.string(1)?;
    let n_times = usize::try_from(call.integer(2)? as i32).unwrap_or(0);
    if text.as_bytes().len() * n_times > MAX_BUFFER_BYTES {
        return Err(Abort::Memory.into());
    }
    Ok(call.new_string(&text.as_bytes().repeat(n_times))?)
}

/// Implements `string.match`, and `string.find`, which also returns the position of the match.
fn search(call: &Call<'_>, is_find: bool) -> Result<MultiValue, LibraryError> {
    let (text, pattern, from) = (call.string(1)?, call.string(2)?, call.integer_or(3, 1)?);
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let length = text.len() as i64;
    let from = (if from < 0 { length + from } else { from - 1 }).clamp(0, length) as usize;
    let positions = |(start, end): Span| [start + 1, end].map(|at| Value::Integer(at as i64));
    let nothing = || MultiValue::from_vec(vec![Value::Nil]);

    let is_plain = !matches!(call.value(4), Value::Nil | Value::Boolean(false));
    let is_special = |byte: &u8| b"^$*+?.([%-".contains(byte);
    if is_find && (is_plain || !c_string(&pattern).iter().any(is_special)) {
        let found = memchr::memmem::find(text.split_at(from).1, &pattern);
        let span = found.map(|start| (from + start, from + start + pattern.len()));
        return Ok(span.map_or_else(nothing, |span| positions(span).into_iter().collect()));
    }
    let mut matcher = Matcher::new(&text, &pattern, call.meter);
    let Some(span) = matcher.find(from)? else { return Ok(nothing()) };
    let mut values = MultiValue::new();
    if is_find {
        values.extend(positions(span));
    }
    if !is_find || !matcher.captures.is_empty() {
        push_captures(call, &mut values, &text, &matcher.captures, span)?;
    }
    Ok(values)
}

/// Takes a text, a pattern and a 0-based offset. Returns the start and end offsets of the next
/// match followed by its captures, or nothing if there is no match.
fn next_match(call: &Call<'_>) -> Result<MultiValue, LibraryError> {
    let (text, pattern) = (call.string(1)?, call.string(2)?);
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let (mut matcher, mut values) = (Matcher::new(&text, &pattern, call.meter), MultiValue::new());
    if let Some((start, end)) = matcher.find(call.integer(3)? as usize)? {
        values.extend([start, end].map(|at| Value::Integer(at as i64)));
        push_captures(call, &mut values, &text, &matcher.captures, (start, end))?;
    }
    Ok(values)
}

fn push_captures(
    call: &Call<'_>,
    values: &mut MultiValue,
    text: &[u8],
    captures: &[Capture],
    span: Span,
) -> Result<(), LibraryError> {
    for index in 0..captures.len().max(1) {
        values.push_back(match captured(text, captures, span, index)? {
            Captured::Text(text) => call.new_string(text)?,
            Captured::Position(position) => Value::Integer(position as i64),
        });
    }
    Ok(())
}

enum Captured<'a> {
    Text(&'a [u8]),
    Position(usize),
}

/// Returns a capture by its 0-based index. If the pattern has none, index 0 is the whole match.
fn captured<'a>(
    text: &'a [u8],
    captures: &[Capture],
    whole: Span,
    index: usize,
) -> Result<Captured<'a>, LibraryError> {
    let (start, end) = match captures.get(index) {
        Some(Capture::Text(start, end)) => (*start, *end),
        Some(Capture::Position(position)) => return Ok(Captured::Position(*position)),
        Some(Capture::Open(_)) => return Err(LibraryError::error("unfinished capture")),
        None if index == 0 => whole,
        None => return Err(LibraryError::error("invalid capture index")),
    };
    Ok(Captured::Text(text.get(start..end).unwrap_or_default()))
}

/// Returns the text, the pattern and the maximum number of replacements for `string.gsub`.
fn gsub_arguments(
    call: &Call<'_>,
) -> Result<(mlua::LuaString, mlua::LuaString, i32), LibraryError> {
    let (text, pattern) = (call.string(1)?, call.string(2)?);
    let max = call.integer_or(4, i32::MAX.into())? as i32;
    let is_anchored = pattern.as_bytes().starts_with(b"^");
    Ok((text, pattern, if is_anchored { max.min(1) } else { max }))
}

/// `string.gsub` with a string as the replacement.
fn substitute(call: &Call<'_>) -> Result<(mlua::LuaString, i32), LibraryError> {
    let (text, pattern, max) = gsub_arguments(call)?;
    let template = call.lua.coerce_string(call.value(3).clone())?;
    let template =
        template.ok_or_else(|| LibraryError::bad_argument(3, "string/function/table expected"))?;
    let (text, pattern, template) = (text.as_bytes(), pattern.as_bytes(), template.as_bytes());
    let (mut matcher, mut n_matches) = (Matcher::new(&text, &pattern, call.meter), 0);
    let result = call.build_string(|out| {
        let (mut from, mut copied) = (0, 0);
        while n_matches < max
            && let Some((start, end)) = matcher.find(from)?
        {
            out.push(text.get(copied..start).unwrap_or_default())?;
            expand(out, &template, &text, &matcher.captures, (start, end))?;
            (from, copied) = (end.max(start + 1), end);
            n_matches += 1;
        }
        Ok(out.push(text.split_at(copied).1)?)
    })?;
    Ok((result, n_matches))
}

/// Writes `template`, replacing references such as `%1` with the captures.
fn expand(
    out: &mut Buffer<'_>,
    mut template: &[u8],
    text: &[u8],
    captures: &[Capture],
    (start, end): Span,
) -> Result<(), LibraryError> {
    while let Some(percent) = memchr::memchr(b'%', template) {
        let (before, escape) = template.split_at(percent);
        out.push(before)?;
        // After a trailing `%`, Lua reads the string's terminating NUL.
        match escape.get(1).copied().unwrap_or(0) {
            b'0' => out.push(text.get(start..end).unwrap_or_default())?,
            digit @ b'1'..=b'9' => {
                match captured(text, captures, (start, end), usize::from(digit - b'1'))? {
                    Captured::Text(text) => out.push(text)?,
                    Captured::Position(position) => out.push(position.to_string().as_bytes())?,
                }
            }
            other => out.push(&[other])?,
        }
        template = escape.get(2..).unwrap_or_default();
    }
    Ok(out.push(template)?)
}
