//! Pure. A point on the hash ring: the MD5 of a key, read as a big-endian 128-bit number.

use md5::{Digest, Md5};

/// The longest key that fits into one block of MD5, together with its padding and its length.
const MAX_SINGLE_BLOCK_BYTES: usize = 55;
const MD5_INITIAL_STATE: [u32; 4] = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476];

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
        if key.len() > MAX_SINGLE_BLOCK_BYTES {
            return Self(u128::from_be_bytes(Md5::digest(key).into()));
        }
        // Padding the only block here avoids the buffering of the streaming interface.
        let mut block = [0; 64];
        let (message, length) = block.split_at_mut(MAX_SINGLE_BLOCK_BYTES + 1);
        let (text, padding) = message.split_at_mut(key.len());
        text.copy_from_slice(key);
        padding.iter_mut().take(1).for_each(|first| *first = 0x80);
        length.copy_from_slice(&(8 * key.len() as u64).to_le_bytes());
        let mut state = MD5_INITIAL_STATE;
        md5::block_api::compress(&mut state, &[block]);
        Self(state.iter().fold(0, |high, word| high << 32 | u128::from(word.swap_bytes())))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_of_any_length_has_the_point_of_its_md5() {
        let text = Vec::from_iter(1..=130);
        for key in (0..text.len()).map(|len| &text[..len]) {
            assert_eq!(Point::of(key).to_be_bytes()[..], Md5::digest(key)[..], "{}", key.len());
        }
    }
}
