//! Pure. Checks that the history of one register (the value of one key) is linearizable: every
//! operation takes effect between its call and its reply, and every read returns the latest write.
//!
//! Written values are unique, so each read identifies its write and the check takes O(n log n)
//! (Gibbons and Korach, "Testing Shared Memories", 1997). A write and its reads form a group that
//! must be contiguous in the order. Two groups therefore conflict if each has an operation that
//! completes before an operation of the other is called.

use std::collections::BTreeMap;

use crate::operation;

/// A register value. Each write uses a unique value other than [`NIL`].
pub type Value = u64;

/// The value before the first write, which stands for a missing key.
pub const NIL: Value = 0;

/// An operation on the register. It must be called after time 0, when [`NIL`] is written.
pub type Operation = operation::Operation<Action>;

/// An operation and its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// An acknowledged write.
    Write(Value),
    /// A write that may or may not have been applied, for example because the connection broke.
    Uncertain(Value),
    /// A write that was refused, and so must not have been applied.
    Refused(Value),
    /// A read, with the value it returned.
    Read(Value),
}

/// One write and the reads that saw it.
#[derive(Clone, Copy)]
struct Group {
    value: Value,
    /// The earliest reply time among the group's operations.
    first_reply: u64,
    /// The latest call time among the group's operations.
    last_call: u64,
}

/// Checks the operations on one key, given in any order.
///
/// # Errors
/// Describes the violation if the history is not linearizable.
pub fn check(operations: &[Operation]) -> Result<(), String> {
    let groups = group(operations)?;
    let (mut forward, backward): (Vec<_>, Vec<_>) =
        groups.into_iter().partition(|group| group.first_reply < group.last_call);
    forward.sort_by_key(|group| group.first_reply);
    for pair in forward.windows(2) {
        if let [first, second] = pair
            && second.first_reply < first.last_call
        {
            return Err(contradiction(first, second));
        }
    }
    for group in &backward {
        // A forward group occupies the time from its first reply to its last call. A backward
        // group, whose operations all overlap, must not lie inside that time. The forward groups
        // are disjoint, so only the last one that starts earlier can contain this group.
        let before = forward.partition_point(|other| other.first_reply < group.last_call);
        if let Some(around) = before.checked_sub(1).and_then(|index| forward.get(index))
            && group.first_reply < around.last_call
        {
            return Err(contradiction(around, group));
        }
    }
    Ok(())
}

/// Describes two groups that would each have to precede the other.
fn contradiction(first: &Group, second: &Group) -> String {
    format!(
        "value {:x} was seen by an operation called at {}, although {:x} had been written by {}",
        first.value, first.last_call, second.value, second.first_reply
    )
}

fn group(operations: &[Operation]) -> Result<Vec<Group>, String> {
    let mut groups =
        BTreeMap::from([(NIL, (Group { value: NIL, first_reply: 0, last_call: 0 }, 0))]);
    let mut refused = Vec::new();
    for operation in operations {
        let (value, first_reply) = match operation.action {
            Action::Write(value) => (value, operation.replied),
            Action::Uncertain(value) => (value, u64::MAX),
            Action::Refused(value) => {
                refused.push(value);
                continue;
            }
            Action::Read(_) => continue,
        };
        let last_call = operation.called;
        groups.insert(value, (Group { value, first_reply, last_call }, last_call));
    }
    for operation in operations {
        let Action::Read(value) = operation.action else { continue };
        if refused.contains(&value) {
            return Err(format!("a read of a refused write: {operation:?}"));
        }
        let Some((group, written)) = groups.get_mut(&value) else {
            return Err(format!("a read of a value that was never written: {operation:?}"));
        };
        if operation.replied < *written {
            return Err(format!("a read before its write: {operation:?}"));
        }
        group.first_reply = group.first_reply.min(operation.replied);
        group.last_call = group.last_call.max(operation.called);
    }
    Ok(groups.into_values().map(|(group, _)| group).collect())
}

#[cfg(test)]
mod tests;
