//! Pure. JSON.GET, JSON.MGET and JSON.RESP, which reply with the values at a path.

use std::collections::BTreeSet;

use bytes::Bytes;
use json::{Document, Format, Path, Type, Value};
use resp::is_keyword;
use store::Kind;

use super::call::{Call, no_match, number_reply};
use crate::{CommandError, CommandResult, Reply};

/// Maximum nesting of a value in the reply of JSON.RESP. A router accepts 32 levels, which include
/// those that the path and a transaction add.
const MAX_RESP_DEPTH: usize = 24;

pub(super) fn get(call: &mut Call<'_, '_>) -> CommandResult {
    let mut format = Format::default();
    let mut paths = Vec::new();
    let mut args = call.ctx.command.args().skip(2);
    while let Some(arg) = args.next() {
        let option = match arg {
            _ if is_keyword(arg, "INDENT") => &mut format.indent,
            _ if is_keyword(arg, "NEWLINE") => &mut format.newline,
            _ if is_keyword(arg, "SPACE") => &mut format.space,
            _ if is_keyword(arg, "NOESCAPE") => continue,
            _ if is_keyword(arg, "FORMAT") => {
                return Err("ERR FORMAT argument is not supported; omit it".into());
            }
            _ => {
                paths.push(arg);
                continue;
            }
        };
        *option = args.next().ok_or_else(|| resp::commands::arity_error("json.get"))?;
    }
    let Some(document) = call.document()? else { return Ok(Reply::Null) };
    let text = match paths[..] {
        [] => document.value,
        [path] => {
            let path = Path::parse(path, call)?;
            at_path(call, document.value, &path)?.ok_or_else(|| no_match(""))?
        }
        _ => at_paths(call, &document.value, &paths)?.into(),
    };
    if format == Format::default() {
        return Ok(Reply::Bulk(text));
    }
    let n_bytes = format.size(&text);
    call.reserve_reply(n_bytes)?;
    let mut formatted = Vec::with_capacity(n_bytes);
    format.apply(&text, &mut formatted);
    Ok(Reply::Bulk(formatted.into()))
}

pub(super) fn get_many(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(call.ctx.command.len() - 1)?;
    let mut replies = Vec::with_capacity(call.ctx.keys.len());
    for key in call.ctx.keys {
        let Some(entry) = call.ctx.keyspace.get(key)?.filter(|it| it.kind == Kind::Json) else {
            replies.push(Reply::Null);
            continue;
        };
        call.ctx.work.admit_value(entry.value.len());
        if path.is_legacy() && path.is_root() {
            call.reserve_reply(entry.value.len())?;
        }
        replies.push(Reply::value(at_path(call, entry.value, &path)?));
    }
    Ok(Reply::Array(replies))
}

/// The text for one path, or `None` if a legacy path has no match.
fn at_path(
    call: &mut Call<'_, '_>,
    document: Bytes,
    path: &Path,
) -> Result<Option<Bytes>, CommandError> {
    if path.is_legacy() && path.is_root() {
        return Ok(Some(document));
    }
    let matches = call.select(&document, path)?;
    let mut text = Vec::new();
    Ok(append(call, &matches, path.is_legacy(), &mut text)?.then(|| text.into()))
}

/// An object with a member for each path. One JSONPath among them makes all members arrays.
fn at_paths(
    call: &mut Call<'_, '_>,
    document: &[u8],
    paths: &[&[u8]],
) -> Result<Vec<u8>, CommandError> {
    let is_legacy = paths.iter().all(|path| Path::has_legacy_syntax(path));
    let mut document = Document::new(document);
    let mut seen = BTreeSet::new();
    let mut text = Vec::new();
    for given in paths.iter().filter(|path| seen.insert(**path)) {
        let path = Path::parse(given, call)?;
        let name = json::quote(given);
        call.reserve_reply(size_of::<Reply>() + name.len())?;
        text.push(if text.is_empty() { b'{' } else { b',' });
        text.extend(name);
        text.push(b':');
        let matches = document.select(&path, call)?;
        if !append(call, &matches, is_legacy, &mut text)? {
            return Err(no_match(""));
        }
    }
    text.push(b'}');
    Ok(text)
}

/// Appends an array of the matches, or the first for a legacy path. Returns false if that has none.
fn append(
    call: &mut Call<'_, '_>,
    matches: &[Value<'_>],
    is_legacy: bool,
    out: &mut Vec<u8>,
) -> Result<bool, CommandError> {
    if is_legacy {
        let Some(first) = matches.first() else { return Ok(false) };
        call.reserve_reply(first.text().len())?;
        out.extend_from_slice(first.text());
        return Ok(true);
    }
    let n_bytes = matches.iter().map(|it| it.text().len() + 1).sum::<usize>().max(1) + 1;
    call.reserve_reply(n_bytes)?;
    out.reserve(n_bytes);
    out.push(b'[');
    for (index, value) in matches.iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        out.extend_from_slice(value.text());
    }
    out.push(b']');
    Ok(true)
}

pub(super) fn as_resp(call: &mut Call<'_, '_>) -> CommandResult {
    let Some(document) = call.document()? else { return Ok(Reply::Null) };
    let path = call.path(2)?;
    let mut replies =
        call.select(&document.value, &path)?.into_iter().map(|it| to_resp(call, it, 0));
    if path.is_legacy() {
        replies.next().unwrap_or_else(|| Err(no_match("")))
    } else {
        replies.collect::<Result<_, _>>().map(Reply::Array)
    }
}

fn to_resp(call: &mut Call<'_, '_>, value: Value<'_>, depth: usize) -> CommandResult {
    call.visit(value)?;
    call.reserve_reply(size_of::<Reply>())?;
    let opener = match value.kind() {
        Type::Null | Type::Number => return Ok(value.number().map_or(Reply::Null, number_reply)),
        Type::Boolean if value.text() == b"true" => return Ok(Reply::Simple("true")),
        Type::Boolean => return Ok(Reply::Simple("false")),
        Type::String => return call.bulk(&value.content()),
        Type::Array => "[",
        Type::Object => "{",
    };
    if depth == MAX_RESP_DEPTH {
        return Err(CommandError::limit(format!(
            "ERR JSON.RESP can return at most {MAX_RESP_DEPTH} levels; use JSON.GET"
        )));
    }
    call.reserve_reply(size_of::<Reply>())?;
    let mut replies = vec![Reply::Simple(opener)];
    for child in value.children() {
        if value.kind() == Type::Object {
            replies.push(call.bulk(&child.name())?);
        }
        replies.push(to_resp(call, child, depth + 1)?);
    }
    replies.shrink_to_fit();
    Ok(Reply::Array(replies))
}
