//! Pure. BITFIELD: integers of arbitrary width at arbitrary bit offsets in a string.

use std::collections::BTreeMap;

use resp::is_keyword;

use super::bits::{bit_at, put_bit, read_offset};
use super::stored_string::StoredString;
use super::{
    CommandError, CommandResult, Context, NOT_AN_INTEGER, Reply, SYNTAX_ERROR, parse_integer,
};

const BAD_TYPE: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not \
    supported but i64 is.";

/// The position and encoding of an integer within a string.
#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    n_bits: u32,
    /// Offset in bits from the start of the string.
    offset: usize,
}

/// How to handle a result that does not fit the field.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

enum Change {
    None,
    Set(i64),
    Add(i64),
}

struct Operation {
    field: Field,
    change: Change,
    overflow: Overflow,
}

impl Field {
    /// Parses a type and an offset, such as `i16 8` or `u8 #3`.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Self, CommandError> {
        let (is_signed, digits) = match kind {
            [b'i' | b'I', digits @ ..] => (true, digits),
            [b'u' | b'U', digits @ ..] => (false, digits),
            _ => return Err(BAD_TYPE.into()),
        };
        let n_bits = parse_integer(digits).and_then(|n_bits| u32::try_from(n_bits).ok());
        let widest = if is_signed { 64 } else { 63 };
        let n_bits = n_bits.filter(|n_bits| (1..=widest).contains(n_bits)).ok_or(BAD_TYPE)?;
        let offset = match offset.strip_prefix(b"#") {
            Some(number) => read_offset(number, n_bits as usize)?,
            None => read_offset(offset, 1)?,
        };
        Ok(Self { is_signed, n_bits, offset })
    }

    fn range(self) -> (i128, i128) {
        let n_values = 1_i128 << self.n_bits;
        if self.is_signed { (-n_values / 2, n_values / 2 - 1) } else { (0, n_values - 1) }
    }

    /// Wraps `number` around into this field's range.
    fn wrap(self, number: i128) -> i128 {
        let (min, _) = self.range();
        (number - min).rem_euclid(1 << self.n_bits) + min
    }

    fn end_bytes(self) -> usize {
        (self.offset + self.n_bits as usize).div_ceil(8)
    }

    /// Reads the field from the bytes that it touches.
    fn read(self, bytes: &[u8]) -> i128 {
        let bits = self.offset % 8..self.offset % 8 + self.n_bits as usize;
        self.wrap(bits.fold(0, |number, bit| number << 1 | i128::from(bit_at(bytes, bit))))
    }

    fn write(self, bytes: &mut [u8], number: i128) {
        for index in 0..self.n_bits as usize {
            let is_set = number >> (self.n_bits as usize - 1 - index) & 1 == 1;
            put_bit(bytes, self.offset % 8 + index, is_set);
        }
    }
}

impl Operation {
    fn parse_all(ctx: &Context<'_>) -> Result<Vec<Self>, CommandError> {
        let (mut operations, mut overflow) = (Vec::new(), Overflow::Wrap);
        let mut args = ctx.command.args().skip(2);
        while let Some(name) = args.next() {
            let mut next = || args.next().ok_or(SYNTAX_ERROR);
            if is_keyword(name, "OVERFLOW") {
                overflow = match next()?.to_ascii_uppercase().as_slice() {
                    b"WRAP" => Overflow::Wrap,
                    b"SAT" => Overflow::Saturate,
                    b"FAIL" => Overflow::Fail,
                    _ => return Err("ERR Invalid OVERFLOW type specified".into()),
                };
                continue;
            }
            let change: fn(i64) -> Change = match name.to_ascii_uppercase().as_slice() {
                b"GET" => |_| Change::None,
                b"SET" => Change::Set,
                b"INCRBY" => Change::Add,
                _ => return Err(SYNTAX_ERROR.into()),
            };
            let (kind, offset) = (next()?, next()?);
            let number = if is_keyword(name, "GET") { None } else { Some(next()?) };
            let field = Field::parse(kind, offset)?;
            let number = number.map_or(Some(0), parse_integer).ok_or(NOT_AN_INTEGER)?;
            operations.push(Self { field, change: change(number), overflow });
        }
        Ok(operations)
    }

    /// Applies the operation to the bytes that its field touches, and returns its reply.
    fn apply(&self, bytes: &mut [u8]) -> Reply {
        let field = self.field;
        let old = field.read(bytes);
        let wanted = match self.change {
            Change::None => return reply(old),
            // In an unsigned field, a negative argument is reinterpreted as a `u64`.
            Change::Set(number) if !field.is_signed => i128::from(number.cast_unsigned()),
            Change::Set(number) => number.into(),
            Change::Add(amount) => old + i128::from(amount),
        };
        let (min, max) = field.range();
        let new = match self.overflow {
            _ if (min..=max).contains(&wanted) => wanted,
            Overflow::Wrap => field.wrap(wanted),
            Overflow::Saturate => wanted.clamp(min, max),
            Overflow::Fail => return Reply::Null,
        };
        field.write(bytes, new);
        reply(if let Change::Set(_) = self.change { old } else { new })
    }
}

fn reply(number: i128) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

/// Runs BITFIELD, or BITFIELD_RO, which accepts only GET.
pub(super) fn bit_field(ctx: &mut Context<'_>, read_only: bool) -> CommandResult {
    let operations = Operation::parse_all(ctx)?;
    let writing = operations.iter().filter(|one| !matches!(one.change, Change::None));
    let end = writing.map(|one| one.field.end_bytes()).max();
    if read_only && end.is_some() {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    ctx.check_length(end.unwrap_or(0))?;
    let string = StoredString::open(ctx)?.unwrap_or_default();
    // The bytes that differ from the stored ones, by offset.
    let mut changed = BTreeMap::<usize, u8>::new();
    let mut replies = Vec::with_capacity(operations.len());
    for operation in &operations {
        let range = operation.field.offset / 8..operation.field.end_bytes();
        let stored = string.read(ctx.keyspace, range.clone())?;
        let mut bytes = stored.clone();
        changed.range(range.clone()).for_each(|(at, byte)| bytes[at - range.start] = *byte);
        replies.push(operation.apply(&mut bytes));
        for (offset, (old, new)) in range.zip(stored.into_iter().zip(bytes)) {
            if old == new {
                changed.remove(&offset)
            } else {
                changed.insert(offset, new)
            };
        }
    }
    if let Some(end) = end.filter(|end| *end > string.len() || !changed.is_empty()) {
        let patches = changed.iter().map(|(offset, byte)| (*offset, std::slice::from_ref(byte)));
        string.write(ctx, &Vec::from_iter(patches), end)?;
    }
    Ok(Reply::Array(replies))
}
