//! Pure. The ring as the console draws it: who owns each range, and who is about to.

use std::collections::BTreeMap;

use ring::{Point, RangeMap, RingRange};
use serde::Serialize;

use crate::routing::table::Table;

/// The current and the desired ownership of the whole ring.
#[derive(Debug, Serialize)]
pub(crate) struct RingLayout {
    /// A digest of the shards and ranges, so that all routers agree on it.
    pub(crate) version: String,
    /// The members in join order, then the other shards.
    shards: Vec<String>,
    ranges: Vec<Range>,
    /// The exact [`Table::assignment`], which is too slow to compute for each lookup.
    #[serde(skip)]
    pub(crate) assignment: RangeMap<String>,
}

/// A range's start, its owner, and the shard that should own it if that is another. It ends where
/// the next one starts. Single precision is plenty for drawing, and halves the JSON.
type Range = (f32, Option<usize>, Option<usize>);

impl RingLayout {
    pub(crate) fn of(table: &Table) -> Self {
        let members = table.document.iter().flat_map(|document| &document.members);
        let mut shards: Vec<String> = members.map(|member| member.name.clone()).collect();
        for shard in &table.shards {
            if !shards.iter().any(|name| **name == *shard.name) {
                shards.push(shard.name.to_string());
            }
        }
        let assignment = table.assignment();
        let owned = table.owners.iter().map(|(range, _)| range);
        let all = owned.chain(assignment.iter().map(|(range, _)| range)).chain([RingRange::FULL]);
        let mut starts: Vec<Point> =
            all.flat_map(|range| [Some(range.start()), range.last().next()]).flatten().collect();
        starts.sort_unstable();
        starts.dedup();
        let indexes: BTreeMap<&str, usize> = shards.iter().map(String::as_str).zip(0..).collect();
        let index = |name: &str| indexes.get(name).copied();
        let range = |start: Point| {
            let owner = table.claimant(start).and_then(index);
            let target = assignment.get(start).and_then(|name| index(name));
            (position(start) as f32, owner, target.filter(|_| target != owner))
        };
        let mut ranges: Vec<Range> = starts.into_iter().map(range).collect();
        ranges.dedup_by_key(|(_, owner, target)| (*owner, *target));
        let content = serde_json::to_vec(&(&shards, &ranges)).unwrap_or_default();
        Self { version: Point::of(&content).to_string(), shards, ranges, assignment }
    }
}

/// The fraction of the ring that lies before `point`.
pub(crate) fn position(point: Point) -> f64 {
    point.0 as f64 / u128::MAX as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::table::tests::{membership, view};

    const QUARTER: u128 = 1 << 126;

    #[test]
    fn every_point_has_its_owner_and_its_target() {
        let mut membership = membership();
        membership.document = membership.document.with_member_removed("kv-0").unwrap();
        membership.shards.remove("kv-2");
        let views = [view(0, &[(0, QUARTER, 1, false)]), view(1, &[(3 * QUARTER, !0, 1, true)])];
        let table = Table::build(&membership, &views.into());
        let (layout, assignment) = (RingLayout::of(&table), table.assignment());
        assert_eq!(layout.shards, ["kv-1", "kv-2", "kv-0"]);
        let name = |index: Option<usize>| index.map(|index| &*layout.shards[index]);
        for point in (0..200_u8).map(|key| Point::of(&[key])).chain([Point::MIN, Point::MAX]) {
            let found = layout.ranges.iter().rfind(|range| f64::from(range.0) <= position(point));
            let (_, owner, target) = *found.unwrap();
            assert_eq!(name(owner), table.claimant(point), "{point}");
            assert_eq!(name(target.or(owner)), assignment.get(point).map(String::as_str));
            assert_ne!(owner, target);
        }
        assert_eq!(RingLayout::of(&Table::default()).ranges, [(0.0, None, None)]);
    }

    #[test]
    fn the_version_changes_only_with_the_layout() {
        let version = |claim| {
            let views = BTreeMap::from([view(0, &[claim])]);
            RingLayout::of(&Table::build(&membership(), &views)).version
        };
        assert_eq!(version((0, QUARTER, 1, false)), version((0, QUARTER, 2, true)));
        assert_ne!(version((0, QUARTER, 1, false)), version((0, 2 * QUARTER, 1, false)));
    }
}
