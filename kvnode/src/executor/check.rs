//! Pure. The one place that says whether a command on a point may run here.

use ring::{Point, RangeSet, RingRange};
use shard_api::router_protocol::Refusal;

use super::segments::{Admission, Segments};

/// The segment around a point whose commands may run.
pub(super) fn check_point(segments: &Segments, point: Point) -> Result<RingRange, Refusal> {
    if let Admission::Waiting(why) = &segments.admission {
        return Err(Refusal::Loading(why.clone()));
    }
    match segments.ranges.entry(point) {
        Some((range, claim)) if claim.frozen => Err(Refusal::Frozen(range)),
        Some((range, _)) => Ok(range),
        None => {
            let given = segments.given.get(point);
            Err(Refusal::Moved {
                range: segments.gap(point),
                epoch: given.map_or(0, |given| given.epoch),
                owner: given.map(|given| given.target.name.clone()),
            })
        }
    }
}

/// As [`check_point`], for a connection with refused ranges: a command on one of them is refused
/// until the router resumes it, even where it could run by now, so that none overtakes another.
pub(super) fn check_marked(
    segments: &Segments,
    marks: &RangeSet,
    point: Point,
) -> Result<RingRange, Refusal> {
    let range = check_point(segments, point)?;
    match marks.range_of(point) {
        Some(mark) => Err(Refusal::Frozen(mark)),
        None => Ok(range),
    }
}
