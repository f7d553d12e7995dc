//! Pure. Chooses tokens by the measured size and load of the shards (ADR 1).
//!
//! The ring is cut into pieces: each heavy slot, and stretches of ordinary slots between them.
//! [`packing`] assigns those pieces to the members, and leaves as many as it can where they are.

mod distribution;
mod history;
mod measurement;
mod packing;
mod schedule;
#[cfg(test)]
mod tests;

use std::array;
use std::collections::BTreeMap;
use std::ops::Range;

use ring::{
    ClusterVersion, MAX_CHOSEN_TOKENS, Placement, Point, RangeMap, RingDocument, RingRange, SLOTS,
};

use crate::space::Space;
use crate::status::ChangeError;
use crate::view::assignment_of;
use distribution::{Distribution, slots_of};
pub(crate) use history::LoadHistory;
pub(crate) use measurement::Measurement;
use measurement::{BYTES, LOAD, Weight, add};
use packing::{Bin, Item};
pub use schedule::AutoBalance;
pub(crate) use schedule::{Due, Schedule};

/// A cluster is balanced while no shard exceeds the mean by more than this factor. It is below
/// the promised 1.1, to allow for errors of measurement.
const TOLERATED: f64 = 1.09;
/// The factor down to which an overloaded shard is relieved. A lower one would move more data, and
/// a higher one would let noise start the next balance.
const TARGET: f64 = 1.03;
/// How far below the mean the joining shards may end up.
const MAX_JOINER_SHORTFALL: f64 = 0.1;
/// The size of an ordinary piece, as a fraction of the mean.
const GRAIN: f64 = 0.01;
/// The size of a piece without data, as a fraction of an even share of the ring.
const MAX_PIECE_SHARE: f64 = 0.05;
/// The planner assumes this much more data, spread evenly, so that empty ranges are shared too.
const PRIOR_SHARE: f64 = 0.01;
/// Hashed tokens are kept if they move at most this many times the bytes that chosen ones would.
const MAX_HASHED_COST: f64 = 1.1;
/// A balance must remove this much of the imbalance, so that noise cannot move data back and forth.
const MIN_GAIN_SHARE: f64 = 0.3;
/// The least and the most that this share amounts to, as fractions of the mean.
const MIN_GAIN_BOUNDS: (f64, f64) = (0.05, 0.1);
/// A ring is skewed if a shard has more than this many times an even share of it.
const MAX_SHARE: f64 = 1.15;
/// The share that the planner allows on an even ring.
const PLANNED_SHARE: f64 = 1.11;
/// A skewed ring is repaired if the imbalance then stays below this.
const MAX_REPAIRED_IMBALANCE: f64 = 1.06;
/// The fill of a volume, and a shard's commands per second, that are near their limits.
const NEAR_LIMIT: Weight = [0.75, 50_000.0];
/// To be worth it, skewing the ring must lower that fill or rate to this share.
const MAX_RELIEVED_SHARE: f64 = 0.97;

/// The start of the ID of a request that stops a balance, instead of starting one.
pub const CANCEL_BALANCE: &str = "cancel";

/// The shares of the ring that a plan may give the shards. Future keys follow those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shares {
    /// Nearly even ones, unless a volume or a shard would be near its limit.
    Even,
    /// Whichever it takes to balance the present data.
    Any,
}

/// Checks that the tokens of this ring may be chosen.
pub(crate) fn check_supported(document: &RingDocument) -> Result<(), ChangeError> {
    match document.placement {
        Placement::Classic => Err(ChangeError::ClassicPlacement),
        Placement::Balanced if document.version() >= ClusterVersion::V0_3 => Ok(()),
        Placement::Balanced => Err(ChangeError::OlderRing),
    }
}

/// Whether scaling must wait until every shard has counted its data, because there are signs that
/// it is uneven. A large slot looks empty until all of it has been counted.
pub(crate) fn needs_counts(next: &RingDocument, measured: &Measurement) -> bool {
    check_supported(next).is_ok()
        && (next.has_chosen_tokens() || !next.colocated_databases.is_empty() || !measured.is_even())
}

/// Takes a document in which shards have joined or left, and returns the one to commit instead. It
/// is unchanged if its hashed tokens do as well as chosen ones, or if none can be chosen.
pub(crate) fn for_new_members(
    next: RingDocument,
    measured: &Measurement,
    space: &Space,
) -> RingDocument {
    let planner = Planner::new(&next, measured, space);
    let measured = &planner.measured;
    if measured.is_even() && !next.has_chosen_tokens() {
        return next;
    }
    let Some(assignment) = planner.choose(Shares::Even) else { return next };
    let hashed = assignment_of(Some(&next));
    let cost = |assignment| {
        measured.bytes_received(assignment).values().map(|bytes| *bytes as f64).sum::<f64>()
    };
    let allowed_cost =
        MAX_HASHED_COST * cost(&assignment) + GRAIN * measured.mean(next.members.len())[BYTES];
    let is_as_good = planner.fits(&hashed)
        && planner.imbalance(&hashed) <= TOLERATED
        && cost(&hashed) <= allowed_cost
        // Otherwise, nothing says that the ranges without data are shared fairly.
        && !next.has_chosen_tokens();
    if is_as_good { next } else { next.with_assignment(&assignment).unwrap_or(next) }
}

/// Returns the next document, with tokens moved between its members. Returns `None` if they are
/// balanced and the ring is not needlessly skewed, or if no move would help enough.
pub(crate) fn improve(
    document: &RingDocument,
    measured: &Measurement,
    space: &Space,
    shares: Shares,
) -> Option<RingDocument> {
    let planner = Planner::new(document, measured, space);
    let before = planner.imbalance(measured.ownership());
    let is_skewed = skew(document, measured.ownership()) > MAX_SHARE;
    if before <= TOLERATED && !is_skewed {
        return None;
    }
    let assignment = planner.choose(shares).filter(|assignment| planner.fits(assignment))?;
    let after = planner.imbalance(&assignment);
    let is_repair = is_skewed
        && skew(document, &assignment) <= MAX_SHARE
        && after <= before.max(MAX_REPAIRED_IMBALANCE);
    let is_relief = before > TOLERATED && is_worthwhile(before, after);
    (is_repair || is_relief).then(|| document.with_assignment(&assignment).ok())?
}

/// The greatest factor by which a shard exceeds its share of the data, the load or the ring.
pub(crate) fn unevenness(document: &RingDocument, measured: &Measurement, space: &Space) -> f64 {
    let ownership = measured.ownership();
    Planner::new(document, measured, space).imbalance(ownership).max(skew(document, ownership))
}

/// Warns that new keys will be spread unevenly, if these fractions of the ring are skewed.
pub fn skew_warning<'a>(
    shares: impl ExactSizeIterator<Item = (&'a String, f64)>,
) -> Option<String> {
    let even = 1.0 / shares.len() as f64;
    let (shard, share) = shares.max_by(|one, other| one.1.total_cmp(&other.1))?;
    (share > MAX_SHARE * even).then(|| {
        format!(
            "{shard} gets {:.0} % of all new keys instead of {:.0} %; balance again when the data \
             has changed",
            100.0 * share,
            100.0 * even
        )
    })
}

/// The fraction of the ring that each shard owns.
pub(crate) fn ring_shares(assignment: &RangeMap<String>) -> BTreeMap<&String, f64> {
    Distribution::of_ring(1.0, BTreeMap::new()).by_owner(assignment)
}

/// The largest share of the ring, as a multiple of an even one. A ring with hashed tokens counts as
/// even, since its user has chosen how many they are.
fn skew(document: &RingDocument, assignment: &RangeMap<String>) -> f64 {
    let largest = ring_shares(assignment).into_values().fold(0.0, f64::max);
    if document.has_chosen_tokens() { largest * document.members.len() as f64 } else { 1.0 }
}

fn is_worthwhile(before: f64, after: f64) -> bool {
    let (least, most) = MIN_GAIN_BOUNDS;
    before - after >= (MIN_GAIN_SHARE * (before - 1.0)).clamp(least, most)
}

/// Adjacent slots that stay together.
struct Piece<'a> {
    slots: Range<u32>,
    owner: &'a String,
    weight: Weight,
}

struct Planner<'a> {
    names: Vec<&'a String>,
    measured: Measurement,
    space: &'a Space,
    /// The bytes that are assumed in every slot, on top of the measured ones.
    prior: f64,
    /// What a shard should end up with.
    level: Weight,
}

impl<'a> Planner<'a> {
    fn new(document: &'a RingDocument, measured: &Measurement, space: &'a Space) -> Self {
        let measured = measured.clone().within(&space.limits());
        let prior_bytes = (PRIOR_SHARE * measured.total()[BYTES]).max(1.0);
        Self {
            names: document.members.iter().map(|member| &member.name).collect(),
            space,
            prior: prior_bytes / f64::from(SLOTS),
            level: measured.level(document.members.len(), prior_bytes),
            measured,
        }
    }

    fn imbalance(&self, assignment: &RangeMap<String>) -> f64 {
        self.measured.imbalance(assignment, self.names.len())
    }

    fn fits(&self, assignment: &RangeMap<String>) -> bool {
        self.space.shortages(&self.measured.bytes_received(assignment)).is_empty()
    }

    /// The fullest volume or the busiest shard, as a multiple of [`NEAR_LIMIT`].
    fn pressure(&self, assignment: &RangeMap<String>) -> f64 {
        let fill = self.space.forecast(self.measured.sizes(assignment)).max_fill();
        let loads = self.measured.dimensions[LOAD].by_owner(assignment).into_values();
        loads.map(|load| load / NEAR_LIMIT[LOAD]).fold(fill / NEAR_LIMIT[BYTES], f64::max)
    }

    /// Returns a balanced assignment, on an even ring if that is good enough. Returns `None` if
    /// even the present ranges are too many for chosen tokens.
    fn choose(&self, shares: Shares) -> Option<RangeMap<String>> {
        let with_max_share = |max_share| {
            // Without cuts, the number of ranges cannot grow.
            let mut plans =
                [GRAIN, f64::INFINITY].into_iter().map(|grain| self.assign(grain, max_share));
            plans.find(|assignment| assignment.len() <= MAX_CHOSEN_TOKENS)
        };
        let even = with_max_share(PLANNED_SHARE)?;
        let imbalance = self.imbalance(&even);
        let pressure = self.pressure(&even);
        let is_good_enough =
            imbalance <= MAX_REPAIRED_IMBALANCE || shares == Shares::Even && pressure <= 1.0;
        let fits = self.fits(&even);
        if is_good_enough && fits {
            return Some(even);
        }
        let skewed = with_max_share(f64::INFINITY).filter(|skewed| match shares {
            _ if !fits && self.fits(skewed) => true,
            Shares::Even => self.pressure(skewed) < MAX_RELIEVED_SHARE * pressure,
            Shares::Any => self.imbalance(skewed) < imbalance - GRAIN,
        });
        skewed.or(Some(even))
    }

    fn bins(&self, max_share: f64) -> Vec<Bin> {
        let owners = ring_shares(self.measured.ownership());
        let bin = |name: &&String| Bin {
            weight: array::from_fn(|at| self.measured.handicap(name)[at] / self.level[at]),
            // A joining shard waits for room, rather than staying small for good.
            room: if owners.contains_key(name) { self.space.room(name) } else { f64::INFINITY },
            spare_share: max_share,
        };
        self.names.iter().map(bin).collect()
    }

    /// The part of the ring in these slots, as a multiple of an even share.
    fn share(&self, slots: &Range<u32>) -> f64 {
        slots.len() as f64 * self.names.len() as f64 / f64::from(SLOTS)
    }

    /// Assigns the ring to the members, in pieces of about `grain` times the level.
    fn assign(&self, grain: f64, max_share: f64) -> RangeMap<String> {
        let pieces = self.cut(grain);
        let indexes: BTreeMap<&String, usize> = self.names.iter().copied().zip(0..).collect();
        let items = pieces.iter().map(|piece| Item {
            // A slot above the level fills a shard, however large it is.
            weight: array::from_fn(|at| (piece.weight[at] / self.level[at]).min(1.0)),
            bytes: piece.weight[BYTES],
            share: self.share(&piece.slots),
            home: indexes.get(piece.owner).copied(),
        });
        let items: Vec<Item> = items.collect();
        let target = self.target(&items);
        let pack = |strategy| {
            let bins = packing::pack(items.clone(), self.bins(max_share), target, strategy);
            let owned = pieces.iter().zip(bins).filter_map(|(piece, bin)| {
                Some((range_of(&piece.slots)?, (*self.names.get(bin)?).clone()))
            });
            let assignment: RangeMap<String> = owned.collect();
            (self.imbalance(&assignment), assignment)
        };
        let (imbalance, assignment) = pack(packing::Strategy::MoveLittle);
        if imbalance <= TOLERATED {
            return assignment;
        }
        let (repacked_imbalance, repacked) = pack(packing::Strategy::PackTightly);
        if is_worthwhile(imbalance, repacked_imbalance) { repacked } else { assignment }
    }

    /// What the present shards may keep. Together, they must leave enough for those that join.
    fn target(&self, items: &[Item]) -> f64 {
        let mut is_present = vec![false; self.names.len()];
        items.iter().filter_map(|item| item.home).for_each(|home| is_present[home] = true);
        let n_present = is_present.iter().filter(|it| **it).count() as f64;
        let n_joining = self.names.len() as f64 - n_present;
        if n_joining == 0.0 {
            return TARGET;
        }
        TARGET.min(1.0 + MAX_JOINER_SHORTFALL * n_joining / n_present)
    }

    /// Cuts the ring where its owner changes, around heavy slots, and wherever a piece is full.
    fn cut(&self, grain: f64) -> Vec<Piece<'_>> {
        let mut pieces = Vec::new();
        for (range, owner) in self.measured.ownership().iter() {
            let Range { mut start, end: range_end } = slots_of(range);
            while start < range_end {
                let end = self.end_of_piece(start..range_end, grain);
                pieces.push(Piece { slots: start..end, owner, weight: self.weigh(start..end) });
                start = end;
            }
        }
        pieces
    }

    /// Returns the end of the longest prefix of `slots` that stays within `grain`. It has at least
    /// one slot.
    fn end_of_piece(&self, slots: Range<u32>, grain: f64) -> u32 {
        let fits = |end| {
            let weight = self.weigh(slots.start..end);
            [BYTES, LOAD].iter().all(|at| weight[*at] / self.level[*at] <= grain)
                && self.share(&(slots.start..end)) <= MAX_PIECE_SHARE.max(grain)
        };
        if fits(slots.end) {
            return slots.end;
        }
        let mut fitting = slots.start + 1;
        let mut too_long = slots.end;
        while fitting + 1 < too_long {
            let middle = fitting.midpoint(too_long);
            *(if fits(middle) { &mut fitting } else { &mut too_long }) = middle;
        }
        fitting
    }

    fn weigh(&self, slots: Range<u32>) -> Weight {
        let prior = [self.prior * slots.len() as f64, 0.0];
        add(self.measured.weigh(&slots), prior)
    }
}

fn range_of(slots: &Range<u32>) -> Option<RingRange> {
    RingRange::new(Point::of_slot(slots.start), Point::of_slot(slots.end - 1).slot().last())
}
