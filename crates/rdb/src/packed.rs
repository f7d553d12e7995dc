//! Pure. Decodes ziplists and listpacks, the compact encodings of small collections.
//!
//! Both start with their size in bytes, and end with a terminator. Each element is a string or an
//! integer. It also records a size for reading backwards: its predecessor's in a ziplist, and its
//! own in a listpack.

use bytes::{Buf as _, Bytes};

const TERMINATOR: u8 = 0xff;
/// The element count of a list that has too many elements for the header.
const UNKNOWN_COUNT: u16 = u16::MAX;

/// A cursor over a ziplist or listpack. Its methods return `None` if the list is malformed.
pub(crate) struct Packed {
    /// The remaining elements, without the terminator.
    rest: Bytes,
    /// The number of remaining elements, if the header has it.
    count: Option<u16>,
    decode: fn(&mut Bytes) -> Option<Bytes>,
}

impl Packed {
    pub(crate) fn ziplist(bytes: Bytes) -> Option<Self> {
        // The offset of the last element lies between the size and the count.
        Self::new(bytes, 4, ziplist_element)
    }

    pub(crate) fn listpack(bytes: Bytes) -> Option<Self> {
        Self::new(bytes, 0, listpack_element)
    }

    fn new(mut rest: Bytes, gap: usize, decode: fn(&mut Bytes) -> Option<Bytes>) -> Option<Self> {
        let size = rest.len();
        if rest.last() != Some(&TERMINATOR) {
            return None;
        }
        rest.truncate(size - 1);
        let declared_size = rest.try_get_u32_le().ok()?;
        take(&mut rest, gap)?;
        let count = Some(rest.try_get_u16_le().ok()?).filter(|count| *count != UNKNOWN_COUNT);
        (declared_size as usize == size).then_some(Self { rest, count, decode })
    }

    /// Whether all elements have been read, according to both the data and the header.
    pub(crate) fn is_finished(&self) -> bool {
        self.rest.is_empty() && self.count.is_none_or(|count| count == 0)
    }

    /// Returns the next element, with integers in decimal.
    pub(crate) fn element(&mut self) -> Option<Bytes> {
        if let Some(count) = &mut self.count {
            *count = count.checked_sub(1)?;
        }
        (self.decode)(&mut self.rest)
    }
}

fn take(rest: &mut Bytes, n_bytes: usize) -> Option<Bytes> {
    (n_bytes <= rest.len()).then(|| rest.split_to(n_bytes))
}

fn decimal(number: impl Into<i64>) -> Bytes {
    number.into().to_string().into()
}

/// Reads a signed little-endian integer of `n_bytes`.
fn integer(rest: &mut Bytes, n_bytes: usize) -> Option<Bytes> {
    let unused_bits = 64 - 8 * n_bytes;
    let bits = rest.try_get_uint_le(n_bytes).ok()? << unused_bits;
    Some(decimal(bits.cast_signed() >> unused_bits))
}

/// Reads the low byte of a number whose high bits are `high`.
fn with_low_byte(high: u8, rest: &mut Bytes) -> Option<u16> {
    Some(u16::from_be_bytes([high, rest.try_get_u8().ok()?]))
}

fn ziplist_element(rest: &mut Bytes) -> Option<Bytes> {
    match rest.try_get_u8().ok()? {
        TERMINATOR => return None,
        0xfe => drop(take(rest, 4)?),
        _ => {}
    }
    let length = match rest.try_get_u8().ok()? {
        first @ ..0x40 => first.into(),
        first @ 0x40..0x80 => with_low_byte(first & 0x3f, rest)?.into(),
        0x80..0xc0 => rest.try_get_u32().ok()? as usize,
        0xc0 => return integer(rest, 2),
        0xd0 => return integer(rest, 4),
        0xe0 => return integer(rest, 8),
        0xf0 => return integer(rest, 3),
        first @ 0xf1..0xfe => return Some(decimal(first - 0xf1)),
        0xfe => return integer(rest, 1),
        _ => return None,
    };
    take(rest, length)
}

fn listpack_element(rest: &mut Bytes) -> Option<Bytes> {
    let before = rest.len();
    let element = match rest.try_get_u8().ok()? {
        first @ ..0x80 => decimal(first),
        first @ 0x80..0xc0 => take(rest, (first & 0x3f).into())?,
        // A signed integer of 13 bits.
        first @ 0xc0..0xe0 => decimal((with_low_byte(first, rest)? << 3).cast_signed() >> 3),
        first @ 0xe0..0xf0 => {
            let length = with_low_byte(first & 0x0f, rest)?;
            take(rest, length.into())?
        }
        0xf0 => {
            let length = rest.try_get_u32_le().ok()?;
            take(rest, length as usize)?
        }
        0xf1 => integer(rest, 2)?,
        0xf2 => integer(rest, 3)?,
        0xf3 => integer(rest, 4)?,
        0xf4 => integer(rest, 8)?,
        _ => return None,
    };
    // The element's size follows, 7 bits to a byte. Older servers add a leading zero byte to sizes
    // such as 16,383 that exactly fill their bytes.
    let size = before - rest.len();
    let n_bytes = size.ilog2() as usize / 7 + 1 + usize::from(rest.first() == Some(&0));
    take(rest, n_bytes).map(|_| element)
}
