//! Pure. Decodes a value in any encoding, or skips it and says why.

use std::io::Read;

use bytes::Bytes;

use crate::error::Error;
use crate::format::{Encoding, FieldTtl};
use crate::input::Input;
use crate::item::{Limits, SkipReason, Value};
use crate::packed::Packed;
use crate::skip;

const MALFORMED_HASH: &str = "invalid ziplist or listpack";
/// The header and terminator of a ziplist, which are longer than those of a listpack.
const MAX_PACKED_OVERHEAD_BYTES: usize = 11;

/// A value, or the reason why it was skipped.
pub(crate) type Decoded = Result<Value, SkipReason>;

/// Consumes one value. A hash may come back empty.
pub(crate) fn read<S: Read>(
    input: &mut Input<S>,
    encoding: Encoding,
    limits: &Limits,
) -> Result<Decoded, Error> {
    let mut hash = Hash::new(limits.hash_bytes);
    match encoding {
        Encoding::String => {
            let limit = limits.string_bytes;
            let string = input.string(limit)?;
            return Ok(string.map(Value::String).ok_or(SkipReason::StringTooLarge { limit }));
        }
        Encoding::Other(name, layout) => {
            return skip::value(input, layout).map(|()| Err(SkipReason::OtherType(name)));
        }
        Encoding::HashTable(ttl) => hash.read_table(input, ttl)?,
        Encoding::HashZiplist => hash.read_packed(input, Packed::ziplist, false)?,
        Encoding::HashListpack { has_ttls } => {
            hash.read_packed(input, Packed::listpack, has_ttls)?;
        }
    }
    if let Some(reason) = hash.skipped {
        return Ok(Err(reason));
    }
    let mut names: Vec<&[u8]> = hash.fields.iter().map(|(name, _)| &name[..]).collect();
    names.sort_unstable();
    if !names.is_sorted_by(|left, right| left < right) {
        return Err(input.corrupt("duplicate hash field"));
    }
    Ok(Ok(Value::Hash(hash.fields)))
}

/// A hash that is being read.
struct Hash {
    fields: Vec<(Bytes, Bytes)>,
    limit: usize,
    /// How much of `limit` is left. Zero once the hash is skipped, so that no more is buffered.
    room: usize,
    skipped: Option<SkipReason>,
}

impl Hash {
    fn new(limit: usize) -> Self {
        Self { fields: Vec::new(), limit, room: limit, skipped: None }
    }

    fn skip(&mut self, reason: SkipReason) {
        self.skipped.get_or_insert(reason);
        self.room = 0;
    }

    fn skip_as_too_large(&mut self) {
        self.skip(SkipReason::HashTooLarge { limit: self.limit });
    }

    fn push(&mut self, name: Bytes, value: Bytes) {
        match self.room.checked_sub(Limits::FIELD_BYTES + name.len() + value.len()) {
            Some(room) => {
                self.room = room;
                self.fields.push((name, value));
            }
            None => self.skip_as_too_large(),
        }
    }

    fn read_table<S: Read>(&mut self, input: &mut Input<S>, ttl: FieldTtl) -> Result<(), Error> {
        if ttl == FieldTtl::Before {
            skip_earliest_expiry(input)?;
        }
        for _ in 0..input.length()? {
            if ttl == FieldTtl::Before && input.length()? != 0 {
                self.skip(SkipReason::FieldExpiry);
            }
            match (input.string(self.room)?, input.string(self.room)?) {
                (Some(name), Some(value)) => self.push(name, value),
                _ => self.skip_as_too_large(),
            }
            if ttl == FieldTtl::After && i64::from_le_bytes(input.array()?) != -1 {
                self.skip(SkipReason::FieldExpiry);
            }
        }
        Ok(())
    }

    fn read_packed<S: Read>(
        &mut self,
        input: &mut Input<S>,
        open: fn(Bytes) -> Option<Packed>,
        has_ttls: bool,
    ) -> Result<(), Error> {
        if has_ttls {
            skip_earliest_expiry(input)?;
        }
        // A packed field takes less than twice what it counts towards the limit.
        let max_bytes = self.limit.saturating_mul(2).saturating_add(MAX_PACKED_OVERHEAD_BYTES);
        let Some(bytes) = input.string(max_bytes)? else {
            self.skip_as_too_large();
            return Ok(());
        };
        let unpacked = open(bytes).and_then(|packed| self.unpack(packed, has_ttls));
        unpacked.ok_or_else(|| input.corrupt(MALFORMED_HASH))
    }

    fn unpack(&mut self, mut packed: Packed, has_ttls: bool) -> Option<()> {
        while !packed.is_finished() && self.skipped.is_none() {
            let (name, value) = (packed.element()?, packed.element()?);
            if has_ttls && packed.element()? != "0" {
                self.skip(SkipReason::FieldExpiry);
            }
            self.push(name, value);
        }
        Some(())
    }
}

/// Redis starts a hash with field TTLs with the earliest of them.
fn skip_earliest_expiry<S: Read>(input: &mut Input<S>) -> Result<(), Error> {
    input.skip(8)
}
