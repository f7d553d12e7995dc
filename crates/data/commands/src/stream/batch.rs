//! Pure. Ends a read before it reaches the limits of a command. A consumer that was refused would
//! ask for the same backlog again, but one that gets a part comes back for the rest.
//! In a script or MULTI, a read goes on until a limit aborts the request.

use btree::Corrupt;
use bytes::Bytes;

use super::layout::decode_fields;
use crate::collection::MAX_ELEMENTS;
use crate::{Context, Reply};

/// The most work that recording a delivery takes, in elements.
const DELIVERY_ELEMENTS: usize = 25;
/// The size of the records of a delivery, apart from the names in them.
const DELIVERY_BYTES: usize = 128;
/// The size of an entry's reply, apart from its fields and values.
const ENTRY_BYTES: usize = 4 * size_of::<Reply>();

/// The room that is left for entries in one reply.
pub(super) struct Batch {
    left: Cost,
    /// What each entry costs in addition to its fields and values.
    per_entry: Cost,
    is_empty: bool,
}

struct Cost {
    n_elements: usize,
    n_bytes: usize,
}

impl Batch {
    /// Leaves a quarter of each limit for the rest of the command.
    pub(super) fn new(ctx: &Context<'_>) -> Self {
        let max_bytes = ctx.max_reply_bytes.min(ctx.work.max_memory_bytes() / 2);
        let left = if ctx.allows_prefix {
            Cost { n_elements: MAX_ELEMENTS / 4 * 3, n_bytes: max_bytes / 4 * 3 }
        } else {
            Cost { n_elements: usize::MAX, n_bytes: usize::MAX }
        };
        Self { left, per_entry: Cost { n_elements: 1, n_bytes: ENTRY_BYTES }, is_empty: true }
    }

    /// Creates a batch whose entries also become pending.
    pub(super) fn for_consumer(ctx: &Context<'_>, group: &[u8], consumer: &[u8]) -> Self {
        // Each name is stored twice, and escaping can double it.
        let n_bytes = ENTRY_BYTES + DELIVERY_BYTES + 4 * (group.len() + consumer.len());
        Self { per_entry: Cost { n_elements: DELIVERY_ELEMENTS, n_bytes }, ..Self::new(ctx) }
    }

    pub(super) const fn is_full(&self) -> bool {
        self.left.n_elements == 0
    }

    /// An upper bound on the number of entries that still fit. It is at least 1.
    pub(super) fn max_entries(&self) -> u64 {
        let by_size = self.left.n_bytes / self.per_entry.n_bytes;
        (self.left.n_elements / self.per_entry.n_elements).min(by_size).max(1) as u64
    }

    /// Counts an entry, and returns whether it fits. The first one always does. `fields` is `None`
    /// for a pending entry that has been deleted.
    pub(super) fn admit(&mut self, fields: Option<&Bytes>) -> Result<bool, Corrupt> {
        let n_words = fields.map(decode_fields).transpose()?.map_or(0, |words| words.len());
        let n_elements = self.per_entry.n_elements + n_words;
        let n_bytes =
            self.per_entry.n_bytes + n_words * size_of::<Reply>() + fields.map_or(0, Bytes::len);
        let fits = n_elements <= self.left.n_elements && n_bytes <= self.left.n_bytes;
        if fits {
            self.left.n_elements -= n_elements;
            self.left.n_bytes -= n_bytes;
        } else {
            self.left = Cost { n_elements: 0, n_bytes: 0 };
        }
        Ok(std::mem::take(&mut self.is_empty) || fits)
    }
}
