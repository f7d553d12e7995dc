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

/// How many times larger than a collection's limit all its nodes may be. The deleted entries of a
/// stream are not elements, but must be decompressed and parsed like the others.
const MAX_NODES_FACTOR: usize = 4;

pub(crate) const MALFORMED: &str = "invalid ziplist or listpack";

/// Reads the strings of a collection, and records why ringkv cannot store it. From then on, it
/// skips all strings, so that the rest of the collection is consumed without being buffered.
pub(crate) struct Strings {
    pub(crate) limit: usize,
    /// The limit on the whole collection, if it is read at once.
    pub(crate) collection_limit: usize,
    pub(crate) skipped: Option<SkipReason>,
    /// The total size of the packed nodes so far.
    n_node_bytes: usize,
}

impl Strings {
    pub(crate) const fn new(limit: usize) -> Self {
        Self { limit, collection_limit: usize::MAX, skipped: None, n_node_bytes: 0 }
    }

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
        let limit = self.collection_limit;
        if self.n_node_bytes.saturating_sub(MAX_PACKED_EXCESS_BYTES) / MAX_NODES_FACTOR > limit {
            self.skip(SkipReason::CollectionTooLarge { limit });
        }
        let bytes = self.read_up_to(input, self.limit.saturating_add(MAX_PACKED_EXCESS_BYTES))?;
        self.n_node_bytes = self.n_node_bytes.saturating_add(bytes.as_ref().map_or(0, Bytes::len));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_without_elements_count_towards_the_limit_of_a_collection() {
        const EMPTY_LISTPACK: [u8; 8] = [7, 7, 0, 0, 0, 0, 0, 0xff];
        let (limit, n_nodes) = (100, MAX_PACKED_EXCESS_BYTES / 7 + 100);
        let read_nodes = |collection_limit| {
            let input = &mut Input::from_bytes(EMPTY_LISTPACK.repeat(n_nodes).into());
            let mut strings = Strings { collection_limit, ..Strings::new(limit) };
            (0..n_nodes).for_each(|_| drop(strings.read_packed(input, Packing::Listpack).unwrap()));
            strings.skipped
        };
        assert_eq!(read_nodes(usize::MAX), None);
        assert_eq!(read_nodes(limit), Some(SkipReason::CollectionTooLarge { limit }));
    }
}
