//! Pure. The area of a search, and the ranges of scores that cover it.

use std::f64::consts::FRAC_PI_2;
use std::ops::{Range, RangeInclusive};

use super::position::{AXIS_BITS, EARTH_RADIUS, LATITUDES, LONGITUDES, Position, interleave};

/// Maximum number of cells that cover an area. Each costs two lookups, but smaller cells hold fewer
/// members that lie outside the area. The coarsest grid needs up to 15.
const MAX_CELLS: usize = 16;
/// Widens the bounds of an area by about a meter, which is far more than any rounding error.
const MARGIN_DEGREES: f64 = 1e-5;

/// The shape of an area, with its dimensions in meters.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle {
        radius: f64,
    },
    /// The width applies at every latitude, so the box spans more longitudes towards a pole.
    Box {
        width: f64,
        height: f64,
    },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Area {
    pub(super) center: Position,
    pub(super) shape: Shape,
}

impl Area {
    /// The distance of a position from the center in meters, if the position lies within the area.
    pub(super) fn meters_to(&self, position: Position) -> Option<f64> {
        let meters = self.center.meters_to(position);
        let is_inside = match self.shape {
            Shape::Circle { radius } => meters <= radius,
            Shape::Box { width, height } => {
                let corner = Position { longitude: self.center.longitude, ..position };
                corner.meters_to(self.center) <= height / 2.0
                    && corner.meters_to(position) <= width / 2.0
            }
        };
        is_inside.then_some(meters)
    }

    /// Disjoint ranges that hold the scores of all positions in the area. They ascend, except that
    /// the eastern hemisphere comes first if the center is there: Redis also starts near it.
    pub(super) fn score_ranges(&self) -> Vec<Range<u64>> {
        let (columns, rows) = self.bounds();
        let coarsen = |steps: &RangeInclusive<u32>, shift: u32| {
            (steps.start() >> shift)..(steps.end() >> shift) + 1
        };
        let fits = |shift: &u32| {
            let n_columns: usize = columns.iter().map(|it| coarsen(it, *shift).len()).sum();
            n_columns.saturating_mul(coarsen(&rows, *shift).len()) <= MAX_CELLS
        };
        let shift = (0..AXIS_BITS).find(fits).unwrap_or(AXIS_BITS - 1);
        let mut starts = Vec::with_capacity(MAX_CELLS);
        for column in columns.iter().flat_map(|it| coarsen(it, shift)) {
            starts.extend(coarsen(&rows, shift).map(|row| interleave(column, row) << (2 * shift)));
        }
        let hemisphere = u64::from(self.center.longitude >= 0.0) << (2 * AXIS_BITS - 1);
        starts.sort_unstable_by_key(|start| start ^ hemisphere);
        starts.dedup();
        let n_scores = 1 << (2 * shift);
        let runs = starts.chunk_by(|start, next| start + n_scores == *next);
        runs.filter_map(|run| Some(*run.first()?..run.last()? + n_scores)).collect()
    }

    /// The columns and the rows of the finest grid that the area can touch. There are two ranges of
    /// columns if it crosses the antimeridian.
    fn bounds(&self) -> (Vec<RangeInclusive<u32>>, RangeInclusive<u32>) {
        let Position { longitude, latitude } = self.center;
        let half_width = self.half_width().map_or(360.0, |it| it.to_degrees() + MARGIN_DEGREES);
        let half_height = self.half_height().to_degrees() + MARGIN_DEGREES;
        let columns = |middle: f64| {
            let west = middle - half_width;
            let east = middle + half_width;
            let exists = west <= LONGITUDES.max && east >= -LONGITUDES.max;
            exists.then(|| LONGITUDES.step_of(west)..=LONGITUDES.step_of(east))
        };
        let middles = [longitude, longitude - 360.0_f64.copysign(longitude)];
        let south = LATITUDES.step_of(latitude - half_height);
        let north = LATITUDES.step_of(latitude + half_height);
        (middles.into_iter().filter_map(columns).collect(), south..=north)
    }

    /// The greatest difference in latitude between the center and the area, in radians.
    fn half_height(&self) -> f64 {
        match self.shape {
            Shape::Circle { radius } => radius / EARTH_RADIUS,
            Shape::Box { height, .. } => height / 2.0 / EARTH_RADIUS,
        }
    }

    /// The same for the longitude. `None` if the area reaches around a pole.
    fn half_width(&self) -> Option<f64> {
        // The longitudes between the center of a circle and the meridian that touches it.
        let tangent = |radius: f64, latitude: f64| {
            let sine = radius.sin() / latitude.cos();
            (radius + latitude < FRAC_PI_2).then(|| sine.min(1.0).asin())
        };
        let latitude = self.center.latitude.abs().to_radians();
        match self.shape {
            Shape::Circle { radius } => tangent(radius / EARTH_RADIUS, latitude),
            Shape::Box { width, .. } => {
                // Two positions on a parallel are symmetric about the meridian between them.
                let widest = (latitude + self.half_height()).min(LATITUDES.max.to_radians());
                tangent(width / 4.0 / EARTH_RADIUS, widest).map(|half| 2.0 * half)
            }
        }
    }
}
