//! Pure. What clients have done and seen, and the check that it is strictly serializable.
//!
//! A command is recorded when it executes, and an attempt when it holds all its locks. That is
//! between the request and the reply, so it suffices that a serial replay in this order explains
//! every read and the stored values.

use std::collections::{BTreeMap, BTreeSet};

use handoff::invariants::Violation;

pub(super) const N_KEYS: usize = 5;

/// A value, which names its writer and is therefore unique for its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub(super) writer: u64,
    pub(super) expiry_ms: Option<u64>,
}

/// The values of some keys, by their numbers.
pub(super) type Cells = BTreeMap<usize, Option<Cell>>;

pub(super) fn live(cell: Option<Cell>, now_ms: u64) -> Option<Cell> {
    cell.filter(|cell| cell.expiry_ms.is_none_or(|expiry_ms| now_ms < expiry_ms))
}

/// A plain command, a flush, an expiry or an attempt.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) id: u64,
    /// What the attempts at one transaction have in common.
    pub(super) request: u64,
    pub(super) at_ms: u64,
    pub(super) reads: Cells,
    pub(super) writes: Cells,
}

#[derive(Default)]
pub(super) struct History {
    pub(super) operations: Vec<Operation>,
    pub(super) acknowledged: BTreeSet<u64>,
    /// The attempts that were repeated.
    pub(super) aborted: BTreeSet<u64>,
    /// The forwarded writes whose origins have given up, with the number of operations until then.
    pub(super) given_up: BTreeMap<u64, usize>,
    /// The notable situations that have occurred.
    pub(super) reached: BTreeSet<&'static str>,
}

impl History {
    /// Checks the values of a snapshot, given the operations that the shards have committed.
    pub(super) fn check(
        &self,
        values: [Option<Cell>; N_KEYS],
        is_committed: impl Fn(u64) -> bool,
        now_ms: u64,
    ) -> Result<(), Violation> {
        let mut replayed = [None; N_KEYS];
        let mut requests = BTreeSet::new();
        for (index, operation) in self.operations.iter().enumerate() {
            if self.given_up.get(&operation.request).is_some_and(|since| *since <= index) {
                let detail = format!("{operation:?} began to commit after its origin had given up");
                return Err(Violation { invariant: "NoLateCommit", detail });
            }
            let is_committed = is_committed(operation.id);
            if is_committed
                && (self.aborted.contains(&operation.id) || !requests.insert(operation.request))
            {
                let detail = format!("{operation:?} has committed, but was repeated");
                return Err(Violation { invariant: "AtMostOnce", detail });
            }
            if !is_committed && !self.acknowledged.contains(&operation.id) {
                continue;
            }
            if !is_committed && !operation.writes.is_empty() {
                let detail = format!("{operation:?} was acknowledged, but is lost");
                return Err(Violation { invariant: "NoLostAck", detail });
            }
            for (&key, &read) in &operation.reads {
                // A locked key may outlast its expiry time, but not once it was seen to be gone.
                if read != replayed[key] && read != live(replayed[key], operation.at_ms) {
                    let detail = format!("{operation:?} should have read from {replayed:?}");
                    return Err(Violation { invariant: "StrictlySerializable", detail });
                }
                replayed[key] = read;
            }
            operation.writes.iter().for_each(|(key, cell)| replayed[*key] = *cell);
        }
        if values.map(|cell| live(cell, now_ms)) != replayed.map(|cell| live(cell, now_ms)) {
            let detail = format!("the shards have {values:?} instead of {replayed:?}");
            return Err(Violation { invariant: "StrictlySerializable", detail });
        }
        Ok(())
    }
}
