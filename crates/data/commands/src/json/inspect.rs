//! Pure. The JSON commands that describe the values at a path. With a legacy path, they describe
//! the first match. They differ in what they reply if the key or the match is missing.

use json::{Path, Type, Value};

use super::call::{Call, NO_SUCH_KEY, no_match, wrong_type};
use crate::{CommandError, CommandResult, Reply};

/// Describes each match of a JSONPath that has type `kind`. For a legacy path, describes the first
/// match, and asks `otherwise` if that is missing or has another type.
fn describe_matches(
    call: &mut Call<'_, '_>,
    (document, path): (&[u8], &Path),
    kind: Option<Type>,
    mut describe: impl FnMut(&mut Call<'_, '_>, Value<'_>) -> CommandResult,
    otherwise: impl FnOnce(Option<Value<'_>>) -> CommandResult,
) -> CommandResult {
    let matches = call.select(document, path)?;
    let fits = |value: Value<'_>| kind.is_none_or(|kind| value.kind() == kind);
    if path.is_legacy() {
        return match matches.first().copied() {
            Some(first) if fits(first) => describe(call, first),
            first => otherwise(first),
        };
    }
    let replies = matches.into_iter().map(|value| {
        call.visit(value)?;
        if fits(value) { describe(call, value) } else { Ok(Reply::Null) }
    });
    replies.collect::<Result<_, _>>().map(Reply::Array)
}

/// The usual reply for a missing key.
fn without_key(path: &Path) -> CommandResult {
    if path.is_legacy() { Ok(Reply::Null) } else { Err(NO_SUCH_KEY.into()) }
}

/// The usual error for a legacy path whose first match is missing or not of the `expected` type.
fn mismatch(expected: &str, found: Option<Value<'_>>) -> CommandError {
    found.map_or_else(|| no_match(""), |_| wrong_type(expected))
}

fn count_children(_: &mut Call<'_, '_>, value: Value<'_>) -> CommandResult {
    Ok(Reply::count(value.children().count()))
}

pub(super) fn type_of(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let reply = match call.document()? {
        Some(document) => describe_matches(
            call,
            (&document.value, &path),
            None,
            |_, value| Ok(Reply::Bulk(value.type_name().into())),
            |_| Ok(Reply::Null),
        )?,
        None => Reply::Null,
    };
    Ok(Reply::by_protocol(reply.clone(), Reply::Array(vec![reply])))
}

pub(super) fn string_length(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let Some(document) = call.document()? else { return without_key(&path) };
    describe_matches(
        call,
        (&document.value, &path),
        Some(Type::String),
        |_, string| Ok(Reply::count(string.content().len())),
        |found| Err(mismatch("string", found)),
    )
}

pub(super) fn array_length(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let Some(document) = call.document()? else { return without_key(&path) };
    describe_matches(call, (&document.value, &path), Some(Type::Array), count_children, |found| {
        Err(no_match(if found.is_some() { " or not an array" } else { "" }))
    })
}

pub(super) fn array_index(call: &mut Call<'_, '_>) -> CommandResult {
    if call.ctx.command.len() > 6 {
        return Err(resp::commands::arity_error("json.arrindex").into());
    }
    let path = call.path(2)?;
    let bounds = (call.integer_or(4, 0)?, call.integer_or(5, 0)?);
    let wanted = call.fragment(3)?;
    let document = call.document()?.ok_or_else(|| no_match(""))?;
    describe_matches(
        call,
        (&document.value, &path),
        Some(Type::Array),
        |call, array| {
            let position = json::position(array, wanted.value(), bounds, call)?;
            Ok(position.map_or(Reply::Integer(-1), Reply::count))
        },
        |found| Err(mismatch("array", found)),
    )
}

pub(super) fn object_length(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let Some(document) = call.document()? else {
        return without_key(&path).map_err(|_| no_match(" or not an object"));
    };
    describe_matches(call, (&document.value, &path), Some(Type::Object), count_children, |found| {
        found.map_or(Ok(Reply::Null), |_| Err(wrong_type("object")))
    })
}

pub(super) fn object_keys(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let Some(document) = call.document()? else { return without_key(&path) };
    describe_matches(
        call,
        (&document.value, &path),
        Some(Type::Object),
        |call, object| {
            let names = object.children().map(|member| call.bulk(&member.name()));
            names.collect::<Result<_, _>>().map(Reply::Array)
        },
        |found| found.map_or(Ok(Reply::Null), |_| Err(no_match(" or not an object"))),
    )
}

/// Runs JSON.DEBUG MEMORY. The router answers HELP, which has no key.
pub(super) fn debug(call: &mut Call<'_, '_>) -> CommandResult {
    if !call.ctx.command.arg_is(1, "MEMORY") {
        return Err("ERR unknown subcommand - try `JSON.DEBUG HELP`".into());
    }
    let path = call.path(3)?;
    let Some(document) = call.document()? else {
        return Ok(if path.is_legacy() { Reply::Integer(0) } else { Reply::Array(Vec::new()) });
    };
    describe_matches(
        call,
        (&document.value, &path),
        None,
        |_, value| Ok(Reply::count(value.text().len())),
        |_| Err(no_match("")),
    )
}
