//! Pure. Combines the shards' profiles into the size and load of every range of slots.

use std::array;
use std::collections::BTreeMap;
use std::ops::Range;

use ring::{Move, Point, RangeMap, RingDocument, RingRange, SLOTS, colocated_slot};
use shard_api::{Profile, Weights};

use crate::status::{Excess, OversizedSlot, PreviewShard};

/// Bytes, and commands per second.
pub(super) type Weight = [f64; 2];
pub(super) const BYTES: usize = 0;
pub(super) const LOAD: usize = 1;

/// Load is ignored unless some shard has this many commands per second.
const MIN_LOAD: f64 = 1_000.0;
/// Load is also ignored if it has just fallen below this share, as after a bulk import.
const MIN_CONTINUING_SHARE: f64 = 0.1;
/// Data or load is even if the slots that stand out have less than this share of it.
const MAX_EVEN_SHARE: f64 = 0.1;
/// A slot is reported if it alone exceeds the mean by this factor.
const OVERSIZED_FACTOR: f64 = 1.1;

/// The size and load of a cluster's slots, and their present owners.
#[derive(Clone, Debug)]
pub(crate) struct Measurement {
    ownership: RangeMap<String>,
    /// For each range of `ownership`: its first slot, the evenly spread weight before it, and that
    /// weight in each of its slots.
    spread: Vec<(u32, Weight, Weight)>,
    /// The slots that stand out, in ring order, each with the sum of the weights before it. A last
    /// entry, at [`SLOTS`], has the sum of all.
    heavy: Vec<(u32, Weight)>,
    /// The mean size below which differences do not matter, in bytes.
    min_bytes: f64,
    /// Whether the shards are busy, but some have not had their ranges for long enough.
    lacks_load: bool,
    profiles: BTreeMap<String, Profile>,
}

impl Measurement {
    /// `ownership` must cover the ring. An owner without a profile counts as empty.
    pub(crate) fn new(
        ownership: RangeMap<String>,
        profiles: BTreeMap<String, Profile>,
        min_bytes: u64,
    ) -> Self {
        let min_bytes = min_bytes as f64;
        let sum = |figure: fn(&Profile) -> f64| profiles.values().map(figure).sum::<f64>();
        let is_busy = profiles.values().any(|it| it.load.total >= MIN_LOAD)
            && sum(|it| it.current_load) >= MIN_CONTINUING_SHARE * sum(|it| it.load.total);
        let is_sampled = profiles.values().all(|it| it.is_sampled);

        let mut slots: BTreeMap<u32, Weight> = BTreeMap::new();
        let mut densities: BTreeMap<&String, Weight> = BTreeMap::new();
        let mut add_dimension = |at: usize, of: fn(&Profile) -> &Weights, min_heavy: f64| {
            let total: f64 = profiles.values().map(|it| of(it).total).sum();
            let rest: f64 = profiles.values().map(|it| of(it).rest()).sum();
            // The shards' figures for even data differ only by their errors, so they are pooled.
            let is_even = total - rest < min_heavy.max(MAX_EVEN_SHARE * total);
            let pooled = total / sum(|it| it.ring_share);
            for (name, profile) in &profiles {
                let density =
                    if is_even { pooled } else { of(profile).rest() / profile.ring_share };
                densities.entry(name).or_default()[at] = sanitized(density) / f64::from(SLOTS);
                for (slot, weight) in of(profile).slots.iter().filter(|_| !is_even) {
                    if *slot < SLOTS && ownership.get(Point::of_slot(*slot)) == Some(name) {
                        slots.entry(*slot).or_default()[at] = sanitized(*weight);
                    }
                }
            }
        };
        add_dimension(BYTES, |it| &it.bytes, min_bytes * profiles.len() as f64);
        if is_busy && is_sampled {
            add_dimension(LOAD, |it| &it.load, 0.0);
        }

        let spread = ownership.iter().scan(Weight::default(), |sum, (range, owner)| {
            let slots = slots_of(range);
            let density = densities.get(owner).copied().unwrap_or_default();
            let before = *sum;
            *sum = add(before, density.map(|it| it * slots.len() as f64));
            Some((slots.start, before, density))
        });
        let spread = spread.collect();
        let heavy = slots.into_iter().chain([(SLOTS, Weight::default())]);
        let heavy = heavy.scan(Weight::default(), |sum, (slot, weight)| {
            Some((slot, std::mem::replace(sum, add(*sum, weight))))
        });
        let lacks_load = is_busy && !is_sampled;
        Self { ownership, spread, heavy: heavy.collect(), min_bytes, lacks_load, profiles }
    }

    pub(crate) const fn ownership(&self) -> &RangeMap<String> {
        &self.ownership
    }

    /// Whether size and load are both proportional to the share of the ring.
    pub(crate) fn is_even(&self) -> bool {
        self.heavy_slots().next().is_none()
    }

    /// A shard that has not counted all of its ranges yet, if there is one.
    pub(crate) fn uncounted_shard(&self) -> Option<&String> {
        self.profiles.iter().find(|(_, profile)| !profile.is_counted).map(|(name, _)| name)
    }

    /// Whether every shard's size is known, and its load unless that is negligible.
    pub(crate) fn is_complete(&self) -> bool {
        !self.lacks_load && self.uncounted_shard().is_none()
    }

    pub(super) fn weigh(&self, slots: Range<u32>) -> Weight {
        let [start, end] = [slots.start, slots.end].map(|slot| self.weight_before(slot));
        array::from_fn(|at| (end[at] - start[at]).max(0.0))
    }

    fn weight_before(&self, slot: u32) -> Weight {
        let range = self.spread.partition_point(|(start, ..)| *start <= slot).checked_sub(1);
        let (start, before, density) =
            range.and_then(|index| self.spread.get(index).copied()).unwrap_or_default();
        let spread = add(before, density.map(|it| it * f64::from(slot - start)));
        let heavy = self.heavy.get(self.heavy.partition_point(|(heavy, _)| *heavy < slot));
        add(spread, heavy.map(|(_, before)| *before).unwrap_or_default())
    }

    pub(super) fn total(&self) -> Weight {
        self.weigh(0..SLOTS)
    }

    /// The mean over `n_members`, or the least that matters if that is more.
    pub(super) fn mean(&self, n_members: usize) -> Weight {
        let [bytes, load] = self.total().map(|total| total / n_members as f64);
        [bytes.max(self.min_bytes), load.max(1.0)]
    }

    /// What each of `n_members` should end up with, given `extra_bytes` on top of the measured
    /// ones. A slot that is too large takes a shard for itself, and the others share the rest.
    pub(super) fn level(&self, n_members: usize, extra_bytes: f64) -> Weight {
        let mut sizes: Vec<f64> = self.heavy_slots().map(|(_, weight)| weight[BYTES]).collect();
        sizes.sort_by(f64::total_cmp);
        let [measured_bytes, load] = self.total();
        let mut bytes = measured_bytes + extra_bytes;
        let mut n_sharing = n_members as f64;
        while let Some(size) = sizes.pop_if(|size| n_sharing > 1.0 && *size > bytes / n_sharing) {
            bytes -= size;
            n_sharing -= 1.0;
        }
        // A negligible amount of data must not stand in the way of balancing the load.
        let min_bytes = if load > 0.0 { self.min_bytes } else { 0.0 };
        [(bytes / n_sharing).max(min_bytes), self.mean(n_members)[LOAD]]
    }

    fn heavy_slots(&self) -> impl Iterator<Item = (u32, Weight)> {
        self.heavy.iter().zip(self.heavy.iter().skip(1)).map(|((slot, before), (_, after))| {
            (*slot, array::from_fn(|at| after[at] - before[at]))
        })
    }

    fn weights<'a>(&self, assignment: &'a RangeMap<String>) -> BTreeMap<&'a String, Weight> {
        let mut weights: BTreeMap<&String, Weight> = BTreeMap::new();
        for (range, owner) in assignment.iter() {
            let weight = weights.entry(owner).or_default();
            *weight = add(*weight, self.weigh(slots_of(range)));
        }
        weights
    }

    /// The greatest factor by which a shard would exceed the mean in size or load. A shard with a
    /// slot above the mean is compared with that slot instead, since no placement can do better.
    pub(crate) fn imbalance(&self, assignment: &RangeMap<String>, n_members: usize) -> f64 {
        let mean = self.mean(n_members);
        let mut bounds: BTreeMap<Option<&String>, Weight> = BTreeMap::new();
        for (slot, weight) in self.heavy_slots() {
            let bound = bounds.entry(assignment.get(Point::of_slot(slot))).or_insert(mean);
            *bound = array::from_fn(|at| bound[at].max(weight[at]));
        }
        let ratios = self.weights(assignment).into_iter().flat_map(|(name, weight)| {
            let bound = bounds.get(&Some(name)).unwrap_or(&mean);
            [BYTES, LOAD].map(|at| weight[at] / bound[at])
        });
        ratios.fold(0.0, f64::max)
    }

    /// The bytes that a move transfers.
    pub(crate) fn bytes_of(&self, one: &Move) -> f64 {
        one.ranges.iter().map(|range| self.weigh(slots_of(range))[BYTES]).sum()
    }

    /// The bytes that each shard would receive on the way to `assignment`.
    pub(super) fn bytes_received(&self, assignment: &RangeMap<String>) -> BTreeMap<String, f64> {
        let mut received = BTreeMap::new();
        for one in ring::diff(&self.ownership, assignment) {
            let bytes = self.bytes_of(&one);
            *received.entry(one.target).or_default() += bytes;
        }
        received
    }

    /// Compares each of the named shards now, and with `assignment`.
    pub(crate) fn compare(
        &self,
        assignment: &RangeMap<String>,
        names: &[&String],
    ) -> Vec<PreviewShard> {
        let weights = [&self.ownership, assignment].map(|it| self.weights(it));
        let shard = |name: &&String| {
            let [before, after] = weights.each_ref().map(|weights| {
                weights.get(name).copied().unwrap_or_default().map(|it| it.round() as u64)
            });
            PreviewShard {
                name: (*name).clone(),
                bytes_before: before[BYTES],
                bytes_after: after[BYTES],
                commands_per_second_before: before[LOAD],
                commands_per_second_after: after[LOAD],
            }
        };
        names.iter().map(shard).collect()
    }

    /// The slots that prevent a balance among the members of `document`.
    pub(crate) fn oversized_slots(&self, document: &RingDocument) -> Vec<OversizedSlot> {
        let mean = self.mean(document.members.len());
        let describe = |(slot, weight): (u32, Weight)| {
            let mut excesses = [(BYTES, Excess::Size), (LOAD, Excess::Load)].into_iter();
            let (_, excess) =
                excesses.find(|(at, _)| weight[*at] > OVERSIZED_FACTOR * mean[*at])?;
            let shard = self.ownership.get(Point::of_slot(slot))?;
            let mut colocated = document.colocated_databases.iter();
            Some(OversizedSlot {
                slot: format!("{slot:06x}"),
                shard: shard.clone(),
                excess,
                colocated_database: colocated.find(|it| colocated_slot(*it).slot_number() == slot),
                example: self.profiles.get(shard)?.examples.get(&slot).cloned(),
            })
        };
        self.heavy_slots().filter_map(describe).collect()
    }
}

/// Limits a reported figure to what the sums here can hold.
fn sanitized(weight: f64) -> f64 {
    if weight.is_finite() { weight.clamp(0.0, u64::MAX as f64) } else { 0.0 }
}

pub(super) fn add(one: Weight, other: Weight) -> Weight {
    array::from_fn(|at| one[at] + other[at])
}

/// The numbers of the slots in a range, which must consist of whole slots.
pub(super) const fn slots_of(range: RingRange) -> Range<u32> {
    range.start().slot_number()..range.last().slot_number() + 1
}
