//! Pure. Assigns the receipts of each batch to a numbered slot on disk.
//!
//! Slots are reused, lowest first, and there are no gaps between them. A batch therefore costs one
//! write and leaves no tombstone, and a new leader loads the slots without a scan.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use invariant::invariant;

/// The memory that is charged for each used slot, besides its value. It also limits their number.
pub(crate) const SLOT_BYTES: usize = 256;

/// The number of a slot, and its new value. `None` deletes it.
pub type SlotChange = (usize, Option<Bytes>);

#[derive(Debug)]
enum Slot {
    /// This many sessions still need their receipts in it. `value` is what is kept in memory.
    Used {
        value: Bytes,
        n_sessions: usize,
    },
    /// The slot is free, but its last value is still on disk.
    Stale,
    Empty,
}

/// The slots from number 1 on. In a ledger, slot 0 has the list of sessions.
#[derive(Debug, Default)]
pub struct Slots {
    slots: Vec<Slot>,
    free: BinaryHeap<Reverse<usize>>,
    n_bytes: usize,
}

impl Slots {
    /// The memory of the used slots.
    pub(crate) const fn n_bytes(&self) -> usize {
        self.n_bytes
    }

    /// The number of the last slot.
    pub(crate) const fn len(&self) -> usize {
        self.slots.len()
    }

    /// The memory of the used slots without their values.
    #[inline]
    pub(crate) fn overhead_bytes(&self) -> usize {
        (self.slots.len() - self.free.len()) * SLOT_BYTES
    }

    /// The value of a slot, if it is used.
    pub(crate) fn value(&self, number: usize) -> Option<&[u8]> {
        match self.slots.get(number - 1) {
            Some(Slot::Used { value, .. }) => Some(value),
            _ => None,
        }
    }

    /// The number of the slot that the next [`Self::fill`] uses.
    pub fn next(&self) -> usize {
        self.free.peek().map_or(self.slots.len() + 1, |Reverse(number)| *number)
    }

    /// Uses the next slot for a value that this many sessions need.
    pub fn fill(&mut self, value: Bytes, n_sessions: usize) {
        self.n_bytes += SLOT_BYTES + value.len();
        let used = Slot::Used { value, n_sessions };
        match self.free.pop().and_then(|Reverse(number)| self.slots.get_mut(number - 1)) {
            Some(slot) => {
                invariant!(!matches!(slot, Slot::Used { .. }), "no needed receipt is overwritten");
                *slot = used;
            }
            None => self.slots.push(used),
        }
    }

    /// Appends a slot that was read from disk.
    pub fn load(&mut self, value: Bytes, n_sessions: usize) {
        if n_sessions > 0 {
            self.n_bytes += SLOT_BYTES + value.len();
            return self.slots.push(Slot::Used { value, n_sessions });
        }
        self.slots.push(if value.is_empty() { Slot::Empty } else { Slot::Stale });
        self.free.push(Reverse(self.slots.len()));
    }

    /// Records that one session no longer needs a slot.
    pub fn release(&mut self, number: usize) {
        let Some(slot) = self.slots.get_mut(number - 1) else { return };
        let Slot::Used { value, n_sessions } = slot else { return };
        *n_sessions -= 1;
        if *n_sessions == 0 {
            self.n_bytes -= SLOT_BYTES + value.len();
            *slot = Slot::Stale;
            self.free.push(Reverse(number));
        }
    }

    /// Whether a free slot still has its last value on disk.
    pub(crate) fn has_stale(&self) -> bool {
        self.slots.iter().any(|slot| matches!(slot, Slot::Stale))
    }

    fn used_bytes(&self) -> impl Iterator<Item = usize> {
        self.slots.iter().filter_map(|slot| match slot {
            Slot::Used { value, .. } => Some(SLOT_BYTES + value.len()),
            Slot::Stale | Slot::Empty => None,
        })
    }

    /// Deletes the free slots at the end, and empties the others.
    pub fn sweep(&mut self, changes: &mut Vec<SlotChange>) {
        while self.slots.pop_if(|slot| !matches!(slot, Slot::Used { .. })).is_some() {
            changes.push((self.slots.len() + 1, None));
        }
        self.free.retain(|Reverse(number)| *number <= self.slots.len());
        invariant!(
            self.used_bytes().sum::<usize>() == self.n_bytes,
            "each used slot is charged once"
        );
        invariant!(
            self.used_bytes().count() + self.free.len() == self.slots.len(),
            "each slot is either used or free"
        );
        for (number, slot) in (1..).zip(&mut self.slots) {
            if let Slot::Stale = slot {
                *slot = Slot::Empty;
                changes.push((number, Some(Bytes::new())));
            }
        }
    }
}
