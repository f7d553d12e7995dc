//! Pure. Reads entries up to a given size: as many as fit, or for a pop all or none.

use std::ops::{ControlFlow, Range};

use btree::Direction;
use bytes::Bytes;

use super::Collection;
use crate::{CommandError, Context, reply_too_large};

/// The memory that an element needs on its way into a reply, in addition to its content.
const ELEMENT_OVERHEAD_BYTES: usize = 128;

/// Elements of a limited total size. The first may have any size, or it could never be consumed.
pub(crate) struct Batch {
    /// The keys of the entries, or the values of a list.
    pub(crate) elements: Vec<Bytes>,
    /// Whether an element did not fit.
    is_full: bool,
    n_bytes: usize,
    max_bytes: usize,
}

impl Batch {
    pub(crate) const fn new(max_bytes: usize) -> Self {
        Self { elements: Vec::new(), is_full: false, n_bytes: 0, max_bytes }
    }

    const fn has_room_for(&self, n_bytes: usize) -> bool {
        let overhead_bytes = (self.elements.len() + 1) * ELEMENT_OVERHEAD_BYTES;
        self.n_bytes + n_bytes + overhead_bytes <= self.max_bytes || self.elements.is_empty()
    }

    /// Adds all elements in `ranks` to those of a reply. Fails if they do not fit.
    pub(crate) fn take(
        &mut self,
        ctx: &mut Context<'_>,
        collection: &Collection,
        ranks: Range<u64>,
        direction: Direction,
    ) -> Result<(), CommandError> {
        self.fill(ctx, collection, ranks, direction)?;
        if self.is_full { Err(reply_too_large(self.max_bytes, "elements")) } else { Ok(()) }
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
