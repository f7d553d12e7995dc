//! Pure. Records the clients' operations and their results in execution order, and checks them.

use std::collections::{BTreeMap, BTreeSet};

use judge::append;
use judge::key_group::KeyGroups;
use judge::register::{self, Action, NIL, Operation, Value};
use judge::serializable::{self, Order, Snapshot, Transaction};
use ring::{HashTags, KeyHash, RangeSet};

use crate::losses;
use crate::plan::Loss;
use crate::violation::Invariant;

/// The history of operations on registers, deleted and expiring keys, counters, groups and logs.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// A logical clock that advances with each call and each reply.
    time: u64,
    last_value: Value,
    registers: BTreeMap<String, Vec<Operation>>,
    libraries: BTreeMap<usize, Vec<Operation>>,
    deleted: BTreeSet<String>,
    expiring: BTreeSet<String>,
    long_lived: BTreeSet<String>,
    lost: RangeSet,
    loss: Option<Loss>,
    counters: BTreeMap<String, Vec<append::Operation>>,
    pub(crate) groups: KeyGroups,
    pub(crate) transactions: Vec<Transaction>,
    pub(crate) order: Order,
    /// Whether a disk has been full, so that a write may have been refused without a fault.
    pub(crate) has_full_disk: bool,
    pub(crate) snapshots: Vec<Snapshot>,
    pub(crate) n_operations: u64,
    pub(crate) n_errors: u64,
    violations: Vec<(Invariant, String)>,
}

impl History {
    /// Advances the logical clock and returns the new time.
    pub(crate) fn tick(&mut self) -> u64 {
        self.time += 1;
        self.time
    }

    /// Returns a value that has never been written.
    pub(crate) fn new_value(&mut self) -> Value {
        self.last_value += 1;
        NIL + self.last_value
    }

    /// Records a register operation that started at `called` and completes now.
    pub(crate) fn record(&mut self, key: &str, action: Action, called: u64) {
        let operation = self.complete(action, called);
        self.registers.entry(key.to_owned()).or_default().push(operation);
        self.n_operations += 1;
    }

    /// Like [`Self::record`], for a load of a library or a call that has returned its version.
    pub(crate) fn record_library(&mut self, library: usize, action: Action, called: u64) {
        let operation = self.complete(action, called);
        self.libraries.entry(library).or_default().push(operation);
    }

    fn complete(&mut self, action: Action, called: u64) -> Operation {
        let now = self.tick();
        let replied = if matches!(action, Action::Uncertain(_)) { u64::MAX } else { now };
        Operation { action, called, replied }
    }

    /// Records that a key was deleted and will not be written again.
    pub(crate) fn record_deleted(&mut self, key: &str) {
        self.deleted.insert(key.to_owned());
        self.n_operations += 1;
    }

    /// Records a key with a TTL. If `is_soon` is set, the key expires before the final reads, and
    /// otherwise long after them.
    pub(crate) fn record_expiry(&mut self, key: &str, is_soon: bool) {
        let keys = if is_soon { &mut self.expiring } else { &mut self.long_lived };
        keys.insert(key.to_owned());
        self.n_operations += 1;
    }

    /// Returns all keys that were written with a TTL.
    pub(crate) fn with_expiry(&self) -> Vec<String> {
        self.expiring.iter().chain(&self.long_lived).cloned().collect()
    }

    /// Checks a key's remaining TTL in the final reads. `None` means that the key does not exist.
    pub(crate) fn record_ttl(&mut self, key: &str, left_ms: Option<i64>) {
        self.n_operations += 1;
        let is_expected = match left_ms {
            None => self.expiring.contains(key),
            Some(left_ms) => self.long_lived.contains(key) && left_ms > 0,
        };
        if !is_expected && !self.is_lost(key) {
            self.violations
                .push((Invariant::KeysExpireOnTime, format!("{key} has {left_ms:?} ms to live")));
        }
    }

    /// Records that these ranges were lost with a volume, which exempts their keys from all checks.
    pub(crate) fn record_lost(&mut self, ranges: &RangeSet) {
        // Check the counters now, before the loss exempts them. A counter has a single writer, so
        // its history can be checked before the run ends.
        self.violations.extend(self.counter_violations());
        self.lost = self.lost.union(ranges);
    }

    /// Leaves only the checks that hold although any key may lose acknowledged writes.
    pub(crate) fn expect_loss(&mut self, loss: Loss) {
        self.record_lost(&RangeSet::full());
        self.loss = Some(loss);
    }

    /// Whether the key was in a lost range.
    pub(crate) fn is_lost(&self, key: &str) -> bool {
        let hash = KeyHash { hash_tags: HashTags::On, ..KeyHash::default() };
        self.lost.contains(hash.point(key.as_bytes()))
    }

    pub(crate) fn deleted(&self) -> Vec<String> {
        self.deleted.iter().cloned().collect()
    }

    pub(crate) fn registers(&self) -> Vec<String> {
        self.registers.keys().cloned().collect()
    }

    pub(crate) fn counters(&self) -> Vec<String> {
        self.counters.keys().cloned().collect()
    }

    /// Records an existence check. It is a violation if a deleted key exists.
    pub(crate) fn record_absent(&mut self, key: &str, is_absent: bool) {
        self.n_operations += 1;
        if !is_absent && self.deleted.contains(key) && !self.is_lost(key) {
            self.violations
                .push((Invariant::NoResurrection, format!("{key} exists after its deletion")));
        }
    }

    /// Records a read of a counter, or an increment by the client that owns it. The operation
    /// started at `called` and completes now.
    pub(crate) fn record_counter(
        &mut self,
        key: &str,
        called: u64,
        action: impl FnOnce(append::Token) -> append::Action,
    ) {
        let token = append::Token::try_from(self.new_value()).unwrap_or(append::Token::MAX);
        let operation = append::Operation { action: action(token), called, replied: self.tick() };
        self.counters.entry(key.to_owned()).or_default().push(operation);
        self.n_operations += 1;
    }

    fn counter_violations(&self) -> Vec<(Invariant, String)> {
        let checked = self.counters.iter().filter(|(key, _)| !self.is_lost(key));
        let wrong = checked.filter_map(|(key, operations)| {
            Some((Invariant::ExactCounters, format!("{key}: {}", append::check(operations).err()?)))
        });
        wrong.collect()
    }

    /// Checks the history, and returns its first violation.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        for (key, operations) in self.registers.iter().filter(|(key, _)| !self.is_lost(key)) {
            register::check(operations)
                .map_err(|detail| Invariant::NoLostAck.violated(format!("key {key}: {detail}")))?;
        }
        for operations in self.libraries.values() {
            register::check(operations)
                .map_err(|detail| Invariant::NoStaleFunction.violated(detail))?;
        }
        if let Some(loss) = self.loss {
            return losses::check(&self.transactions, &self.snapshots, loss);
        }
        if self.order == Order::Strict {
            serializable::check_prefix(&self.transactions, self.has_full_disk)
                .map_err(|detail| Invariant::Prefix.violated(detail))?;
        }
        serializable::check(&self.transactions, &self.snapshots, self.order)
            .map_err(|detail| Invariant::StrictlySerializable.violated(detail))?;
        // A full disk may have refused a write whose outcome is unknown.
        if self.order == Order::Strict && !self.has_full_disk {
            for snapshot in &self.snapshots {
                serializable::check_snapshot_prefix(&self.transactions, snapshot)
                    .map_err(|detail| Invariant::Prefix.violated(detail))?;
            }
        }
        self.groups
            .check(|key| self.is_lost(key))
            .map_err(|detail| Invariant::AtomicGroups.violated(detail))?;
        let first = self.violations.iter().cloned().chain(self.counter_violations()).next();
        first.map_or(Ok(()), |(invariant, detail)| Err(invariant.violated(detail)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_key_must_not_reappear() {
        let mut history = History::default();
        history.record_absent("d", false);
        history.record_deleted("d");
        history.record_absent("d", true);
        history.check().unwrap();
        history.record_absent("d", false);
        assert_eq!(history.check().unwrap_err().downcast_ref(), Some(&Invariant::NoResurrection));
    }
}
