//! Pure. Converts a document from CBOR (RFC 8949), as Redis 8.8 saves it, to JSON text.
//!
//! Redis uses only definite lengths. It saves an array of numbers as a typed array (RFC 8746): a
//! tag for the type, and a byte string with the elements in little-endian order.

use std::io::{self, Write};

use bytes::Bytes;
use ciborium_ll::{Decoder, Header, simple};
use half::{bf16, f16};
use serde::Serialize;

use crate::item::SkipReason;

/// A bound on the size of the encoding for each byte of text. At worst, `0,` takes 8 bytes in an
/// array of 64-bit integers, which also has a header.
pub(crate) const MAX_RATIO: usize = 5;
/// The most levels of arrays and objects, as in a stored document.
const MAX_DEPTH: usize = 128;
/// So many significant digits identify any 16-bit float.
const HALF_DIGITS: i32 = 5;
const INVALID: SkipReason = SkipReason::InvalidDocument { max_depth: MAX_DEPTH };

const U8_TAG: u64 = 64;
const U16_TAG: u64 = 69;
const U32_TAG: u64 = 70;
const U64_TAG: u64 = 71;
const I8_TAG: u64 = 72;
const I16_TAG: u64 = 77;
const I32_TAG: u64 = 78;
const I64_TAG: u64 = 79;
const F16_TAG: u64 = 84;
const F32_TAG: u64 = 85;
const F64_TAG: u64 = 86;
/// Redis' own tag for bfloat16, which the RFC lacks.
const BF16_TAG: u64 = 0x1_0000;

/// Returns the compact text of a document, if it has at most `limit` bytes.
pub(crate) fn to_json(encoded: &[u8], limit: usize) -> Result<Bytes, SkipReason> {
    let mut converter = Converter { rest: encoded, text: Text { bytes: Vec::new(), limit } };
    converter.value(0)?;
    if converter.rest.is_empty() { Ok(converter.text.bytes.into()) } else { Err(INVALID) }
}

struct Converter<'a> {
    rest: &'a [u8],
    text: Text,
}

impl<'a> Converter<'a> {
    fn header(&mut self) -> Result<Header, SkipReason> {
        Decoder::from(&mut self.rest).pull().map_err(|_| INVALID)
    }

    fn take(&mut self, n_bytes: usize) -> Result<&'a [u8], SkipReason> {
        self.rest.split_off(..n_bytes).ok_or(INVALID)
    }

    /// Converts a value that is inside `depth` arrays and objects.
    fn value(&mut self, depth: usize) -> Result<(), SkipReason> {
        match self.header()? {
            Header::Simple(simple::NULL) => self.text.put("null"),
            Header::Simple(simple::FALSE) => self.text.put("false"),
            Header::Simple(simple::TRUE) => self.text.put("true"),
            Header::Positive(number) => self.text.scalar(number),
            Header::Negative(inverted) => {
                self.text.scalar(!i64::try_from(inverted).map_err(|_| INVALID)?)
            }
            Header::Float(number) => self.text.float(number),
            Header::Text(Some(n_bytes)) => self.string(n_bytes),
            Header::Array(_) | Header::Map(_) | Header::Tag(_) if depth >= MAX_DEPTH => {
                Err(INVALID)
            }
            Header::Array(Some(count)) => {
                self.list("[", 0..count, "]", |it, _| it.value(depth + 1))
            }
            Header::Map(Some(count)) => self.list("{", 0..count, "}", |it, _| it.member(depth + 1)),
            Header::Tag(tag) => self.typed_array(tag),
            _ => Err(SkipReason::DocumentEncoding),
        }
    }

    fn string(&mut self, n_bytes: usize) -> Result<(), SkipReason> {
        let string = str::from_utf8(self.take(n_bytes)?).map_err(|_| INVALID)?;
        self.text.scalar(string)
    }

    fn member(&mut self, depth: usize) -> Result<(), SkipReason> {
        let Header::Text(Some(n_bytes)) = self.header()? else {
            return Err(SkipReason::DocumentEncoding);
        };
        self.string(n_bytes)?;
        self.text.put(":")?;
        self.value(depth)
    }

    fn list<T>(
        &mut self,
        open: &str,
        items: impl Iterator<Item = T>,
        close: &str,
        convert: impl Fn(&mut Self, T) -> Result<(), SkipReason>,
    ) -> Result<(), SkipReason> {
        self.text.put(open)?;
        for (index, item) in items.enumerate() {
            if index > 0 {
                self.text.put(",")?;
            }
            convert(self, item)?;
        }
        self.text.put(close)
    }

    fn typed_array(&mut self, tag: u64) -> Result<(), SkipReason> {
        match tag {
            U8_TAG => self.numbers(u8::from_le_bytes, Text::scalar),
            U16_TAG => self.numbers(u16::from_le_bytes, Text::scalar),
            U32_TAG => self.numbers(u32::from_le_bytes, Text::scalar),
            U64_TAG => self.numbers(u64::from_le_bytes, Text::scalar),
            I8_TAG => self.numbers(i8::from_le_bytes, Text::scalar),
            I16_TAG => self.numbers(i16::from_le_bytes, Text::scalar),
            I32_TAG => self.numbers(i32::from_le_bytes, Text::scalar),
            I64_TAG => self.numbers(i64::from_le_bytes, Text::scalar),
            F32_TAG => self.numbers(f32::from_le_bytes, Text::float),
            F64_TAG => self.numbers(f64::from_le_bytes, Text::float),
            F16_TAG => {
                // Redis on x86-64 rounds in two steps too. `from_f64` may depend on the processor.
                let narrow = |number| f16::from_f32(number as f32);
                self.numbers(|it| shorten(f16::from_le_bytes(it), narrow), Text::float)
            }
            BF16_TAG => {
                self.numbers(|it| shorten(bf16::from_le_bytes(it), bf16::from_f64), Text::float)
            }
            _ => Err(SkipReason::DocumentEncoding),
        }
    }

    /// Converts a byte string that holds numbers of `N` bytes each.
    fn numbers<T, const N: usize>(
        &mut self,
        decode: impl Fn([u8; N]) -> T,
        put: fn(&mut Text, T) -> Result<(), SkipReason>,
    ) -> Result<(), SkipReason> {
        let Header::Bytes(Some(n_bytes)) = self.header()? else {
            return Err(SkipReason::DocumentEncoding);
        };
        let (elements, []) = self.take(n_bytes)?.as_chunks() else { return Err(INVALID) };
        self.list("[", elements.iter(), "]", |it, &element| put(&mut it.text, decode(element)))
    }
}

/// Rounds a 16-bit float to the fewest digits that identify it, unless it is whole. That is the
/// number that Redis' clients see: 0.3, for example, instead of 0.300048828125.
fn shorten<T: Copy + PartialEq + Into<f64>>(half: T, narrow: fn(f64) -> T) -> f64 {
    let exact: f64 = half.into();
    if !exact.is_finite() || exact.trunc() == exact {
        return exact;
    }
    let first_place = -(exact.abs().log10().floor() as i32);
    let scales = (first_place..first_place + HALF_DIGITS).map(|place| 10_f64.powi(place));
    let mut candidates = scales.map(|scale| (exact * scale).round() / scale);
    candidates.find(|&candidate| narrow(candidate) == half).unwrap_or(exact)
}

/// JSON text that never grows beyond `limit` bytes.
struct Text {
    bytes: Vec<u8>,
    limit: usize,
}

impl Text {
    fn put(&mut self, token: &str) -> Result<(), SkipReason> {
        let limit = self.limit;
        self.write_all(token.as_bytes()).map_err(|_| SkipReason::DocumentTooLarge { limit })
    }

    fn scalar(&mut self, value: impl Serialize) -> Result<(), SkipReason> {
        let limit = self.limit;
        serde_json::to_writer(self, &value).map_err(|_| SkipReason::DocumentTooLarge { limit })
    }

    fn float(&mut self, number: impl Serialize + Copy + Into<f64>) -> Result<(), SkipReason> {
        if number.into().is_finite() { self.scalar(number) } else { Err(INVALID) }
    }
}

impl Write for Text {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        if piece.len() > self.limit - self.bytes.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.bytes.write(piece)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
