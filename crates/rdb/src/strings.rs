//! Pure. Reads the strings of a collection within the limit on their size.

use std::io::Read;

use bytes::Bytes;

use crate::error::Error;
use crate::input::Input;
use crate::item::SkipReason;
use crate::packed::{Packed, Packing};

/// How much a ziplist or listpack may exceed the longest string. Servers keep them far smaller, and
/// a hash of 1 MiB fits whatever the limit on strings.
const MAX_PACKED_EXCESS_BYTES: usize = 2 << 20;

pub(crate) const MALFORMED: &str = "invalid ziplist or listpack";

/// Reads the strings of a collection, and records why ringkv cannot store it. From then on, it
/// skips all strings, so that the rest of the collection is consumed without being buffered.
pub(crate) struct Strings {
    pub(crate) limit: usize,
    pub(crate) skipped: Option<SkipReason>,
}

impl Strings {
    pub(crate) fn skip(&mut self, reason: SkipReason) {
        self.skipped.get_or_insert(reason);
    }

    pub(crate) fn check_size(&mut self, n_bytes: usize) {
        if n_bytes > self.limit {
            self.skip(SkipReason::ElementTooLarge { limit: self.limit });
        }
    }

    /// Reads a string, which is empty if it was skipped.
    pub(crate) fn read<S: Read>(&mut self, input: &mut Input<S>) -> Result<Bytes, Error> {
        Ok(self.read_up_to(input, self.limit)?.unwrap_or_default())
    }

    /// Reads a string that holds several elements. Returns `None` if it was skipped.
    pub(crate) fn read_packed<S: Read>(
        &mut self,
        input: &mut Input<S>,
        packing: Packing,
    ) -> Result<Option<Packed>, Error> {
        let bytes = self.read_up_to(input, self.limit.saturating_add(MAX_PACKED_EXCESS_BYTES))?;
        let open = |bytes| Packed::new(bytes, packing).ok_or_else(|| input.corrupt(MALFORMED));
        bytes.map(open).transpose()
    }

    fn read_up_to<S: Read>(
        &mut self,
        input: &mut Input<S>,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, Error> {
        if self.skipped.is_some() {
            return input.skip_string().map(|()| None);
        }
        let string = input.string(max_bytes)?;
        if string.is_none() {
            self.skip(SkipReason::ElementTooLarge { limit: self.limit });
        }
        Ok(string)
    }
}
