//! Shell. Limits the memory of all memtables together, and charges it to the process's budget.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use shell::memory::{MemoryBudget, Reservation};

use super::{MAX_IMMUTABLE, Memtables, Shared};
use crate::Change;
use crate::memtable::Memtable;

/// Who adds to the memtables.
#[derive(Clone, Copy, Debug)]
pub(super) enum Writer {
    Shard,
    /// A follower cannot slow its leader down, and has no clients that need memory. It therefore
    /// tolerates a longer backlog of flushes.
    Replica,
}

/// The memory of the memtables. No other lock is taken while one of these is held.
#[derive(Default)]
pub(super) struct WriteBuffer {
    /// Flushed memtables that a snapshot or a scan may still hold, with their sizes.
    flushed: Mutex<Vec<(Weak<Memtable>, u64)>>,
    reservation: Mutex<Option<Reservation>>,
}

impl WriteBuffer {
    /// Keeps counting a flushed memtable until it is freed.
    pub(super) fn retire(&self, memtable: &Arc<Memtable>) {
        self.flushed.lock().push((Arc::downgrade(memtable), memtable.n_bytes()));
    }

    /// The size of the memtables that have been flushed but not freed.
    pub(super) fn pinned_bytes(&self) -> u64 {
        let mut flushed = self.flushed.lock();
        flushed.retain(|(memtable, _)| memtable.strong_count() > 0);
        flushed.iter().map(|(_, n_bytes)| n_bytes).sum()
    }
}

impl Shared {
    /// Whether a new memtable has to wait for a flush.
    pub(super) fn is_write_buffer_full(&self, memtables: &Memtables, writer: Writer) -> bool {
        let (max_immutable, max_bytes) = match writer {
            Writer::Shard => (MAX_IMMUTABLE, self.config.write_buffer_bytes),
            Writer::Replica => {
                (4 * MAX_IMMUTABLE, self.config.write_buffer_bytes.saturating_mul(2))
            }
        };
        let live_bytes: u64 = memtables.newest_first().map(|it| it.n_bytes()).sum();
        let next_bytes = live_bytes + self.write_buffer.pinned_bytes() + self.config.memtable_bytes;
        let n_immutable = memtables.immutable.len();
        n_immutable >= max_immutable || n_immutable > 0 && next_bytes > max_bytes
    }

    pub(super) fn charge_memtables_to(&self, budget: &MemoryBudget) {
        *self.write_buffer.reservation.lock() = Some(budget.charge(0));
        self.notify(|_| ());
    }

    /// Applies changes to the active memtable, and charges for any excess over its size.
    pub(super) fn apply_to(&self, active: &Memtable, changes: &[Change]) {
        active.apply(changes);
        if active.n_bytes() > self.config.memtable_bytes {
            self.notify(|_| ());
        }
    }

    /// The active memtable counts as full, so that small commits need not update the charge. The
    /// caller must hold the lock of the background state, which orders the updates.
    pub(super) fn update_charge(&self) {
        let memtables = self.memtables.read();
        let flushing_bytes: u64 = memtables.immutable.iter().map(|it| it.n_bytes()).sum();
        // A flush copies each value into a block, and again when the block's buffer grows.
        let oldest = memtables.immutable.back();
        let block_bytes = oldest.map_or(0, |it| 2 * it.largest_bytes.load(Ordering::Relaxed));
        let active_bytes = memtables.active.n_bytes().max(self.config.memtable_bytes);
        // No wait frees these. If they could fill the budget, the backup that pins them would wait
        // for itself.
        let lasting_bytes = active_bytes + self.write_buffer.pinned_bytes();
        let n_bytes =
            flushing_bytes + block_bytes + lasting_bytes.min(self.config.write_buffer_bytes);
        if let Some(reservation) = &mut *self.write_buffer.reservation.lock() {
            reservation.resize(usize::try_from(n_bytes).unwrap_or(usize::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ColumnFamily, DiskEngine, Durability, Engine as _, ReplicaEngine as _, StoreConfig,
    };

    #[test]
    fn memtables_are_limited_and_charged_by_their_size() {
        let dir = tempfile::tempdir().unwrap();
        let config = StoreConfig {
            memtable_bytes: 1_000,
            write_buffer_bytes: 15_000,
            disk_reserve_bytes: 0,
            ..StoreConfig::small(Durability::Always)
        };
        let engine = DiskEngine::without_threads(dir.path(), config).unwrap();
        let budget = MemoryBudget::unlimited();
        engine.charge_memtables_to(&budget);
        let large = [Change::Put(ColumnFamily::Records, "key".into(), vec![0; 10_000].into())];
        for _ in 0..2 {
            assert!(engine.can_commit_now());
            engine.commit(&large, false).unwrap();
        }
        assert!(!engine.shared.has_room());
        assert!((40_000..41_000).contains(&budget.used()), "two memtables and a flush");

        let shared = &engine.shared;
        let stalls = || shared.is_write_buffer_full(&shared.memtables.read(), Writer::Replica);
        assert!(!stalls());
        engine.apply(&large, engine.last_position()).unwrap();
        assert!(stalls());
    }
}
