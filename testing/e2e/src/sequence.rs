//! Pure. A linearizability checker for a key with one sequential writer and many readers. Writes
//! set a value, with or without a TTL, or delete the key.
//!
//! The order of the writes is known, so no search is needed. Each read is assigned the earliest
//! version that has its value, fits its interval, and is no older than the version of any read that
//! completed before it began. The earliest version constrains later reads least, so this greedy
//! choice is exact. After a write of unknown outcome, the writer must not write the key again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use crate::operation;
use crate::register::{NIL, Value};

/// Tolerance for expiry times, in nanoseconds. Shards count in milliseconds and read the clock
/// before they execute a command.
const EXPIRY_TOLERANCE: u64 = 100_000_000;

/// An action with its invocation and completion times.
pub type Operation = operation::Operation<Action>;

/// An operation and its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The writer's next write and its outcome.
    Write(Write, Outcome),
    /// A read and what it returned.
    Read(Value),
}

/// A write to the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Write {
    /// Sets a value without a TTL.
    Set(Value),
    /// Sets a value with a TTL in nanoseconds.
    SetExpiring(Value, u64),
    /// Deletes the key.
    Delete,
}

/// The outcome of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Acknowledged. For a deletion, the flag says whether the key existed.
    Done(bool),
    /// The write may or may not have been applied.
    Uncertain,
    /// Rejected, and guaranteed not to have been applied.
    Refused,
}

/// A state of the key, produced by a write or an expiry.
#[derive(Clone, Copy, Debug)]
struct Version {
    value: Value,
    is_expiry: bool,
    /// The earliest time at which this version can be visible.
    from: u64,
    /// The time from which this version or a later one must be visible.
    visible_by: u64,
}

/// Checks the operations on one key. The writes must be in the order in which they were issued.
///
/// # Errors
/// Describes an operation that cannot be linearized.
pub fn check(operations: &[Operation]) -> Result<(), String> {
    let versions = versions(operations)?;
    let mut of_value: BTreeMap<Value, Vec<usize>> = BTreeMap::new();
    for (index, version) in versions.iter().enumerate() {
        of_value.entry(version.value).or_default().push(index);
    }
    let mut by_certainty: Vec<(u64, usize)> =
        versions.iter().enumerate().map(|(index, it)| (it.visible_by, index)).collect();
    by_certainty.sort_unstable();
    let mut certain = by_certainty.into_iter().peekable();

    let mut reads: Vec<(&Operation, Value)> = operations.iter().filter_map(read_of).collect();
    reads.sort_by_key(|(read, _)| read.called);
    // Reads that may overlap the current one, by completion time, with the version that each saw.
    let mut open = BinaryHeap::new();
    let mut oldest = 0;
    for (read, value) in reads {
        while let Some((_, index)) = certain.next_if(|(visible_by, _)| *visible_by < read.called) {
            oldest = oldest.max(index);
        }
        while let Some(Reverse((replied_at, index))) = open.peek().copied()
            && replied_at < read.called
        {
            oldest = oldest.max(index);
            open.pop();
        }
        let candidates = of_value.get(&value).map(Vec::as_slice).unwrap_or_default();
        let can_be = |index: &&usize| {
            **index >= oldest
                && versions.get(**index).is_some_and(|version| version.from <= read.replied)
        };
        let Some(seen) = candidates.iter().find(can_be) else {
            return Err(format!(
                "{read:?} saw an impossible value; version {oldest} was already visible"
            ));
        };
        open.push(Reverse((read.replied, *seen)));
    }
    Ok(())
}

fn read_of(operation: &Operation) -> Option<(&Operation, Value)> {
    match operation.action {
        Action::Read(value) => Some((operation, value)),
        Action::Write(..) => None,
    }
}

fn versions(operations: &[Operation]) -> Result<Vec<Version>, String> {
    let mut versions = vec![Version { value: NIL, is_expiry: false, from: 0, visible_by: 0 }];
    let mut has_uncertain_write = false;
    for operation in operations {
        let Action::Write(write, outcome) = operation.action else { continue };
        let replied_at = match outcome {
            Outcome::Refused => continue,
            // The order of the writes would be unknown.
            _ if has_uncertain_write => {
                return Err(format!("{operation:?} follows a write of unknown outcome"));
            }
            Outcome::Done(_) => operation.replied,
            Outcome::Uncertain => u64::MAX,
        };
        if let (Write::Delete, Outcome::Done(found)) = (write, outcome)
            && !is_possible(&versions, operation, found)
        {
            return Err(format!("{operation:?} misreported whether the key existed"));
        }
        has_uncertain_write = outcome == Outcome::Uncertain;
        let (value, ttl) = match write {
            Write::Set(value) => (value, None),
            Write::SetExpiring(value, ttl) => (value, Some(ttl)),
            Write::Delete => (NIL, None),
        };
        let from = operation.called;
        versions.push(Version { value, is_expiry: false, from, visible_by: replied_at });
        if let Some(ttl) = ttl {
            let end = operation.called.saturating_add(ttl);
            versions.push(Version {
                value: NIL,
                is_expiry: true,
                from: end.saturating_sub(EXPIRY_TOLERANCE),
                visible_by: replied_at.saturating_add(ttl).saturating_add(EXPIRY_TOLERANCE),
            });
        }
    }
    Ok(versions)
}

/// Whether a deletion's result is consistent with the preceding version.
fn is_possible(versions: &[Version], deletion: &Operation, found: bool) -> bool {
    match versions.last() {
        Some(expiry) if expiry.is_expiry && found => deletion.called <= expiry.visible_by,
        Some(expiry) if expiry.is_expiry => expiry.from <= deletion.replied,
        last => found == last.is_some_and(|last| last.value != NIL),
    }
}

#[cfg(test)]
mod tests;
