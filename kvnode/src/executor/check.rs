//! Pure. Decides whether this shard may serve a command on a given point.

use ring::{Point, RangeSet, RingRange};
use router_protocol::RangeRefusal;

use super::range_table::RangeTable;

/// Returns the served range that contains `point`, or the reason why the point is not served.
pub(super) fn check_point(
    range_table: &RangeTable,
    point: Point,
) -> Result<RingRange, RangeRefusal> {
    if let Some(reason) = range_table.admission.refusal() {
        return Err(RangeRefusal::Loading(reason.to_owned()));
    }
    match range_table.ranges.entry(point) {
        Some((range, claim)) if claim.frozen => Err(RangeRefusal::Frozen(range)),
        Some((range, _)) => Ok(range),
        None => {
            let given = range_table.given.get(point);
            Err(RangeRefusal::Moved {
                range: range_table.gap(point),
                epoch: given.map_or(0, |given| given.epoch),
                owner: given.map(|given| given.target.name.clone()),
            })
        }
    }
}

/// Like [`check_point`], but also rejects ranges that are blocked on the connection. They stay
/// blocked until the router sends RINGKV.RESUME, even if they are served again, so that no command
/// overtakes an earlier, rejected one.
pub(super) fn check_unblocked(
    range_table: &RangeTable,
    blocked_ranges: &RangeSet,
    point: Point,
) -> Result<RingRange, RangeRefusal> {
    let range = check_point(range_table, point)?;
    match blocked_ranges.range_of(point) {
        Some(blocked_range) => Err(RangeRefusal::Frozen(blocked_range)),
        None => Ok(range),
    }
}
