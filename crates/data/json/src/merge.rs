//! Pure. JSON merge patches (RFC 7396).

use crate::budget::Budget;
use crate::error::Error;
use crate::value::{ChildIndex, Type, Value};

/// Appends the result of patching `target` to `out`. New members follow those that remain.
/// Fails soon after `out` exceeds `max_bytes`.
pub(crate) fn merge(
    target: Option<Value<'_>>,
    patch: Value<'_>,
    out: &mut Vec<u8>,
    max_bytes: usize,
    budget: &mut dyn Budget,
) -> Result<(), Error> {
    budget.spend(patch.text.len() + target.map_or(0, |it| it.text.len()))?;
    if patch.kind() != Type::Object {
        out.extend_from_slice(patch.text);
        return Ok(());
    }
    out.push(b'{');
    let start = out.len();
    let begin_member = |name: &[u8], out: &mut Vec<u8>| {
        out.extend((out.len() > start).then_some(b','));
        out.extend_from_slice(name);
        out.push(b':');
    };
    let changes = ChildIndex::new(patch);
    let mut is_applied = vec![false; changes.len()];
    let mut apply_once =
        |rank: usize| is_applied.get_mut(rank).is_some_and(|it| !std::mem::replace(it, true));
    let object = target.filter(|target| target.kind() == Type::Object);
    let is_removed = |old: Value<'_>| {
        changes.find(patch, old.name).is_some_and(|(_, it)| it.kind() == Type::Null)
    };
    let members = object.into_iter().flat_map(|object| object.children_without(is_removed));
    let members = members.map(|it| (it.name, Some(it)));
    for (name, old) in members.chain(patch.children().map(|it| (it.name, None))) {
        budget.spend(name.len())?;
        if out.len() > max_bytes {
            return Err(Error::TooLarge(max_bytes));
        }
        match changes.find(patch, name) {
            Some((rank, change)) => {
                if apply_once(rank) && change.kind() != Type::Null {
                    begin_member(name, out);
                    merge(old, change, out, max_bytes, budget)?;
                }
            }
            None => {
                begin_member(name, out);
                out.extend_from_slice(old.map(Value::text).unwrap_or_default());
            }
        }
    }
    out.push(b'}');
    Ok(())
}
