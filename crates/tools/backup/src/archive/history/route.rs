//! Pure. Follows a key from shard to shard, and so tells which segments can have its changes.

use std::collections::BTreeMap;
use std::rc::Rc;

use ring::RangeSet;
use store::RecordKey;

use crate::archive::point::RestorePoint;
use crate::archive::segment::Segment;
use crate::layout::BackupId;
use crate::loss::Loss;

/// The logs that lead to a point, for one place at which the key may be stored.
#[derive(Debug)]
pub(super) struct Leg {
    pub(super) key: RecordKey,
    /// The log of the owner at the point.
    pub(super) log: Vec<Segment>,
    /// The log of the owner at the previous point, if that was another shard.
    pub(super) former_log: Option<Vec<Segment>>,
    /// Whether these have all writes since the previous point. Others are only in a base.
    pub(super) is_complete: bool,
    /// Whether one of the owners has lost its data since the previous point.
    pub(super) is_lost: bool,
}

/// The ranges of the shards, which a manifest lists only if they are new.
#[derive(Debug, Default)]
pub(super) struct Route {
    previous: Option<BackupId>,
    ranges: BTreeMap<String, Rc<RangeSet>>,
    /// What was lost directly before the first point of a chain, which has no earlier ranges.
    pub(super) lost_ranges: Vec<(BackupId, RangeSet)>,
}

impl Route {
    /// Moves on to a later point. A key whose owner is unknown gets no leg.
    pub(super) fn advance(
        &mut self,
        point: &RestorePoint,
        keys: Vec<RecordKey>,
        losses: &[Loss],
    ) -> Vec<Leg> {
        let mut before = std::mem::take(&mut self.ranges);
        if self.previous.replace(point.name.id) != point.name.previous {
            before.clear();
        }
        for shard in &point.shards {
            let listed = shard.ranges.clone().map(|ranges| Rc::new(RangeSet::from(ranges)));
            let ranges = listed.or_else(|| before.get(&shard.name).cloned());
            self.ranges.extend(ranges.map(|ranges| (shard.name.clone(), ranges)));
        }
        let previous_ms = point.name.previous.map_or(0, BackupId::unix_ms);
        // An idle cluster also starts a base long after its previous point, but has lost no log.
        let has_paused =
            point.name.follows_gap || point.shards.iter().any(|it| !before.contains_key(&it.name));
        let shard = |name: &str| point.shards.iter().find(|it| it.name == name);
        let leg = |key: RecordKey| {
            let owner = shard(owner_of(&self.ranges, &key)?)?;
            let former_name = owner_of(&before, &key);
            let former = former_name.and_then(shard);
            let has_moved = former_name.is_some_and(|name| name != owner.name);
            let former_log = has_moved.then(|| former.map(|it| it.log.clone()).unwrap_or_default());
            let is_complete = former.is_some_and(|former| {
                !has_paused || former.base.started_ms.max(owner.base.started_ms) <= previous_ms
            });
            let lost = losses.iter().filter(|it| it.after == point.name.id);
            let mut lost = lost.map(|it| it.accepted.shard.as_str());
            let mut earlier = self.lost_ranges.iter().filter(|(id, _)| *id == point.name.id);
            let is_lost = lost.any(|name| name == owner.name || former_name == Some(name))
                || earlier.any(|(_, ranges)| ranges.contains(key.point()));
            Some(Leg { key, log: owner.log.clone(), former_log, is_complete, is_lost })
        };
        keys.into_iter().filter_map(leg).collect()
    }
}

fn owner_of<'a>(ranges: &'a BTreeMap<String, Rc<RangeSet>>, key: &RecordKey) -> Option<&'a str> {
    ranges.iter().find(|(_, owned)| owned.contains(key.point())).map(|(name, _)| name.as_str())
}
