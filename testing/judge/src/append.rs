//! Pure. Checks that the history of an append-only list of unique tokens is linearizable: no token
//! is lost, duplicated or moved, and every operation takes effect between its call and its reply.
//!
//! An acknowledged append returns the new length, which is its position in the list. A read is
//! placed by the length of the list that it saw. The order is therefore known, and the check
//! takes O(n log n). Elle does the same for transactions ("Elle: Inferring Isolation Anomalies from
//! Experimental Observations", 2020).
//!
//! A counter that is only incremented is modelled as a list of which only the length is read.

use std::collections::{BTreeMap, BTreeSet};

use crate::operation;

/// An appended value, unique to one append.
pub type Token = u32;

/// An operation on the list.
pub type Operation = operation::Operation<Action>;

/// An operation and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// An acknowledged append, with the resulting length of the list.
    Appended(Token, u64),
    /// An append that may or may not have been applied.
    Uncertain(Token),
    /// An append that was refused, and so must not have been applied.
    Refused(Token),
    /// A read, with the tokens it returned.
    Read(Vec<Token>),
    /// A read of the length only.
    Length(u64),
}

/// An operation whose position in the list is known.
struct Step<'a> {
    position: u64,
    is_read: bool,
    /// The time by which the operation had certainly taken effect.
    replied: u64,
    operation: &'a Operation,
}

/// Checks the operations on one list, given in any order.
///
/// # Errors
/// Describes the violation if the history is not linearizable.
pub fn check(operations: &[Operation]) -> Result<(), String> {
    let list = longest_read(operations)?;
    let positions = positions(operations, list)?;
    let mut steps = Vec::with_capacity(operations.len());
    let mut uncertain = Vec::new();
    for operation in operations {
        let (position, is_read, replied) = match &operation.action {
            Action::Read(tokens) => (tokens.len() as u64, true, operation.replied),
            Action::Length(length) => (*length, true, operation.replied),
            Action::Appended(_, length) => (*length, false, operation.replied),
            Action::Uncertain(token) => match positions.get(token) {
                Some(position) => (*position, false, u64::MAX),
                None => {
                    uncertain.push(operation.called);
                    continue;
                }
            },
            Action::Refused(_) => continue,
        };
        steps.push(Step { position, is_read, replied, operation });
    }
    steps.sort_by_key(|step| (step.position, step.is_read, step.operation.called));
    uncertain.sort_unstable();
    require_order(&steps)?;
    require_appended(&steps, &uncertain)
}

/// Checks real-time order: if A precedes B in the list, B must not complete before A is called.
fn require_order(steps: &[Step<'_>]) -> Result<(), String> {
    let mut latest: Option<&Operation> = None;
    for Step { replied, operation, .. } in steps {
        match latest {
            Some(earlier) if *replied < earlier.called => {
                return Err(format!(
                    "{operation:?} completed before {earlier:?} started, but comes later"
                ));
            }
            Some(earlier) if operation.called <= earlier.called => {}
            _ => latest = Some(operation),
        }
    }
    Ok(())
}

/// Checks that each position was filled exactly once, by a known append or else by an uncertain
/// one. Uncertain appends fill the gaps in the order of their calls.
fn require_appended(steps: &[Step<'_>], uncertain_calls: &[u64]) -> Result<(), String> {
    // For each position, the earliest reply that showed the list to be at least that long.
    let mut seen_by = BTreeMap::new();
    let mut earliest = u64::MAX;
    for step in steps.iter().rev() {
        earliest = earliest.min(step.replied);
        seen_by.insert(step.position, earliest);
    }
    let mut filled = 0;
    let mut spare = uncertain_calls.iter();
    for step in steps {
        let seen = seen_by.get(&step.position).copied().unwrap_or(u64::MAX);
        if !step.is_read && step.position <= filled {
            return Err(format!("two appends returned position {}", step.position));
        }
        let missing_to = if step.is_read { step.position } else { step.position - 1 };
        while filled < missing_to {
            filled += 1;
            if spare.next().is_none_or(|called| *called > seen) {
                return Err(format!(
                    "position {filled} existed at {seen}, but no append can have filled it"
                ));
            }
        }
        filled = filled.max(step.position);
    }
    Ok(())
}

/// Returns the longest read, and checks that every other read is a prefix of it.
fn longest_read(operations: &[Operation]) -> Result<&[Token], String> {
    let reads = operations.iter().filter_map(|operation| match &operation.action {
        Action::Read(tokens) => Some(tokens.as_slice()),
        _ => None,
    });
    let list = reads.clone().max_by_key(|tokens| tokens.len()).unwrap_or_default();
    match reads.into_iter().find(|read| !list.starts_with(read)) {
        Some(read) => Err(format!("read {read:08x?} is not a prefix of read {list:08x?}")),
        None => Ok(list),
    }
}

/// Returns each token's 1-based position. Fails if the list contradicts the appends.
fn positions(operations: &[Operation], list: &[Token]) -> Result<BTreeMap<Token, u64>, String> {
    let mut positions = BTreeMap::new();
    for (token, position) in list.iter().zip(1..) {
        if positions.insert(*token, position).is_some() {
            return Err(format!("{token:08x} appears twice"));
        }
    }
    let mut known = BTreeSet::new();
    // Appends acknowledged at positions past the end of the longest read.
    let mut beyond: BTreeMap<u64, Token> = BTreeMap::new();
    for operation in operations {
        match operation.action {
            Action::Appended(token, position) => {
                known.insert(token);
                let index = usize::try_from(position).unwrap_or(usize::MAX).wrapping_sub(1);
                let found = match list.get(index) {
                    Some(found) => Some(*found),
                    None if positions.contains_key(&token) || position == 0 => None,
                    None => Some(*beyond.entry(position).or_insert(token)),
                };
                if found != Some(token) {
                    return Err(format!(
                        "{token:08x} was acknowledged at position {position}, which holds \
                         {found:08x?}"
                    ));
                }
            }
            Action::Uncertain(token) => drop(known.insert(token)),
            Action::Refused(token) if positions.contains_key(&token) => {
                return Err(format!("{token:08x} was read although its append was refused"));
            }
            Action::Refused(_) | Action::Read(_) | Action::Length(_) => {}
        }
    }
    match list.iter().find(|token| !known.contains(token)) {
        Some(token) => Err(format!("{token:08x} was read but never appended")),
        None => Ok(positions),
    }
}

#[cfg(test)]
mod tests;
