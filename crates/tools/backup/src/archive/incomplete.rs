//! Shell. Finds the newest point whose files have all arrived. A bucket is replicated in no order,
//! so its replica can have a manifest before the files that it needs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};

use super::catalog::{Archive, MAX_CONCURRENT_FILES, peek};
use super::names::{PointName, hour_of, segment_name};
use super::recipe::Recipe;
use crate::error::Error;
use crate::layout::BackupId;

/// Losing more than this is for the user to decide.
const MAX_SKIPPED_MS: u64 = 60_000;

/// Whether `point` may be restored in place of `head`. An idle cluster's points are a little over a
/// minute apart, so the direct predecessor counts too.
fn may_replace(point: &PointName, head: &PointName) -> bool {
    let is_recent = point.unix_ms().saturating_add(MAX_SKIPPED_MS) >= head.unix_ms();
    let is_adjacent = head.previous == Some(point.id) && !head.follows_gap;
    point.id <= head.id && (is_recent || is_adjacent)
}

/// The newest point that lacks no file of the last minute up to `head`, or else `head`. Any other
/// fault is left to the restore, which authenticates and checks every file.
pub(super) async fn newest_complete(
    archive: &Archive<'_>,
    head: PointName,
) -> Result<BackupId, Error> {
    let Archive { storage, path, timeline, .. } = archive;
    let names = timeline.points().iter().filter(|name| may_replace(name, &head));
    let reads = stream::iter(names).map(|name| peek(storage, path, *name));
    let mut reads = reads.buffered(MAX_CONCURRENT_FILES);
    let mut points = BTreeMap::new();
    while let Some(read) = reads.next().await {
        let point = match read {
            Err(Error::Unusable { .. }) => return Ok(head.id),
            read => read?.0,
        };
        points.insert(point.name.id, point);
    }
    let segments = points.values().flat_map(|point| point.segments());
    let hours = BTreeSet::from_iter(segments.map(|segment| hour_of(segment.id.unix_ms())));
    let mut present = BTreeSet::new();
    for hour in hours {
        present.extend(storage.files(&format!("{}/{hour}", path.segments())).await?.into_keys());
    }
    for point in points.values().rev().filter(|point| timeline.is_restorable(point.name.id)) {
        let mut recipe = Recipe::new(point.clone());
        let mut recent = timeline.chain(point.name).map_while(|name| points.get(&name.id));
        if recent.any(|earlier| recipe.add(earlier).is_err()) {
            break;
        }
        if recipe.files().all(|(_, segment)| present.contains(&segment_name(segment.id))) {
            return Ok(point.name.id);
        }
    }
    Ok(head.id)
}
