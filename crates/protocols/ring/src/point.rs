//! Pure. A point on the hash ring: the MD5 of a key, read as a big-endian 128-bit number.

use md5::{Digest, Md5};

/// A position on the hash ring, in `0 ..= 2^128 - 1`.
///
/// In JSON and text, a point is written as 32 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Point(pub u128);

impl Point {
    /// The first point.
    pub const MIN: Self = Self(0);
    /// The last point.
    pub const MAX: Self = Self(u128::MAX);

    /// Hashes `key` with MD5 (RFC 1321) and reads the digest as a big-endian number.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        Self(u128::from_be_bytes(Md5::digest(key).into()))
    }

    /// The big-endian bytes, which sort in the same order as the points.
    #[must_use]
    pub const fn to_be_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The next point, or `None` for [`Point::MAX`].
    #[must_use]
    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    /// The previous point, or `None` for [`Point::MIN`].
    #[must_use]
    pub fn previous(self) -> Option<Self> {
        self.0.checked_sub(1).map(Self)
    }
}

crate::hexadecimal!("a point", Point);
