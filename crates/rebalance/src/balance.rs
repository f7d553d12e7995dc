//! Pure. Chooses tokens by the measured size and load of the shards (ADR 51).
//!
//! The ring is cut into pieces: each heavy slot, and stretches of ordinary slots between them.
//! [`packing`] assigns those pieces to the members, and leaves as many as it can where they are.

mod measurement;
mod packing;
mod schedule;
#[cfg(test)]
mod tests;

use std::array;
use std::collections::BTreeMap;
use std::ops::Range;

use ring::{
    Feature, MAX_CHOSEN_TOKENS, Placement, Point, RangeMap, Ring, RingDocument, RingRange, SLOTS,
};

use crate::status::ChangeError;
pub(crate) use measurement::Measurement;
use measurement::{BYTES, LOAD, Weight, add, slots_of};
use packing::Item;
pub use schedule::AutoBalance;
pub(crate) use schedule::Schedule;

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
/// The planner assumes this much more data, spread evenly, so that empty ranges are shared too.
const PRIOR_SHARE: f64 = 0.01;
/// Hashed tokens are kept if they move at most this many times the bytes that chosen ones would.
const MAX_HASHED_COST: f64 = 1.1;
/// A balance must remove this much of the imbalance, so that noise cannot move data back and forth.
const MIN_GAIN_SHARE: f64 = 0.3;
/// The least and the most that this share amounts to, as fractions of the mean.
const MIN_GAIN_BOUNDS: (f64, f64) = (0.05, 0.1);

/// The bytes that each shard can receive. There is no limit for a shard that is not listed.
pub(crate) type Room = BTreeMap<String, f64>;

/// Checks that the tokens of this ring may be chosen.
pub(crate) fn check_supported(document: &RingDocument) -> Result<(), ChangeError> {
    match document.placement {
        Placement::Classic => Err(ChangeError::ClassicPlacement),
        Placement::Balanced if document.allows(Feature::ChosenTokens) => Ok(()),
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
    room: &Room,
) -> RingDocument {
    if measured.is_even() && !next.has_chosen_tokens() {
        return next;
    }
    let Some((chosen, assignment)) = choose(&next, measured, room) else { return next };
    let Ok(hashed) = Ring::from_document(&next).map(|ring| ring.assignment()) else { return next };
    let n_members = next.members.len();
    let received = measured.bytes_received(&hashed);
    let fits = received.iter().all(|(name, bytes)| room.get(name).is_none_or(|room| bytes <= room));
    let chosen_cost: f64 = measured.bytes_received(&assignment).values().sum();
    let allowed_cost = MAX_HASHED_COST * chosen_cost + GRAIN * measured.mean(n_members)[BYTES];
    let is_as_good = fits
        && measured.imbalance(&hashed, n_members) <= TOLERATED
        && received.values().sum::<f64>() <= allowed_cost
        // Otherwise, nothing says that the ranges without data are shared fairly.
        && !next.has_chosen_tokens();
    if is_as_good { next } else { chosen }
}

/// Returns the next document, with tokens moved between its members. Returns `None` if they are
/// balanced, or if no move would help enough.
pub(crate) fn improve(
    document: &RingDocument,
    measured: &Measurement,
    room: &Room,
) -> Option<RingDocument> {
    let n_members = document.members.len();
    let before = measured.imbalance(measured.ownership(), n_members);
    if before <= TOLERATED {
        return None;
    }
    let (chosen, assignment) = choose(document, measured, room)?;
    is_worthwhile(before, measured.imbalance(&assignment, n_members)).then_some(chosen)
}

fn is_worthwhile(before: f64, after: f64) -> bool {
    let (least, most) = MIN_GAIN_BOUNDS;
    before - after >= (MIN_GAIN_SHARE * (before - 1.0)).clamp(least, most)
}

/// Returns a balanced document with these members, and its assignment. Returns `None` if a member
/// would get nothing, or if even the present ranges are too many for chosen tokens.
fn choose(
    document: &RingDocument,
    measured: &Measurement,
    room: &Room,
) -> Option<(RingDocument, RangeMap<String>)> {
    let names: Vec<&String> = document.members.iter().map(|member| &member.name).collect();
    let planner = Planner::new(&names, measured, room);
    // Without cuts, the number of ranges cannot grow.
    let assignment = [GRAIN, f64::INFINITY]
        .into_iter()
        .map(|grain| planner.assign(grain))
        .find(|assignment| assignment.len() <= MAX_CHOSEN_TOKENS)?;
    Some((document.with_assignment(&assignment).ok()?, assignment))
}

/// Adjacent slots that stay together.
struct Piece<'a> {
    slots: Range<u32>,
    owner: &'a String,
    weight: Weight,
}

struct Planner<'a> {
    names: &'a [&'a String],
    measured: &'a Measurement,
    room: Vec<f64>,
    /// The bytes that are assumed in every slot, on top of the measured ones.
    prior: f64,
    /// What a shard should end up with.
    level: Weight,
}

impl<'a> Planner<'a> {
    fn new(names: &'a [&'a String], measured: &'a Measurement, room: &Room) -> Self {
        let room = names.iter().map(|name| room.get(*name).copied().unwrap_or(f64::INFINITY));
        let prior_bytes = (PRIOR_SHARE * measured.total()[BYTES]).max(1.0);
        Self {
            names,
            measured,
            room: room.collect(),
            prior: prior_bytes / f64::from(SLOTS),
            level: measured.level(names.len(), prior_bytes),
        }
    }

    /// Assigns the ring to the members, in pieces of about `grain` times the level.
    fn assign(&self, grain: f64) -> RangeMap<String> {
        let pieces = self.cut(grain);
        let indexes: BTreeMap<&String, usize> = self.names.iter().copied().zip(0..).collect();
        let items = pieces.iter().map(|piece| Item {
            // A slot above the level fills a shard, however large it is.
            weight: array::from_fn(|at| (piece.weight[at] / self.level[at]).min(1.0)),
            bytes: piece.weight[BYTES],
            home: indexes.get(piece.owner).copied(),
        });
        let items: Vec<Item> = items.collect();
        let target = self.target(&items);
        let pack = |strategy| {
            let bins = packing::pack(&items, &self.room, target, strategy);
            let owned = pieces.iter().zip(bins).filter_map(|(piece, bin)| {
                Some((range_of(&piece.slots)?, (*self.names.get(bin)?).clone()))
            });
            let assignment: RangeMap<String> = owned.collect();
            (self.measured.imbalance(&assignment, self.names.len()), assignment)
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
    fn cut(&self, grain: f64) -> Vec<Piece<'a>> {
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
        add(self.measured.weigh(slots), prior)
    }
}

fn range_of(slots: &Range<u32>) -> Option<RingRange> {
    RingRange::new(Point::of_slot(slots.start), Point::of_slot(slots.end - 1).slot().last())
}
