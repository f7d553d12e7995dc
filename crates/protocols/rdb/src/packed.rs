//! Pure. The compact encodings of small collections.
//!
//! Ziplists and listpacks start with their size in bytes, and end with a terminator. Each element
//! is a string or an integer. It also records a size for reading backwards: its predecessor's in a
//! ziplist, and its own in a listpack.

use bytes::{Buf as _, BufMut as _, Bytes};

const TERMINATOR: u8 = 0xff;
/// The element count of a list that has too many elements for the header.
const UNKNOWN_COUNT: u16 = u16::MAX;
const LISTPACK_HEADER_BYTES: usize = 6;

/// A way to put several elements into one string.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Packing {
    Ziplist,
    Listpack,
    /// A width in bytes, a count, and that many integers.
    Intset,
    /// The encoding of small hashes before Redis 2.6.
    Zipmap,
}

/// How the next element is decoded.
#[derive(Clone, Copy)]
enum Next {
    Ziplist,
    Listpack,
    Integer { n_bytes: usize },
    ZipmapField,
    ZipmapValue,
}

/// A cursor over packed elements. Its methods return `None` if they are malformed.
#[derive(Clone)]
pub(crate) struct Packed {
    /// The remaining elements, without the terminator.
    rest: Bytes,
    /// The number of remaining elements, if the header has it.
    count: Option<u32>,
    next: Next,
}

impl Packed {
    pub(crate) fn new(mut rest: Bytes, packing: Packing) -> Option<Self> {
        let size = rest.len();
        if !matches!(packing, Packing::Intset) {
            rest = rest.slice(..rest.strip_suffix(&[TERMINATOR])?.len());
        }
        // The offset of a ziplist's last element lies between the size and the count.
        let mut header = |gap| {
            (rest.try_get_u32_le().ok()? as usize == size).then(|| take(&mut rest, gap))??;
            let count = rest.try_get_u16_le().ok()?;
            Some((count != UNKNOWN_COUNT).then_some(count.into()))
        };
        let (count, next) = match packing {
            Packing::Ziplist => (header(4)?, Next::Ziplist),
            Packing::Listpack => (header(0)?, Next::Listpack),
            Packing::Intset => {
                let width = rest.try_get_u32_le().ok().filter(|it| matches!(it, 2 | 4 | 8))?;
                (Some(rest.try_get_u32_le().ok()?), Next::Integer { n_bytes: width as usize })
            }
            Packing::Zipmap => take(&mut rest, 1).map(|_count| (None, Next::ZipmapField))?,
        };
        Some(Self { rest, count, next })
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
        let rest = &mut self.rest;
        match self.next {
            Next::Ziplist => ziplist_element(rest),
            Next::Listpack => listpack_element(rest),
            Next::Integer { n_bytes } => integer(rest, n_bytes),
            Next::ZipmapField => {
                self.next = Next::ZipmapValue;
                let length = zipmap_length(rest)?;
                take(rest, length)
            }
            Next::ZipmapValue => {
                self.next = Next::ZipmapField;
                let (length, n_unused) = (zipmap_length(rest)?, rest.try_get_u8().ok()?);
                let value = take(rest, length)?;
                take(rest, n_unused.into()).map(|_| value)
            }
        }
    }

    /// Returns the next element, which must be an integer.
    pub(crate) fn integer(&mut self) -> Option<i64> {
        str::from_utf8(&self.element()?).ok()?.parse().ok()
    }
}

/// A listpack that is being written.
pub(crate) struct Listpack {
    bytes: Vec<u8>,
    count: u16,
}

impl Listpack {
    pub(crate) fn new() -> Self {
        Self { bytes: vec![0; LISTPACK_HEADER_BYTES], count: 0 }
    }

    pub(crate) fn integer(&mut self, number: i64) {
        let start = self.bytes.len();
        match number {
            0..0x80 => self.bytes.put_u8(number as u8),
            -0x1000..0x1000 => self.bytes.put_u16(0xc000 | number as u16 & 0x1fff),
            _ => {
                self.bytes.put_u8(0xf4);
                self.bytes.put_i64_le(number);
            }
        }
        self.end_element(start);
    }

    pub(crate) fn string(&mut self, string: &[u8]) {
        let start = self.bytes.len();
        match string.len() {
            length @ ..0x40 => self.bytes.put_u8(0x80 | length as u8),
            length @ 0x40..0x1000 => self.bytes.put_u16(0xe000 | length as u16),
            length => {
                self.bytes.put_u8(0xf0);
                self.bytes.put_u32_le(length as u32);
            }
        }
        self.bytes.extend_from_slice(string);
        self.end_element(start);
    }

    /// Appends the element's size in as many bytes as Redis 7.0 expects.
    fn end_element(&mut self, start: usize) {
        let size = self.bytes.len() - start;
        let last = if size < 0x80 { 0 } else { (size + 1).ilog2() / 7 };
        for index in (0..=last).rev() {
            let more = if index == last { 0 } else { 0x80 };
            self.bytes.put_u8((size >> (7 * index)) as u8 & 0x7f | more);
        }
        self.count = self.count.saturating_add(1);
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.bytes.put_u8(TERMINATOR);
        let (size, mut header) = (self.bytes.len() as u32, &mut self.bytes[..]);
        header.put_u32_le(size);
        header.put_u16_le(self.count);
        self.bytes
    }
}

fn zipmap_length(rest: &mut Bytes) -> Option<usize> {
    match rest.try_get_u8().ok()? {
        TERMINATOR => None,
        0xfe => Some(rest.try_get_u32_le().ok()? as usize),
        length => Some(length.into()),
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
