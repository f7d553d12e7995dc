//! Pure. The `struct` library, which packs and unpacks numbers and strings in C layouts.

use mlua::{MultiValue, Value};

use super::{Call, Library};
use crate::convert::c_string;
use crate::failure::LibraryError;
use crate::meter::{Buffer, Meter};
use crate::number::to_u64;

const MAX_INTEGER_BYTES: usize = 32;
/// The alignment that `!` selects if no number follows it.
const NATIVE_ALIGNMENT: usize = 8;

pub(super) fn install(structs: &Library<'_>) -> mlua::Result<()> {
    structs.add("pack", |call| call.build_string(|out| pack(call, out)))?;
    structs.add("unpack", unpack)?;
    structs.add("size", size)
}

/// One option in a format string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Item {
    Integer {
        is_signed: bool,
    },
    Float,
    Double,
    /// A NUL-terminated string.
    String,
    /// A fixed-length string. Size 0 means the whole string when packing, and the length given by
    /// the previous value when unpacking.
    Characters,
    Padding,
    /// Any other byte, for [`Format::control`].
    Control(u8),
}

/// Parses a format string one option at a time.
struct Format<'a> {
    rest: &'a [u8],
    meter: &'a Meter,
    is_little_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(text: &'a [u8], meter: &'a Meter) -> Self {
        Self { rest: c_string(text), meter, is_little_endian: true, alignment: 1 }
    }

    fn number(&mut self, default: usize) -> Result<usize, LibraryError> {
        let n_digits = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(n_digits);
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        let number = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<i32>().ok());
        number.map(|it| it as usize).ok_or_else(|| LibraryError::error("integral size overflow"))
    }

    /// Returns the next option and its size in bytes.
    fn next(&mut self) -> Result<Option<(Item, usize)>, LibraryError> {
        self.meter.charge(0)?;
        let Some(&option) = self.rest.split_off_first() else { return Ok(None) };
        let integer = Item::Integer { is_signed: option.is_ascii_lowercase() };
        Ok(Some(match option {
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'l' | b'L' | b'T' => (integer, 8),
            b'i' | b'I' => match self.number(4)? {
                size @ ..=MAX_INTEGER_BYTES => (integer, size),
                size => {
                    return Err(LibraryError::error(format!(
                        "integral size {size} is larger than limit of {MAX_INTEGER_BYTES}"
                    )));
                }
            },
            b'f' => (Item::Float, 4),
            b'd' => (Item::Double, 8),
            b's' => (Item::String, 0),
            b'c' => (Item::Characters, self.number(1)?),
            b'x' => (Item::Padding, 1),
            other => (Item::Control(other), 0),
        }))
    }

    /// Applies an option that sets the byte order or the alignment.
    fn control(&mut self, option: u8) -> Result<(), LibraryError> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_little_endian = option == b'<',
            b'!' => match self.number(NATIVE_ALIGNMENT)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => {
                    return Err(LibraryError::error(format!(
                        "alignment {other} is not a power of 2"
                    )));
                }
            },
            _ => {
                let reason = [b"invalid format option '", &[option][..], b"'"].concat();
                return Err(LibraryError::bad_argument(1, reason));
            }
        }
        Ok(())
    }

    /// Returns the padding needed to align an item at `offset`, in bytes.
    fn gap(&self, item: Item, size: usize, offset: usize) -> usize {
        if size == 0 || item == Item::Characters {
            return 0;
        }
        // Redis uses a mask even for sizes that are not a power of two.
        let mask = size.min(self.alignment) - 1;
        (mask + 1 - (offset & mask)) & mask
    }

    /// Encodes `bits` in `size` bytes, truncating or padding with zeros.
    fn encode(&self, bits: u64, size: usize) -> Vec<u8> {
        let mut bytes = bits.to_le_bytes().to_vec();
        bytes.resize(size, 0);
        if !self.is_little_endian {
            bytes.reverse();
        }
        bytes
    }

    /// Decodes the low 64 bits of a number.
    fn decode(&self, bytes: &[u8]) -> u64 {
        let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        if self.is_little_endian {
            bytes.iter().rfold(0, append)
        } else {
            bytes.iter().fold(0, append)
        }
    }
}

fn pack(call: &Call<'_>, out: &mut Buffer<'_>) -> Result<(), LibraryError> {
    let format = call.string(1)?;
    let format = format.as_bytes();
    let (mut format, mut position) = (Format::new(&format, call.meter), 1);
    while let Some((item, size)) = format.next()? {
        out.push(&vec![0; format.gap(item, size, out.as_bytes().len())])?;
        let is_string = matches!(item, Item::String | Item::Characters);
        position += usize::from(!matches!(item, Item::Padding | Item::Control(_)));
        if position > call.arguments.len() {
            let expected = if is_string { "string" } else { "number" };
            return Err(LibraryError::bad_argument(
                position,
                format!("{expected} expected, got nil"),
            ));
        }
        let bits = match item {
            Item::Integer { .. } => to_u64(call.number(position)?),
            Item::Float => (call.number(position)? as f32).to_bits().into(),
            Item::Double => call.number(position)?.to_bits(),
            Item::Padding => 0,
            Item::String | Item::Characters => {
                let text = call.string(position)?;
                let text = text.as_bytes();
                let text = if size == 0 { Some(&*text) } else { text.get(..size) };
                out.push(text.ok_or_else(|| {
                    LibraryError::bad_argument(position + 1, "string too short")
                })?)?;
                out.push(if item == Item::String { b"\0" } else { b"" })?;
                continue;
            }
            Item::Control(option) => {
                format.control(option)?;
                continue;
            }
        };
        out.push(&format.encode(bits, size))?;
    }
    Ok(())
}

fn unpack(call: &Call<'_>) -> Result<MultiValue, LibraryError> {
    let (format, bytes) = (call.string(1)?, call.string(2)?);
    let (format, bytes) = (format.as_bytes(), bytes.as_bytes());
    let mut format = Format::new(&format, call.meter);
    let offset = (call.integer_or(3, 1)? as usize).checked_sub(1);
    let mut offset =
        offset.ok_or_else(|| LibraryError::bad_argument(3, "offset must be 1 or greater"))?;
    let mut values = MultiValue::new();
    let too_short = || LibraryError::bad_argument(2, "data string too short");
    while let Some((item, mut size)) = format.next()? {
        offset = offset.wrapping_add(format.gap(item, size, offset));
        let rest = bytes.get(offset..).ok_or_else(too_short)?;
        if item == Item::Characters && size == 0 {
            let previous = call.to_number(&values.pop_back().unwrap_or(Value::Nil))?;
            let missing = || LibraryError::error("format 'c0' needs a previous size");
            size = to_u64(previous.ok_or_else(missing)?) as usize;
        } else if item == Item::String {
            let missing = || LibraryError::error("unfinished string in data");
            size = memchr::memchr(0, rest).ok_or_else(missing)? + 1;
        }
        let found = rest.get(..size).ok_or_else(too_short)?;
        offset += size;
        let value = match item {
            Item::Integer { is_signed } => {
                Value::Number(integer(format.decode(found), size, is_signed))
            }
            Item::Float => Value::Number(f32::from_bits(format.decode(found) as u32).into()),
            Item::Double => Value::Number(f64::from_bits(format.decode(found))),
            Item::String => call.new_string(c_string(found))?,
            Item::Characters => call.new_string(found)?,
            Item::Padding => continue,
            Item::Control(option) => {
                format.control(option)?;
                continue;
            }
        };
        call.push_result(&mut values, value)?;
    }
    values.push_back(Value::Integer(offset.wrapping_add(1) as i64));
    Ok(values)
}

/// Converts an integer of `size` bytes to a Lua number, extending the sign if it is signed.
fn integer(bits: u64, size: usize, is_signed: bool) -> f64 {
    if !is_signed {
        return bits as f64;
    }
    // Beyond eight bytes the shift wraps, as it does in Redis.
    let sign = u64::MAX.wrapping_shl((size as u32 * 8).wrapping_sub(1));
    (if bits & sign == 0 { bits } else { bits | sign }).cast_signed() as f64
}

fn size(call: &Call<'_>) -> Result<usize, LibraryError> {
    let format = call.string(1)?;
    let format = format.as_bytes();
    let (mut format, mut total) = (Format::new(&format, call.meter), 0);
    let not_fixed =
        |name| LibraryError::bad_argument(1, format!("option '{name}' has no fixed size"));
    while let Some((item, size)) = format.next()? {
        match item {
            Item::String => return Err(not_fixed("s")),
            Item::Characters if size == 0 => return Err(not_fixed("c0")),
            Item::Control(option) if !option.is_ascii_alphanumeric() => format.control(option)?,
            _ => total += format.gap(item, size, total) + size,
        }
    }
    Ok(total)
}
