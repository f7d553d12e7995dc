//! Pure. The JSON commands that change the values of one type at a path. With a legacy path, they
//! change all matches too, but reply with only the last result.

use json::{Edit, Elements, Operation, Path, Type, Value};

use super::call::{Call, no_match, number_reply, wrong_type};
use crate::{CommandError, CommandResult, Entry, Reply};

const NOT_AN_ARRAY: &str = " or not an array";

/// Changes each match of type `kind`, and saves the document. The other matches have no result.
fn change_matches<'d, T>(
    call: &mut Call<'_, '_>,
    (document, path): (&'d Entry, &Path),
    kind: Type,
    mut change: impl FnMut(&mut Call<'_, '_>, &mut Edit<'d>, Value<'d>) -> Result<T, CommandError>,
) -> Result<Vec<Option<T>>, CommandError> {
    let mut edit = Edit::new(&document.value);
    let matches = call.select(&document.value, path)?;
    let mut results = Vec::with_capacity(matches.len());
    for value in matches {
        call.visit(value)?;
        results.push((value.kind() == kind).then(|| change(call, &mut edit, value)).transpose()?);
    }
    call.save(document, edit)?;
    Ok(results)
}

fn each(results: impl IntoIterator<Item = Option<Reply>>) -> Reply {
    Reply::Array(results.into_iter().map(|result| result.unwrap_or(Reply::Null)).collect())
}

/// The usual reply. A legacy path without results has changed nothing, and is an error.
fn reply(path: &Path, results: Vec<Option<Reply>>, alternative: &str) -> CommandResult {
    if path.is_legacy() {
        results.into_iter().flatten().next_back().ok_or_else(|| no_match(alternative))
    } else {
        Ok(each(results))
    }
}

/// Runs JSON.NUMINCRBY, JSON.NUMMULTBY or JSON.NUMPOWBY. In RESP2, the reply is JSON text.
pub(super) fn calculate(call: &mut Call<'_, '_>, operation: Operation) -> CommandResult {
    let path = call.path(2)?;
    let document = call.existing_document()?;
    let operand = call.fragment(3)?.value().number();
    let results = change_matches(call, (&document, &path), Type::Number, |_, edit, value| {
        let (number, operand) = value.number().zip(operand).ok_or("bad input number")?;
        let result = number.apply(operation, operand)?;
        edit.set_number(value, result);
        Ok(result)
    })?;
    let resp2 = if path.is_legacy() {
        match results.iter().flatten().next_back() {
            Some(last) => Reply::Bulk(last.to_text().into()),
            None => no_match(" or does not contains a number").into_reply(),
        }
    } else {
        let mut text = vec![b'['];
        for result in &results {
            text.extend((text.len() > 1).then_some(b','));
            text.extend(result.map_or_else(|| b"null".to_vec(), |number| number.to_text()));
        }
        text.push(b']');
        Reply::Bulk(text.into())
    };
    Ok(Reply::by_protocol(resp2, each(results.into_iter().map(|it| it.map(number_reply)))))
}

pub(super) fn toggle(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let document = call.existing_document()?;
    let results = change_matches(call, (&document, &path), Type::Boolean, |_, edit, value| {
        let result = edit.toggle(value);
        Ok(if path.is_legacy() { Reply::text(result.to_string()) } else { Reply::flag(result) })
    })?;
    reply(&path, results, " or not a bool")
}

pub(super) fn append_string(call: &mut Call<'_, '_>) -> CommandResult {
    let has_path = call.ctx.command.len() > 3;
    let path = if has_path { call.path(2)? } else { Path::parse(b".", call)? };
    let document = call.existing_document()?;
    let suffix = call.fragment(2 + usize::from(has_path))?;
    let suffix = suffix.value();
    let n_added = suffix.content().len();
    let results = change_matches(call, (&document, &path), Type::String, |_, edit, string| {
        if suffix.kind() != Type::String {
            return Err(wrong_type("string"));
        }
        edit.append_string(string, suffix);
        Ok(Reply::count(string.content().len() + n_added))
    })?;
    reply(&path, results, " or not a string")
}

/// Runs JSON.ARRINSERT, or JSON.ARRAPPEND without an `index`. The values start at argument `first`.
pub(super) fn insert(call: &mut Call<'_, '_>, index: Option<i64>, first: usize) -> CommandResult {
    let path = call.path(2)?;
    let elements = Elements::parse(call.ctx.command.args().skip(first), call)?;
    let document = call.existing_document()?;
    let results = change_matches(call, (&document, &path), Type::Array, |_, edit, array| {
        Ok(Reply::count(edit.insert(array, index, &elements)?))
    })?;
    reply(&path, results, NOT_AN_ARRAY)
}

pub(super) fn pop(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let index = call.integer_or(3, -1)?;
    let document = call.existing_document()?;
    let results = change_matches(call, (&document, &path), Type::Array, |call, edit, array| {
        edit.pop(array, index).map_or(Ok(Reply::Null), |element| call.bulk(element.text()))
    })?;
    reply(&path, results, NOT_AN_ARRAY)
}

pub(super) fn trim(call: &mut Call<'_, '_>) -> CommandResult {
    let path = call.path(2)?;
    let start = call.integer(3)?;
    let stop = call.integer(4)?;
    let document = call.existing_document()?;
    let results = change_matches(call, (&document, &path), Type::Array, |_, edit, array| {
        Ok(Reply::count(edit.trim(array, start, stop)))
    })?;
    reply(&path, results, NOT_AN_ARRAY)
}
