//! Pure. Decides whether this shard may serve a command on a given point.

use ring::{Point, RangeSet, RingRange};
use shard_api::router_protocol::Refusal;

use super::segments::{Admission, Segments};

/// Returns the served range that contains `point`, or the reason why the point is not served.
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

/// Like [`check_point`], but also rejects ranges that are blocked on the connection. They stay
/// blocked until the router resumes them, even if they are served again, so that no command
/// overtakes an earlier, rejected one.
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
