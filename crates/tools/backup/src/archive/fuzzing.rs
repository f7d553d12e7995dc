//! Pure. The fuzz target for the manifests, names and times of restore points.

use super::moment::{Moment, format_time};
use super::names::PointName;
use super::point::RestorePoint;
use super::recipe::Recipe;
use super::timeline::Timeline;
use crate::manifest::{seal, with_checksum};

/// Tries the input as a manifest without its checksum, and each line as a name and as a time.
///
/// # Panics
/// An accepted value does not survive a round trip, or a restorable point cannot be selected.
pub fn fuzz_point(input: &[u8]) {
    if let Ok(point) = RestorePoint::decode(&with_checksum(input.trim_ascii_end().to_vec())) {
        let file = seal(&point, None).expect("a small manifest");
        assert_eq!(RestorePoint::decode(&file).as_ref(), Ok(&point));
        let mut recipe = Recipe::new(point.clone());
        assert_eq!(recipe.add(&point), Ok(()));
        recipe.scratch_bytes();
    }
    let text = String::from_utf8_lossy(input);
    for line in text.lines() {
        if let Ok(Moment::At(unix_ms)) = line.parse() {
            assert_eq!(format_time(unix_ms).parse(), Ok(Moment::At(unix_ms)));
        }
    }
    let timeline = Timeline::new(text.lines().filter_map(PointName::parse).collect());
    for point in timeline.restorable() {
        assert!(timeline.chain(*point).count() <= timeline.points().len());
        assert_eq!(timeline.at(point.unix_ms()).map(|id| id.unix_ms()), Some(point.unix_ms()));
    }
}
