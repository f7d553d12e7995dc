//! Pure. Compares two assignments of ranges to shards and lists the ranges that change owner.

use std::collections::BTreeMap;

use crate::{RangeMap, RangeSet, RingRange};

/// Ranges that move from one shard to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The shard that owns the ranges now.
    pub source: String,
    /// The shard that should own them.
    pub target: String,
    /// The ranges to move. Never empty.
    pub ranges: RangeSet,
}

/// Returns one move for each (source, target) pair, sorted by shard name. Points that have an owner
/// in only one of the two maps are ignored.
#[must_use]
pub fn diff(from: &RangeMap<String>, to: &RangeMap<String>) -> Vec<Move> {
    let mut moves: BTreeMap<(&str, &str), Vec<RingRange>> = BTreeMap::new();
    for (range, source, target) in
        from.intersect_with(to).filter(|(_, source, target)| source != target)
    {
        moves.entry((source, target)).or_default().push(range);
    }
    moves
        .into_iter()
        .map(|((source, target), ranges)| Move {
            source: source.to_owned(),
            target: target.to_owned(),
            ranges: ranges.into_iter().collect(),
        })
        .collect()
}

#[cfg(test)]
mod tests;
