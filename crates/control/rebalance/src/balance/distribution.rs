//! Pure. How one quantity, such as bytes or commands per second, is spread over the slots.

use std::collections::BTreeMap;
use std::ops::Range;

use ring::{Point, RangeMap, RangeSet, RingRange, SLOTS};
use shard_api::{Profile, Weights};

/// A quantity is even if the slots that stand out on each shard have less than this share of the
/// shards' mean.
const MAX_EVEN_SHARE: f64 = 0.09;

#[derive(Clone, Debug, Default)]
pub(super) struct Distribution {
    /// For each of some adjacent ranges: its first slot, the evenly spread weight before it, and
    /// that weight in each of its slots.
    spread: Vec<(u32, f64, f64)>,
    /// The slots that stand out, in ring order, each with the sum of the weights before it. A last
    /// entry, at [`SLOTS`], has the sum of all.
    heavy: Vec<(u32, f64)>,
}

impl Distribution {
    /// Combines one figure of the shards' profiles. The slots that stand out are ignored if they
    /// weigh less than `min_heavy` together.
    pub(super) fn of_shards(
        ownership: &RangeMap<String>,
        profiles: &BTreeMap<String, Profile>,
        figure: fn(&Profile) -> &Weights,
        min_heavy: f64,
    ) -> Self {
        let all = || profiles.values().map(figure);
        let total: f64 = all().map(|weights| weights.total).sum();
        let listed = || all().map(|weights| weights.total - weights.rest());
        let max_even = MAX_EVEN_SHARE * total / profiles.len() as f64;
        // The shards' figures for even data differ only by their errors, so they are pooled.
        if listed().sum::<f64>() < min_heavy || listed().all(|weight| weight < max_even) {
            let share: f64 = profiles.values().map(|profile| profile.ring_share).sum();
            return Self::of_ring(total / share, BTreeMap::new());
        }
        let spread = ownership.iter().scan(0.0, |sum, (range, owner)| {
            let slots = slots_of(range);
            let rest = profiles.get(owner).map_or(0.0, |own| figure(own).rest() / own.ring_share);
            let density = sanitized(rest) / f64::from(SLOTS);
            let before = std::mem::replace(sum, *sum + density * slots.len() as f64);
            Some((slots.start, before, density))
        });
        let heavy = profiles.iter().flat_map(|(name, profile)| {
            let is_owned =
                move |slot| slot < SLOTS && ownership.get(Point::of_slot(slot)) == Some(name);
            figure(profile).slots.iter().copied().filter(move |(slot, _)| is_owned(*slot))
        });
        Self { spread: spread.collect(), ..Self::of_ring(0.0, heavy.collect()) }
    }

    /// Spreads `rest` over the whole ring, and adds the weights of single slots.
    pub(super) fn of_ring(rest: f64, slots: BTreeMap<u32, f64>) -> Self {
        let heavy = slots.into_iter().chain([(SLOTS, 0.0)]).scan(0.0, |sum, (slot, weight)| {
            Some((slot, std::mem::replace(sum, *sum + sanitized(weight))))
        });
        Self { spread: vec![(0, 0.0, sanitized(rest) / f64::from(SLOTS))], heavy: heavy.collect() }
    }

    pub(super) fn weigh(&self, slots: &Range<u32>) -> f64 {
        (self.weight_before(slots.end) - self.weight_before(slots.start)).max(0.0)
    }

    pub(super) fn weigh_ranges(&self, ranges: &RangeSet) -> f64 {
        ranges.iter().map(|range| self.weigh(&slots_of(range))).sum()
    }

    pub(super) fn total(&self) -> f64 {
        self.weight_before(SLOTS)
    }

    /// The weight that each shard would have.
    pub(super) fn by_owner<'a>(
        &self,
        assignment: &'a RangeMap<String>,
    ) -> BTreeMap<&'a String, f64> {
        let mut weights = BTreeMap::new();
        for (range, owner) in assignment.iter() {
            *weights.entry(owner).or_default() += self.weigh(&slots_of(range));
        }
        weights
    }

    /// The slots that stand out, with their weights.
    pub(super) fn heavy_slots(&self) -> impl Iterator<Item = (u32, f64)> {
        let pairs = self.heavy.iter().zip(self.heavy.iter().skip(1));
        pairs.map(|((slot, before), (_, after))| (*slot, after - before))
    }

    fn weight_before(&self, slot: u32) -> f64 {
        let range = self.spread.partition_point(|(start, ..)| *start <= slot).checked_sub(1);
        let (start, before, density) =
            range.and_then(|index| self.spread.get(index).copied()).unwrap_or_default();
        let heavy = self.heavy.get(self.heavy.partition_point(|(heavy, _)| *heavy < slot));
        before + density * f64::from(slot - start) + heavy.map_or(0.0, |(_, before)| *before)
    }
}

/// Limits a reported figure to what the sums here can hold.
fn sanitized(weight: f64) -> f64 {
    if weight.is_finite() { weight.clamp(0.0, u64::MAX as f64) } else { 0.0 }
}

/// The numbers of the slots in a range, which must consist of whole slots.
pub(super) const fn slots_of(range: RingRange) -> Range<u32> {
    range.start().slot_number()..range.last().slot_number() + 1
}
