//! Pure. Compares values.

use std::cmp::Ordering;

use crate::budget::Budget;
use crate::error::Error;
use crate::string::unquote;
use crate::value::{ChildIndex, Type, Value, clamp_index};

/// The length of the longest escape in normalized text, which stands for one byte.
const MAX_ESCAPE_BYTES: usize = 6;

/// Orders two scalars of the same type. An integer may equal a floating-point number.
pub(crate) fn order(left: Value<'_>, right: Value<'_>) -> Option<Ordering> {
    match (left.kind(), right.kind()) {
        (Type::Number, Type::Number) => left.number()?.compare(right.number()?),
        (Type::String, Type::String) => {
            // This much of the longer text has more content than the shorter one.
            let n_bytes = MAX_ESCAPE_BYTES * (left.text.len().min(right.text.len()) + 1);
            let [left, right] = [left, right].map(|it| it.text.get(..n_bytes).unwrap_or(it.text));
            Some(unquote(left).cmp(&unquote(right)))
        }
        (Type::Boolean, Type::Boolean) | (Type::Null, Type::Null) => {
            Some(left.text.cmp(right.text))
        }
        _ => None,
    }
}

/// Whether two values differ at most in the order of members. So 3 differs from 3.0.
pub(crate) fn are_same(
    left: Value<'_>,
    right: Value<'_>,
    budget: &mut dyn Budget,
) -> Result<bool, Error> {
    // Normalized text that differs only in order has the same length.
    if left.text.len() != right.text.len() || left.kind() != right.kind() {
        return Ok(false);
    }
    budget.spend(left.text.len())?;
    if !left.is_container() || left.text == right.text {
        return Ok(left.text == right.text);
    }
    let index = (right.kind() == Type::Object).then(|| ChildIndex::new(right));
    let mut elements = right.children();
    for child in left.children() {
        let other = match &index {
            Some(index) => index.find(right, child.name).map(|(_, member)| member),
            None => elements.next(),
        };
        if !other.map_or(Ok(false), |other| are_same(child, other, budget))? {
            return Ok(false);
        }
    }
    Ok(index.map_or_else(|| elements.next().is_none(), |it| it.len() == left.children().count()))
}

/// Finds the first element of an array that equals `wanted`, from `start` up to but excluding
/// `stop`. Negative bounds count from the end, and a `stop` of 0 is the end.
///
/// # Errors
/// Fails if the budget is used up.
pub fn position(
    array: Value<'_>,
    wanted: Value<'_>,
    (start, stop): (i64, i64),
    budget: &mut dyn Budget,
) -> Result<Option<usize>, Error> {
    let length = array.children().count();
    let start = clamp_index(start, length).min(length.saturating_sub(1));
    let stop = if stop == 0 { length } else { clamp_index(stop, length) };
    for (index, element) in array.children().enumerate().take(stop).skip(start) {
        if are_same(element, wanted, budget)? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}
