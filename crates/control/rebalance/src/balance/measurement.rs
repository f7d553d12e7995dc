//! Pure. Combines the shards' profiles into the size and load of every range of slots.

use std::array;
use std::collections::BTreeMap;
use std::ops::Range;

use ring::{Move, Point, RangeMap, RangeSet, RingDocument, SLOTS, colocated_slot};
use shard_api::{Profile, Weights};

use super::distribution::Distribution;
use crate::status::{Excess, OversizedSlot, PreviewShard};

/// Bytes on disk, and commands per second.
pub(super) type Weight = [f64; 2];
pub(super) const BYTES: usize = 0;
pub(super) const LOAD: usize = 1;

/// Load is ignored unless some shard has this many commands per second.
const MIN_LOAD: f64 = 1_000.0;
/// Load is also ignored if it has just fallen below this share, as after a bulk import.
const MIN_CONTINUING_SHARE: f64 = 0.1;
/// A slot is reported if it alone exceeds the mean by this factor.
const OVERSIZED_FACTOR: f64 = 1.1;
/// A shard gets no more than this share of what its volumes can hold, while others have less.
const COMFORTABLE_FILL: f64 = 0.6;
/// Volumes count as equal unless one lowers the size of its shard by this share.
const MIN_HANDICAP_SHARE: f64 = 0.1;

/// The size and load of a cluster's slots, and their present owners.
#[derive(Clone, Debug)]
pub(crate) struct Measurement {
    ownership: RangeMap<String>,
    /// One for each element of a [`Weight`].
    pub(super) dimensions: [Distribution; 2],
    /// The uncompressed bytes of keys and values, which users are shown.
    logical: Distribution,
    /// The mean size below which differences do not matter, in bytes on disk.
    min_bytes: f64,
    /// The bytes by which each shard on small volumes should stay below the others.
    handicaps: BTreeMap<String, f64>,
    /// Whether the shards are busy, but some have not had their ranges for long enough.
    lacks_load: bool,
    profiles: BTreeMap<String, Profile>,
}

impl Measurement {
    /// `ownership` must cover the ring. An owner without a profile counts as empty. `min_bytes` is
    /// the mean uncompressed size below which differences do not matter.
    pub(crate) fn new(
        ownership: RangeMap<String>,
        profiles: BTreeMap<String, Profile>,
        min_bytes: u64,
    ) -> Self {
        let sum = |figure: fn(&Profile) -> f64| profiles.values().map(figure).sum::<f64>();
        let is_busy = profiles.values().any(|shard| shard.load.total >= MIN_LOAD)
            && sum(|shard| shard.current_load)
                >= MIN_CONTINUING_SHARE * sum(|shard| shard.load.total);
        let is_sampled = profiles.values().all(|shard| shard.is_sampled);
        let combine = |figure: fn(&Profile) -> &Weights, min_mean: f64| {
            Distribution::of_shards(&ownership, &profiles, figure, min_mean * profiles.len() as f64)
        };
        let logical = combine(|shard| &shard.bytes, min_bytes as f64);
        // Compressed and uncompressed sizes cannot be compared.
        let on_disk: fn(&Profile) -> &Weights =
            match profiles.values().all(|shard| shard.stored.is_some()) {
                true => |shard| shard.stored.as_ref().unwrap_or(&shard.bytes),
                false => |shard| &shard.bytes,
            };
        let stored_bytes: f64 = profiles.values().map(|shard| on_disk(shard).total).sum();
        let min_bytes = min_bytes as f64 * stored_bytes.max(1.0) / logical.total().max(1.0);
        let load = (is_busy && is_sampled).then(|| combine(|shard| &shard.load, 0.0));
        Self {
            dimensions: [combine(on_disk, min_bytes), load.unwrap_or_default()],
            ownership,
            logical,
            min_bytes,
            handicaps: BTreeMap::new(),
            lacks_load: is_busy && !is_sampled,
            profiles,
        }
    }

    /// Allows for the bytes that each member's volumes can hold. If some cannot take an even
    /// share, the load is ignored, because it would draw the data back to them.
    pub(super) fn within(mut self, limits: &BTreeMap<String, f64>) -> Self {
        let mut unshared = self.total()[BYTES];
        let fill = COMFORTABLE_FILL.max(unshared / limits.values().sum::<f64>().max(1.0));
        let mut ceilings: Vec<_> =
            limits.iter().map(|(name, limit)| (name, fill * limit)).collect();
        ceilings.sort_by(|one, other| one.1.total_cmp(&other.1));
        let mut level = 0.0;
        for (n_served, (_, ceiling)) in ceilings.iter().enumerate() {
            level = ceiling.min(unshared / (ceilings.len() - n_served) as f64);
            unshared -= level;
        }
        let handicaps = ceilings.into_iter().map(|(name, ceiling)| (name.clone(), level - ceiling));
        self.handicaps =
            handicaps.filter(|(_, bytes)| *bytes > MIN_HANDICAP_SHARE * level).collect();
        if !self.handicaps.is_empty() {
            self.dimensions[LOAD] = Distribution::default();
        }
        self
    }

    pub(crate) const fn ownership(&self) -> &RangeMap<String> {
        &self.ownership
    }

    /// Whether even shares of the ring make for a balance.
    pub(crate) fn is_even(&self) -> bool {
        let mut heavy = self.dimensions.iter().flat_map(Distribution::heavy_slots);
        heavy.next().is_none() && self.handicaps.is_empty()
    }

    pub(super) fn has_load(&self) -> bool {
        self.total()[LOAD] > 0.0
    }

    /// A shard that has not counted all of its ranges yet, if there is one.
    pub(crate) fn uncounted_shard(&self) -> Option<&String> {
        self.profiles.iter().find(|(_, profile)| !profile.is_counted).map(|(name, _)| name)
    }

    /// Whether every shard's size is known, and its load unless that is negligible.
    pub(crate) fn is_complete(&self) -> bool {
        !self.lacks_load && self.uncounted_shard().is_none()
    }

    pub(super) fn weigh(&self, slots: &Range<u32>) -> Weight {
        self.dimensions.each_ref().map(|dimension| dimension.weigh(slots))
    }

    pub(super) fn total(&self) -> Weight {
        self.weigh(&(0..SLOTS))
    }

    /// What a shard counts as holding before it gets any slot.
    pub(super) fn handicap(&self, shard: &str) -> Weight {
        [self.handicaps.get(shard).copied().unwrap_or(0.0), 0.0]
    }

    fn total_with_handicaps(&self) -> Weight {
        add(self.total(), [self.handicaps.values().sum(), 0.0])
    }

    /// The mean over `n_members`, or the least that matters if that is more.
    pub(super) fn mean(&self, n_members: usize) -> Weight {
        let [bytes, load] = self.total_with_handicaps().map(|total| total / n_members as f64);
        [bytes.max(self.min_bytes), load.max(1.0)]
    }

    /// What each of `n_members` should end up with, given `extra_bytes` on top of the measured
    /// ones. A slot that is too large takes a shard for itself, and the others share the rest.
    pub(super) fn level(&self, n_members: usize, extra_bytes: f64) -> Weight {
        let mut sizes: Vec<f64> =
            self.dimensions[BYTES].heavy_slots().map(|(_, size)| size).collect();
        sizes.sort_by(f64::total_cmp);
        let mut bytes = self.total_with_handicaps()[BYTES] + extra_bytes;
        let mut n_sharing = n_members as f64;
        while let Some(size) = sizes.pop_if(|size| n_sharing > 1.0 && *size > bytes / n_sharing) {
            bytes -= size;
            n_sharing -= 1.0;
        }
        // A negligible amount of data must not stand in the way of balancing the load.
        let min_bytes = if self.has_load() { self.min_bytes } else { 0.0 };
        [(bytes / n_sharing).max(min_bytes), self.mean(n_members)[LOAD]]
    }

    /// The greatest factor by which a shard would exceed the mean in size or load. A shard with a
    /// slot above the mean is compared with that slot instead, since no placement can do better.
    pub(super) fn imbalance(&self, assignment: &RangeMap<String>, n_members: usize) -> f64 {
        let ratios = [BYTES, LOAD].into_iter().flat_map(|at| {
            let mean = self.mean(n_members)[at];
            let mut bounds: BTreeMap<Option<&String>, f64> = BTreeMap::new();
            for (slot, weight) in self.dimensions[at].heavy_slots() {
                let bound = bounds.entry(assignment.get(Point::of_slot(slot))).or_insert(mean);
                *bound = bound.max(weight);
            }
            self.dimensions[at].by_owner(assignment).into_iter().map(move |(name, weight)| {
                (weight + self.handicap(name)[at]) / bounds.get(&Some(name)).unwrap_or(&mean)
            })
        });
        ratios.fold(0.0, f64::max)
    }

    /// The bytes that each shard would have on disk.
    pub(crate) fn sizes(&self, assignment: &RangeMap<String>) -> BTreeMap<String, u64> {
        let sizes = self.dimensions[BYTES].by_owner(assignment).into_iter();
        sizes.map(|(name, bytes)| (name.clone(), bytes as u64)).collect()
    }

    /// The uncompressed bytes that a move transfers, unless a sample would estimate them well.
    pub(crate) fn uneven_bytes_of(&self, one: &Move) -> Option<u64> {
        let is_uneven = !self.is_even() || self.logical.heavy_slots().next().is_some();
        is_uneven.then(|| self.logical.weigh_ranges(&one.ranges) as u64)
    }

    /// The uncompressed bytes in these ranges.
    pub(crate) fn bytes_in(&self, ranges: &RangeSet) -> f64 {
        self.logical.weigh_ranges(ranges)
    }

    /// The uncompressed bytes of each heavy slot in a move.
    pub(crate) fn heavy_bytes_of(&self, one: &Move) -> Vec<f64> {
        let slots = self.logical.heavy_slots();
        let moved = slots.filter(|(slot, _)| one.ranges.contains(Point::of_slot(*slot)));
        moved.map(|(_, n_bytes)| n_bytes).collect()
    }

    /// What a move of so many uncompressed bytes takes on disk.
    pub(crate) fn stored_bytes_of(&self, one: &Move, n_bytes: u64) -> u64 {
        let weigh = |bytes: &Distribution| bytes.weigh_ranges(&one.ranges).max(1.0);
        (n_bytes as f64 * weigh(&self.dimensions[BYTES]) / weigh(&self.logical)) as u64
    }

    /// The bytes on disk that each shard would receive on the way to `assignment`.
    pub(super) fn bytes_received(&self, assignment: &RangeMap<String>) -> BTreeMap<String, u64> {
        let mut received: BTreeMap<String, f64> = BTreeMap::new();
        for one in ring::diff(&self.ownership, assignment) {
            *received.entry(one.target).or_default() +=
                self.dimensions[BYTES].weigh_ranges(&one.ranges);
        }
        received.into_iter().map(|(name, bytes)| (name, bytes as u64)).collect()
    }

    /// Compares each of the named shards now, and with `assignment`.
    pub(crate) fn compare(
        &self,
        assignment: &RangeMap<String>,
        names: &[&String],
    ) -> Vec<PreviewShard> {
        let moves = ring::diff(&self.ownership, assignment);
        let logical = self.own_sizes(&self.logical, |shard| Some(&shard.bytes), &moves);
        let stored = self.own_sizes(&self.dimensions[BYTES], |it| it.stored.as_ref(), &moves);
        let loads = [&self.ownership, assignment].map(|it| self.dimensions[LOAD].by_owner(it));
        let shard = |name: &&String| {
            let size = |all: &Option<BTreeMap<String, [f64; 2]>>, at: usize| {
                all.as_ref().map(|all| all.get(*name).map_or(0, |own| own[at].round() as u64))
            };
            let load = loads.each_ref().map(|all| all.get(name).map_or(0, |it| it.round() as u64));
            PreviewShard {
                name: (*name).clone(),
                bytes_before: size(&logical, 0).unwrap_or(0),
                bytes_after: size(&logical, 1).unwrap_or(0),
                stored_bytes_before: size(&stored, 0),
                stored_bytes_after: size(&stored, 1),
                commands_per_second_before: load[0],
                commands_per_second_after: load[1],
            }
        };
        names.iter().map(shard).collect()
    }

    /// The size that each shard reports, and its size after `moves`. A distribution may pool the
    /// shards, so it tells only which share of its source a move takes.
    fn own_sizes(
        &self,
        distribution: &Distribution,
        figure: fn(&Profile) -> Option<&Weights>,
        moves: &[Move],
    ) -> Option<BTreeMap<String, [f64; 2]>> {
        let mut sizes = BTreeMap::new();
        for (name, profile) in &self.profiles {
            sizes.insert(name.clone(), [figure(profile)?.total; 2]);
        }
        let modeled = distribution.by_owner(&self.ownership);
        for one in moves {
            let whole = modeled.get(&one.source).map_or(1.0, |bytes| bytes.max(1.0));
            let [before, after] = sizes.entry(one.source.clone()).or_default();
            let moved = *before * distribution.weigh_ranges(&one.ranges) / whole;
            *after -= moved;
            sizes.entry(one.target.clone()).or_default()[1] += moved;
        }
        Some(sizes)
    }

    /// The slots that prevent a balance among the members of `document`.
    pub(crate) fn oversized_slots(&self, document: &RingDocument) -> Vec<OversizedSlot> {
        let mean = self.mean(document.members.len());
        let mut excesses = BTreeMap::new();
        for (at, excess) in [(LOAD, Excess::Load), (BYTES, Excess::Size)] {
            let slots = self.dimensions[at].heavy_slots();
            let oversized = slots.filter(|(_, weight)| *weight > OVERSIZED_FACTOR * mean[at]);
            excesses.extend(oversized.map(|(slot, _)| (slot, excess)));
        }
        let describe = |(slot, excess): (u32, Excess)| {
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
        excesses.into_iter().filter_map(describe).collect()
    }
}

pub(super) fn add(one: Weight, other: Weight) -> Weight {
    array::from_fn(|at| one[at] + other[at])
}
