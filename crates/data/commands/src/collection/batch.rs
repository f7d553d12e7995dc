//! Pure. Reads as many entries as fit into a given size, for commands that can make do with fewer
//! than were asked for.

use std::ops::{ControlFlow, Range};

use btree::Direction;
use bytes::Bytes;

use super::Collection;
use crate::{CommandError, Context};

/// The memory that an element needs on its way into a reply, in addition to its content.
const ELEMENT_OVERHEAD_BYTES: usize = 128;
/// Maximum size of the elements in an encoded reply. A router with the least recommended memory
/// must be able to forward it, or popped elements would be lost.
const MAX_ENCODED_BYTES: usize = 24 << 20;
/// The approximate size of an element's framing and score in an encoded reply.
const ENCODING_BYTES: usize = 32;

/// Elements of a limited total size. The first may have any size, or it could never be consumed.
pub(crate) struct Batch {
    /// The keys of the entries, or the values of a list.
    pub(crate) elements: Vec<Bytes>,
    /// Whether an element did not fit.
    pub(crate) is_full: bool,
    n_bytes: usize,
    max_bytes: usize,
}

impl Batch {
    pub(crate) const fn new(max_bytes: usize) -> Self {
        Self { elements: Vec::new(), is_full: false, n_bytes: 0, max_bytes }
    }

    const fn has_room_for(&self, n_bytes: usize) -> bool {
        let n_elements = self.elements.len() + 1;
        let n_bytes = self.n_bytes + n_bytes;
        let fits = n_bytes + n_elements * ELEMENT_OVERHEAD_BYTES <= self.max_bytes
            && n_bytes + n_elements * ENCODING_BYTES <= MAX_ENCODED_BYTES;
        fits || self.elements.is_empty()
    }

    /// Adds the elements in `ranks` for as long as they fit, and returns the ranks of those added.
    pub(crate) fn fill(
        &mut self,
        ctx: &mut Context<'_>,
        collection: &Collection,
        ranks: Range<u64>,
        direction: Direction,
    ) -> Result<Range<u64>, CommandError> {
        let mut n_added = 0;
        collection.walk(ctx, ranks.clone(), direction, |key, value| {
            let element = if key.is_empty() { value } else { key };
            self.is_full = !self.has_room_for(element.len());
            if self.is_full {
                return ControlFlow::Break(());
            }
            self.n_bytes += element.len();
            self.elements.push(element);
            n_added += 1;
            ControlFlow::Continue(())
        })?;
        if n_added == 0 && !ranks.is_empty() && !self.is_full {
            return Err(btree::Corrupt.into());
        }
        Ok(match direction {
            Direction::Forward => ranks.start..ranks.start + n_added,
            Direction::Backward => ranks.end - n_added..ranks.end,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_element_may_exceed_what_a_small_router_forwards() {
        let mut batch = Batch::new(usize::MAX);
        assert!(batch.has_room_for(MAX_ENCODED_BYTES));
        batch.elements.push(Bytes::new());
        assert!(
            batch.has_room_for(MAX_ENCODED_BYTES / 2) && !batch.has_room_for(MAX_ENCODED_BYTES)
        );
    }
}
