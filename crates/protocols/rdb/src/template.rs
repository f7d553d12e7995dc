//! Pure. The templates of Redis 8.10: lists of field names, of which hashes store only the values.

use std::collections::HashMap;
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::MAX_TEMPLATE_BYTES;
use crate::error::{Error, ErrorKind};
use crate::input::Input;
use crate::item::SkipReason;
use crate::packed::{Packed, Packing};
use crate::strings::MALFORMED;

/// The memory that a name or a template takes in addition to its bytes.
const OVERHEAD_BYTES: usize = 64;
/// How a hash that has its own template stores the names.
const PACKED_NAMES: u64 = 0;
const COUNTED_NAMES: u64 = 1;

/// The field names of a template.
pub(crate) type Names = Arc<[Bytes]>;

/// The templates that a file has defined so far.
#[derive(Default)]
pub(crate) struct Templates {
    by_id: HashMap<u64, Names>,
    n_bytes: usize,
}

impl Templates {
    /// Reads the record of a template: its ID, a count, and that many names.
    pub(crate) fn add<S: Read>(&mut self, input: &mut Input<S>) -> Result<(), Error> {
        let id = input.length()?;
        let names = self.counted_names(input)?.ok_or_else(|| input.error(ErrorKind::HashTemplates));
        match self.by_id.insert(id, names?) {
            Some(_) => Err(input.corrupt("duplicate hash template")),
            None => Ok(()),
        }
    }

    pub(crate) fn get<S: Read>(&self, input: &Input<S>, id: Option<u64>) -> Result<Names, Error> {
        let names = id.and_then(|id| self.by_id.get(&id));
        names.cloned().ok_or_else(|| input.corrupt("unknown hash template"))
    }

    /// Reads the template that precedes the values of a hash in a payload.
    pub(crate) fn read_own<S: Read>(input: &mut Input<S>) -> Result<Names, Error> {
        let names = match input.length()? {
            PACKED_NAMES => Self::default().packed_names(input)?,
            COUNTED_NAMES => Self::default().counted_names(input)?,
            _ => return Err(input.corrupt("invalid hash template")),
        };
        let reason = SkipReason::CollectionTooLarge { limit: MAX_TEMPLATE_BYTES };
        names.ok_or_else(|| input.error(ErrorKind::Unsupported(reason)))
    }

    /// Returns `None` if the names exceed the limit.
    fn counted_names<S: Read>(&mut self, input: &mut Input<S>) -> Result<Option<Names>, Error> {
        let mut names = Vec::new();
        for _ in 0..input.length()? {
            let name = input.string(MAX_TEMPLATE_BYTES)?.filter(|name| self.reserve(name.len()));
            let Some(name) = name else { return Ok(None) };
            // A slice would keep its whole block of input in memory.
            names.push(Bytes::copy_from_slice(&name));
        }
        Ok(self.reserve(0).then(|| names.into()))
    }

    /// Likewise.
    fn packed_names<S: Read>(&mut self, input: &mut Input<S>) -> Result<Option<Names>, Error> {
        let Some(bytes) = input.string(MAX_TEMPLATE_BYTES)? else { return Ok(None) };
        let malformed = || input.corrupt(MALFORMED);
        let mut packed = Packed::new(bytes, Packing::Listpack).ok_or_else(malformed)?;
        let mut names = Vec::new();
        while !packed.is_finished() {
            let name = packed.element().ok_or_else(malformed)?;
            if !self.reserve(name.len()) {
                return Ok(None);
            }
            names.push(name);
        }
        Ok(Some(names.into()))
    }

    /// Counts something of this size, and returns whether it is within the limit.
    const fn reserve(&mut self, n_bytes: usize) -> bool {
        self.n_bytes += n_bytes + OVERHEAD_BYTES;
        self.n_bytes <= MAX_TEMPLATE_BYTES
    }
}
