//! Pure. Positions on the Earth, their distances, and their encoding as scores.
//!
//! A geohash divides a range of longitudes and a range of latitudes into equal steps, which form a
//! grid, and interleaves the bits of a cell's column and row. The cells of any coarser grid are
//! then ranges of hashes. A score is the hash of a cell less than a meter wide.

use bytes::Bytes;

/// The radius of the sphere on which Redis measures distances, in meters.
pub(super) const EARTH_RADIUS: f64 = 6_372_797.560_856;
/// The bits of a column or a row. Together they fit into the mantissa of a score.
pub(super) const AXIS_BITS: u32 = 26;

pub(super) const LONGITUDES: Axis = Axis { max: 180.0 };
/// Scores cover only the latitudes of the Web Mercator projection.
pub(super) const LATITUDES: Axis = Axis { max: 85.051_128_78 };
/// The latitudes of a standard geohash.
const ALL_LATITUDES: Axis = Axis { max: 90.0 };

const N_STEPS: f64 = (1_u32 << AXIS_BITS) as f64;
/// The digits of a standard geohash, which hold five bits each.
const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";

/// The degrees from `-max` to `max`, in equal steps.
#[derive(Clone, Copy, Debug)]
pub(super) struct Axis {
    pub(super) max: f64,
}

impl Axis {
    /// The step that holds a coordinate, or the nearest one. As in Redis, `max` itself is in an
    /// additional step, whose number needs one more bit.
    pub(super) fn step_of(self, degrees: f64) -> u32 {
        ((self.clamp(degrees) + self.max) / (2.0 * self.max) * N_STEPS) as u32
    }

    fn middle_of(self, step: u32) -> f64 {
        let start_of = |step: f64| step / N_STEPS * (2.0 * self.max) - self.max;
        self.clamp((start_of(step.into()) + start_of(f64::from(step) + 1.0)) / 2.0)
    }

    fn clamp(self, degrees: f64) -> f64 {
        degrees.clamp(-self.max, self.max)
    }
}

/// A position within [`LONGITUDES`] and [`LATITUDES`], in degrees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Position {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Position {
    /// Returns `None` if a coordinate is out of range.
    pub(super) fn new(longitude: f64, latitude: f64) -> Option<Self> {
        let is_valid = longitude.abs() <= LONGITUDES.max && latitude.abs() <= LATITUDES.max;
        is_valid.then_some(Self { longitude, latitude })
    }

    /// The middle of the cell that a score stands for. ZADD can store any score, so all are valid.
    pub(super) fn of_score(score: f64) -> Self {
        let hash = score as u64;
        Self {
            longitude: LONGITUDES.middle_of(even_bits(hash >> 1)),
            latitude: LATITUDES.middle_of(even_bits(hash)),
        }
    }

    pub(super) fn score(self) -> f64 {
        self.hash(LATITUDES) as f64
    }

    /// The standard geohash. As in Redis, it has ten significant digits and a zero.
    pub(super) fn geohash(self) -> Bytes {
        let hash = self.hash(ALL_LATITUDES);
        let digit = |n: u32| DIGITS[(hash >> (2 * AXIS_BITS - 5 * n)) as usize % DIGITS.len()];
        (1..=10).map(digit).chain(*b"0").collect()
    }

    /// The great-circle distance, by the haversine formula.
    pub(super) fn meters_to(self, other: Self) -> f64 {
        let half_sine = |from: f64, to: f64| ((to.to_radians() - from.to_radians()) / 2.0).sin();
        let north = half_sine(self.latitude, other.latitude);
        let east = half_sine(self.longitude, other.longitude);
        let cosines = self.latitude.to_radians().cos() * other.latitude.to_radians().cos();
        let haversine = north * north + cosines * east * east;
        // Between antipodes, rounding can take it above 1.
        2.0 * EARTH_RADIUS * haversine.min(1.0).sqrt().asin()
    }

    fn hash(self, latitudes: Axis) -> u64 {
        interleave(LONGITUDES.step_of(self.longitude), latitudes.step_of(self.latitude))
    }
}

/// The hash of a cell. Its odd bits are those of the column, and its even bits those of the row.
pub(super) fn interleave(column: u32, row: u32) -> u64 {
    let pair = |bit: u32| u64::from((((column >> bit) & 1) << 1) | ((row >> bit) & 1));
    (0..u32::BITS).map(|bit| pair(bit) << (2 * bit)).sum()
}

fn even_bits(hash: u64) -> u32 {
    (0..u32::BITS).map(|bit| ((hash >> (2 * bit)) as u32 & 1) << bit).sum()
}
