//! Pure. Finds the largest slots of a slice while it is scanned.

use ring::{Point, RangeSet};
use serde::{Deserialize, Serialize};

/// The number of slots that are remembered for each slice.
const MAX_SLOTS: usize = 16;

/// The number and the bytes of each of the largest slots so far.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct LargestSlots {
    /// Largest first.
    finished: Vec<(u32, f32)>,
    /// The slot that is being scanned.
    current: Option<(u32, u64)>,
}

impl LargestSlots {
    /// Adds a record. Records must be added in the order of their points.
    pub(super) fn add(&mut self, point: Point, n_bytes: u64) {
        let slot = point.slot_number();
        if let Some((ended, bytes)) = self.current.take_if(|(current, _)| *current != slot) {
            let rank = self.finished.partition_point(|(_, other)| *other >= bytes as f32);
            if rank < MAX_SLOTS {
                self.finished.truncate(MAX_SLOTS - 1);
                self.finished.insert(rank, (ended, bytes as f32));
            }
        }
        self.current.get_or_insert((slot, 0)).1 += n_bytes;
    }

    /// Iterates over the slots that lie in `ranges`.
    pub(super) fn within(&self, ranges: &RangeSet) -> impl Iterator<Item = (u32, f64)> {
        let finished = self.finished.iter().map(|(slot, bytes)| (*slot, f64::from(*bytes)));
        let all = finished.chain(self.current.map(|(slot, bytes)| (slot, bytes as f64)));
        all.filter(|(slot, _)| ranges.contains(Point::of_slot(*slot)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_summed_by_slot_and_only_the_largest_slots_are_kept() {
        let mut slots = LargestSlots::default();
        for slot in 0..100 {
            for _ in 0..if slot == 40 { 500 } else { 1 } {
                slots.add(Point::of_slot(slot), 10 + u64::from(slot));
            }
        }
        let found: Vec<_> = slots.within(&RangeSet::full()).collect();
        assert_eq!(found[..2], [(40, 25_000.0), (98, 108.0)]);
        assert_eq!(found[MAX_SLOTS..], [(99, 109.0)]);
        assert_eq!(slots.within(&Point::of_slot(98).slot().into()).count(), 1);
    }
}
