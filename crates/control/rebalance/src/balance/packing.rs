//! Pure. Packs items into bins so that none is overloaded, while moving few bytes.
//!
//! The problem is NP-hard, so this is a heuristic in three steps:
//! 1. Large items are placed in descending order. Each stays at home if it fits beside the larger
//!    ones, and otherwise goes to the emptiest bin in which it does.
//! 2. Overloaded bins give away small items, the cheapest first, while that lowers the sum of the
//!    squared overloads. An item that has left home already is free to move again.
//! 3. Small items return home where there is room left.

use std::array;

use super::GRAIN;
use super::measurement::{BYTES, LOAD, Weight, add};

/// The size at which an item is large. Smaller ones can fill the gaps between those.
const MIN_LARGE_SIZE: f64 = 0.1;
/// How full large items may make a bin.
const MAX_LARGE_FILL: f64 = 1.06;
/// A large item that fits nowhere leaves home only for a bin that would be this much less full.
const HOME_ADVANTAGE: f64 = 0.03;
/// A move may add at most this share of the penalty that it removes.
const MAX_PENALTY_SHARE: f64 = 0.8;
/// Maximum number of passes over the bins in step 2, with and without overshooting.
const MAX_PASSES: usize = 8;

/// Something that cannot be split.
#[derive(Clone)]
pub(super) struct Item {
    /// Its weight, as a fraction of what each bin should hold.
    pub(super) weight: Weight,
    /// The cost of moving it.
    pub(super) bytes: f64,
    /// Its part of the ring, as a multiple of an even share.
    pub(super) share: f64,
    /// The bin that has it now, unless that is being removed.
    pub(super) home: Option<usize>,
}

impl Item {
    fn size(&self) -> f64 {
        fill(self.weight)
    }

    /// How full a bin would be with this item, in the respects in which the item matters.
    fn fill_with(&self, weight: Weight) -> f64 {
        let sum = add(weight, self.weight);
        fill(array::from_fn(|at| if self.weight[at] >= GRAIN { sum[at] } else { 0.0 }))
    }
}

/// How the large items are placed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Strategy {
    MoveLittle,
    /// Each goes to the bin that has the least of the larger ones, wherever it is now.
    PackTightly,
}

/// Returns the bin of each item. The limits of a bin are exceeded only for an item that has no home
/// and fits nowhere. Bins are relieved down to `target`.
pub(super) fn pack(
    mut items: Vec<Item>,
    bins: Vec<Bin>,
    target: f64,
    strategy: Strategy,
) -> Vec<usize> {
    shed_excess_shares(&mut items, &bins, target);
    let items = &items[..];
    let unavoidable = unavoidable_weights(items, &bins);
    let mut packing = Packing { items, bins, places: vec![None; items.len()], target };
    let mut order: Vec<usize> = (0..items.len()).collect();
    order.sort_by(|a, b| items[*b].size().total_cmp(&items[*a].size()));
    let (large, small) =
        order.split_at(order.partition_point(|it| items[*it].size() >= MIN_LARGE_SIZE));
    for (index, item) in items.iter().enumerate() {
        if let Some(home) = item.home {
            packing.put(index, home);
        }
    }
    packing.place_large(large, unavoidable, strategy);
    for &index in small.iter().filter(|index| items[**index].home.is_none()) {
        let bin = packing.cheapest_bin(index).map_or_else(|| packing.roomiest_bin(), |it| it.0);
        packing.put(index, bin);
    }
    for may_overshoot in [false, true] {
        for _ in 0..MAX_PASSES {
            if !packing.relieve_all(small, may_overshoot) {
                break;
            }
        }
    }
    packing.return_home(small);
    packing.places.into_iter().map(Option::unwrap_or_default).collect()
}

fn fill(weight: Weight) -> f64 {
    weight.into_iter().fold(0.0, f64::max)
}

/// The weight for which the large items must leave room in each bin.
fn unavoidable_weights(items: &[Item], bins: &[Bin]) -> Vec<Weight> {
    let n_bins = bins.len() as f64;
    let small = || items.iter().filter(|item| item.size() < MIN_LARGE_SIZE);
    // Every bin needs its share of the ordinary data, and so gets that load.
    let load: f64 = small().map(|item| item.weight[LOAD].min(item.weight[BYTES])).sum();
    // It also gets the part of the ring that the others may not have, and the data in it.
    let min_share = (n_bins - bins.iter().skip(1).map(|bin| bin.spare_share).sum::<f64>()).max(0.0);
    let bytes: f64 = small().map(|item| item.weight[BYTES].min(item.share)).sum();
    bins.iter().map(|bin| add(bin.weight, [min_share * bytes / n_bins, load / n_bins])).collect()
}

/// Takes parts of the ring from the bins that have too much of it: the densest while they also have
/// too much data, and then the lightest. Light parts alone would use up the other bins' shares, so
/// that no data could follow.
fn shed_excess_shares(items: &mut [Item], bins: &[Bin], target: f64) {
    let mut by_home: Vec<Vec<&mut Item>> = bins.iter().map(|_| Vec::new()).collect();
    for item in items {
        if let Some(home) = item.home {
            by_home[home].push(item);
        }
    }
    for (bin, mut items) in bins.iter().zip(by_home) {
        items.sort_by(|one, other| {
            (other.size() / other.share).total_cmp(&(one.size() / one.share))
        });
        let is_small = |item: &Item| item.size() < MIN_LARGE_SIZE;
        let small = items.iter().filter(|item| is_small(item)).map(|item| item.weight[BYTES]);
        let mut excess_bytes = bin.weight[BYTES] + small.sum::<f64>() - target;
        let mut excess_share = items.iter().map(|item| item.share).sum::<f64>() - bin.spare_share;
        let min_density = items.last().map_or(0.0, |item| item.weight[BYTES] / item.share);
        let mut spare_share = bin.spare_share;
        for item in items {
            let is_excess = excess_share > 0.0
                && is_small(item)
                && item.weight[BYTES] + min_density * excess_share <= excess_bytes;
            if is_excess || spare_share < item.share {
                item.home = None;
                excess_bytes -= item.weight[BYTES];
                excess_share -= item.share;
            } else {
                spare_share -= item.share;
            }
        }
    }
}

#[derive(Clone)]
pub(super) struct Bin {
    pub(super) weight: Weight,
    /// The bytes that it can still receive. Items that leave free none, since they leave later.
    pub(super) room: f64,
    /// How much more of the ring it may get.
    pub(super) spare_share: f64,
}

struct Packing<'a> {
    items: &'a [Item],
    bins: Vec<Bin>,
    /// The bin of each item.
    places: Vec<Option<usize>>,
    target: f64,
}

impl Packing<'_> {
    fn put(&mut self, index: usize, bin: usize) {
        let item = &self.items[index];
        let previous = self.places[index].replace(bin);
        for (bin, sign) in previous.map(|bin| (bin, -1.0)).into_iter().chain([(bin, 1.0)]) {
            let bytes = if item.home == Some(bin) { 0.0 } else { item.bytes };
            let Bin { weight, room, spare_share } = &mut self.bins[bin];
            *weight = add(*weight, item.weight.map(|it| sign * it));
            *room -= sign * bytes;
            *spare_share -= sign * item.share;
        }
    }

    /// Whether a bin has the disk space for an item, and may have its part of the ring.
    fn has_room(&self, bin: usize, index: usize) -> bool {
        let item = &self.items[index];
        let Bin { room, spare_share, .. } = self.bins[bin];
        self.places[index] == Some(bin)
            || item.share <= spare_share && (item.home == Some(bin) || item.bytes <= room)
    }

    fn bins_with_room(&self, index: usize) -> impl Iterator<Item = usize> {
        (0..self.bins.len()).filter(move |bin| self.has_room(*bin, index))
    }

    fn roomiest_bin(&self) -> usize {
        let rank = |bin: &Bin| [f64::from(bin.spare_share < GRAIN), -bin.room, 0.0];
        lowest(self.bins.iter().map(rank).enumerate()).map_or(0, |(bin, _)| bin)
    }

    /// `placed` has the weight with which each bin starts.
    fn place_large(&mut self, large: &[usize], mut placed: Vec<Weight>, strategy: Strategy) {
        let harmless_fill = if strategy == Strategy::MoveLittle { MAX_LARGE_FILL } else { 0.0 };
        for &index in large {
            let item = &self.items[index];
            let rank = |bin: usize| {
                let is_home = item.home == Some(bin);
                let fill_of_large = item.fill_with(placed[bin]);
                let is_over = fill_of_large > harmless_fill;
                let advantage = if is_home { HOME_ADVANTAGE } else { 0.0 };
                let excess = if is_over { fill_of_large - advantage } else { 0.0 };
                [excess, f64::from(!is_home), item.fill_with(self.bins[bin].weight)]
            };
            let best = lowest(self.bins_with_room(index).map(|bin| (bin, rank(bin))));
            let bin = best.map_or_else(|| self.roomiest_bin(), |(bin, _)| bin);
            placed[bin] = add(placed[bin], item.weight);
            self.put(index, bin);
        }
        self.undo_futile_moves(large, &mut placed);
    }

    /// Returns a large item home if later ones have made its new bin just as full. `placed` has the
    /// weight of the large items in each bin.
    fn undo_futile_moves(&mut self, large: &[usize], placed: &mut [Weight]) {
        for &index in large.iter().rev() {
            let item = &self.items[index];
            let Some((home, bin)) = item.home.zip(self.places[index]) else { continue };
            let others = add(placed[bin], item.weight.map(|it| -it));
            if home != bin && item.fill_with(placed[home]) <= item.fill_with(others) + GRAIN {
                placed[bin] = others;
                placed[home] = add(placed[home], item.weight);
                self.put(index, home);
            }
        }
    }

    fn overload(&self, weight: Weight) -> Weight {
        weight.map(|it| (it - self.target).max(0.0))
    }

    /// How much the penalty of a bin changes if `change` is added to its weight.
    fn penalty_change(&self, bin: usize, change: Weight) -> f64 {
        let penalty = |weight| self.overload(weight).iter().map(|it| it * it).sum::<f64>();
        let weight = self.bins[bin].weight;
        penalty(add(weight, change)) - penalty(weight)
    }

    /// Returns the other bin to which an item adds the least penalty, and that penalty.
    fn cheapest_bin(&self, index: usize) -> Option<(usize, f64)> {
        let item = &self.items[index];
        let others = self.bins_with_room(index).filter(|bin| self.places[index] != Some(*bin));
        let rank = |bin: usize| {
            let weight = self.bins[bin].weight;
            // What matters is how full the bin is in those respects in which the item weighs.
            let crowding: f64 = (0..weight.len()).map(|at| weight[at] * item.weight[at]).sum();
            // A bin that has used up its share of the ring could no longer be filled.
            let spare_share = Some(self.bins[bin].spare_share).filter(|share| share.is_finite());
            let crowding = crowding - spare_share.unwrap_or(0.0) * item.share;
            [self.penalty_change(bin, item.weight), f64::from(item.home != Some(bin)), crowding]
        };
        lowest(others.map(|bin| (bin, rank(bin)))).map(|(bin, [penalty, ..])| (bin, penalty))
    }

    /// Runs one pass of step 2, the fullest bin first, and returns whether anything moved.
    fn relieve_all(&mut self, small: &[usize], may_overshoot: bool) -> bool {
        let mut contents = vec![Vec::new(); self.bins.len()];
        for &index in small {
            if let Some(bin) = self.places[index] {
                contents[bin].push(index);
            }
        }
        let mut bins: Vec<_> = contents.into_iter().enumerate().collect();
        bins.sort_by(|(a, _), (b, _)| {
            fill(self.bins[*b].weight).total_cmp(&fill(self.bins[*a].weight))
        });
        let mut has_moved = false;
        for (bin, contents) in bins {
            has_moved |= self.relieve(bin, contents, may_overshoot);
        }
        has_moved
    }

    /// Moves some of `contents`, which are in descending order of size, out of a bin.
    fn relieve(&mut self, bin: usize, mut contents: Vec<usize>, may_overshoot: bool) -> bool {
        let is_overloaded = self.overload(self.bins[bin].weight).map(|it| f64::from(it > 0.0));
        let relief_per_byte = |item: &Item| {
            let relief: Weight = array::from_fn(|at| item.weight[at] * is_overloaded[at]);
            let cost = if item.home == Some(bin) { item.weight[BYTES] } else { 0.0 };
            if cost > 0.0 { relief.iter().sum::<f64>() / cost } else { f64::INFINITY }
        };
        let items = self.items;
        contents
            .sort_by(|a, b| relief_per_byte(&items[*b]).total_cmp(&relief_per_byte(&items[*a])));
        let mut has_moved = false;
        for index in contents {
            let item = &items[index];
            let weight = self.bins[bin].weight;
            let overload = self.overload(weight);
            let is_needed_whole = (0..weight.len())
                .any(|at| overload[at] > 0.0 && item.weight[at] <= overload[at] + GRAIN);
            if !(is_needed_whole || may_overshoot && fill(weight) > MAX_LARGE_FILL) {
                continue;
            }
            let saved = -self.penalty_change(bin, item.weight.map(|it| -it));
            if let Some((other, added)) = self.cheapest_bin(index)
                && added < MAX_PENALTY_SHARE * saved
            {
                self.put(index, other);
                has_moved = true;
            }
        }
        has_moved
    }

    fn return_home(&mut self, small: &[usize]) {
        for &index in small {
            let Item { weight, home, .. } = self.items[index];
            if let Some(home) = home.filter(|home| self.places[index] != Some(*home))
                && self.has_room(home, index)
                && self.penalty_change(home, weight) <= 0.0
            {
                self.put(index, home);
            }
        }
    }
}

/// Returns the first bin with the lowest rank.
fn lowest(ranked: impl Iterator<Item = (usize, [f64; 3])>) -> Option<(usize, [f64; 3])> {
    ranked.reduce(|best, next| if next.1 < best.1 { next } else { best })
}
