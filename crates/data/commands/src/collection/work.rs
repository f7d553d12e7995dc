//! Pure. Limits how much one command may do with collections, so that it neither stalls its shard
//! nor exhausts its memory.

use bytes::Bytes;

use crate::CommandError;

/// Maximum number of elements that a command may read in order.
pub const MAX_ELEMENTS: usize = 1_100_000;
/// Maximum number of elements that a command may look up or add one by one. Both limits
/// draw on the same budget.
pub const MAX_LOOKUPS: usize = MAX_ELEMENTS / LOOKUP_COST;
/// Maximum total size of the elements that a command may read, in bytes.
pub const MAX_BYTES_READ: usize = 128 << 20;

/// The cost of descending from the root, relative to reading the next element.
const LOOKUP_COST: usize = 5;
/// The memory that an element needs on its way into a reply, in addition to its content.
const ELEMENT_BYTES: usize = size_of::<Bytes>() + size_of::<crate::Reply>();
/// After this much work, the results of lookups are copied out of their pages.
const MAX_SHARED_ELEMENTS: usize = 100 * LOOKUP_COST;

/// Every shard has room for a value of this size. A larger one may have been stored while the shard
/// had more memory, and must stay readable.
const MAX_ORDINARY_VALUE_BYTES: usize = 16 << 20;

/// The work that a command has done so far.
#[derive(Debug)]
pub struct Work {
    n_elements: usize,
    n_bytes: usize,
    n_head_bytes: usize,
    /// The memory of the elements and heads that have been read.
    memory_bytes: usize,
    max_memory_bytes: usize,
    large_value_bytes: usize,
}

impl Default for Work {
    fn default() -> Self {
        Self::within(usize::MAX)
    }
}

impl Work {
    /// Starts a command that may also hold at most `max_memory_bytes`, plus one element.
    pub const fn within(max_memory_bytes: usize) -> Self {
        Self {
            n_elements: 0,
            n_bytes: 0,
            n_head_bytes: 0,
            memory_bytes: 0,
            max_memory_bytes,
            large_value_bytes: 0,
        }
    }

    pub(crate) const fn max_memory_bytes(&self) -> usize {
        self.max_memory_bytes
    }

    /// The size of the largest value so far, if the limits have made room for it, and otherwise 0.
    pub(crate) const fn large_value_bytes(&self) -> usize {
        self.large_value_bytes
    }

    /// Makes room for a stored value. It may count in the head, in a lookup and in the reply.
    pub(crate) fn admit_value(&mut self, n_bytes: usize) {
        if n_bytes > MAX_ORDINARY_VALUE_BYTES && n_bytes > self.max_memory_bytes / 3 {
            self.large_value_bytes = n_bytes;
            self.max_memory_bytes = n_bytes.saturating_mul(3);
        }
    }

    /// Counts elements that are read in order and kept.
    pub fn read(&mut self, n_elements: usize, n_bytes: usize) -> Result<(), CommandError> {
        self.process(n_elements)?;
        if n_elements <= 1 {
            self.admit_value(n_bytes);
        }
        self.n_bytes = self.n_bytes.saturating_add(n_bytes);
        self.memory_bytes = self.memory_with(n_elements)?.saturating_add(n_bytes);
        Ok(())
    }

    /// Counts work that takes as long as reading `n_elements`, but needs no memory.
    pub(crate) fn process(&mut self, n_elements: usize) -> Result<(), CommandError> {
        // Bytes count only from the next step on, or a large element could never be read.
        let is_too_large = self.n_bytes > MAX_BYTES_READ;
        self.n_elements = self.n_elements.saturating_add(n_elements);
        if is_too_large || self.n_elements > MAX_ELEMENTS { Err(exceeded()) } else { Ok(()) }
    }

    /// Returns the memory in use with `n_elements` more, which must be at most [`MAX_ELEMENTS`].
    fn memory_with(&self, n_elements: usize) -> Result<usize, CommandError> {
        let n_bytes = self.memory_bytes.saturating_add(n_elements * ELEMENT_BYTES);
        if n_bytes <= self.max_memory_bytes { Ok(n_bytes) } else { Err(self.out_of_memory()) }
    }

    #[cold]
    fn out_of_memory(&self) -> CommandError {
        // A shard may have more room for it than a router.
        CommandError::too_large(format!(
            "ERR the command's memory is over the limit of {} bytes; nothing was changed; use \
             smaller ranges or batches, or raise the shard's memory limit",
            self.max_memory_bytes
        ))
    }

    /// Prepares the result of a lookup for being kept. Many results would each hold a whole page.
    pub(crate) fn keep(&self, found: Bytes) -> Bytes {
        if self.n_elements > MAX_SHARED_ELEMENTS { Bytes::copy_from_slice(&found) } else { found }
    }

    /// Counts the head of an open collection, which may hold an element of any size. Heads have a
    /// budget of their own, so that such an element does not count twice when it is read.
    pub fn hold_head(&mut self, n_bytes: usize) -> Result<(), CommandError> {
        let is_too_large = self.n_head_bytes > MAX_BYTES_READ;
        self.admit_value(n_bytes);
        self.n_head_bytes = self.n_head_bytes.saturating_add(n_bytes);
        self.memory_bytes = self.memory_with(0)?.saturating_add(n_bytes);
        if is_too_large { Err(exceeded()) } else { Ok(()) }
    }

    /// Counts the second half of each pair in a reply, such as the value of a field.
    pub fn add_pairs(&mut self, n_pairs: u64) -> Result<(), CommandError> {
        self.read(self.reserve(n_pairs)?, 0)
    }

    /// Counts lookups or changes of single elements.
    pub fn look_up(&mut self, n_lookups: usize) -> Result<(), CommandError> {
        self.process(n_lookups.saturating_mul(LOOKUP_COST))
    }

    /// Returns `n_elements` if that many may still be read, without counting them.
    pub fn reserve(&self, n_elements: u64) -> Result<usize, CommandError> {
        let n_left = MAX_ELEMENTS.saturating_sub(self.n_elements);
        let n_elements = usize::try_from(n_elements).ok().filter(|n| *n <= n_left);
        let n_elements = n_elements.ok_or_else(exceeded)?;
        self.memory_with(n_elements).map(|_| n_elements)
    }
}

#[cold]
fn exceeded() -> CommandError {
    CommandError::limit(format!(
        "ERR one command may read at most {MAX_ELEMENTS} elements (half as many with values or \
         scores) or {} MiB of collections, or look up or change {MAX_LOOKUPS} elements; nothing \
         was changed; use smaller ranges or batches, or HSCAN, SSCAN or ZSCAN",
        MAX_BYTES_READ >> 20
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_elements_and_heads_use_memory_but_lookups_do_not() {
        let mut work = Work::within(10 * ELEMENT_BYTES);
        assert!(work.look_up(1_000).is_ok() && work.reserve(10).is_ok());
        assert!(work.hold_head(1).is_ok() && work.reserve(10).is_err());
        assert!(work.read(9, 0).is_ok() && work.read(1, 0).is_err());
    }

    #[test]
    fn elements_lookups_and_bytes_are_limited() {
        let mut work = Work::default();
        assert!(work.reserve(MAX_ELEMENTS as u64).is_ok() && work.reserve(u64::MAX).is_err());
        assert!(work.look_up(MAX_LOOKUPS).is_ok() && work.reserve(1).is_err());
        assert!(work.read(1, 0).is_err());
        let (mut work, half) = (Work::default(), MAX_ELEMENTS as u64 / 2);
        assert!(work.add_pairs(half).is_ok() && work.reserve(half).is_ok());
        assert!(work.reserve(half + 1).is_err());
        let mut work = Work::default();
        assert!(work.read(1, MAX_BYTES_READ + 1).is_ok() && work.read(1, 0).is_err());
    }
}
