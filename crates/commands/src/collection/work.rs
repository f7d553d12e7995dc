//! Pure. Limits how much one command may do with collections, so that it neither stalls its shard
//! nor exhausts its memory.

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

/// The work that a command has done so far.
#[derive(Debug, Default)]
pub struct Work {
    n_elements: usize,
    n_bytes: usize,
    n_head_bytes: usize,
}

impl Work {
    /// Counts elements that are read, or otherwise processed, in order.
    pub fn read(&mut self, n_elements: usize, n_bytes: usize) -> Result<(), CommandError> {
        // One element may be of any size, or it could never be read.
        let is_too_large = self.n_bytes > MAX_BYTES_READ;
        self.n_elements = self.n_elements.saturating_add(n_elements);
        self.n_bytes = self.n_bytes.saturating_add(n_bytes);
        if is_too_large || self.n_elements > MAX_ELEMENTS { Err(exceeded()) } else { Ok(()) }
    }

    /// Counts the head of an open collection, which may hold an element of any size. Heads have a
    /// budget of their own, so that such an element does not count twice when it is read.
    pub fn hold_head(&mut self, n_bytes: usize) -> Result<(), CommandError> {
        let is_too_large = self.n_head_bytes > MAX_BYTES_READ;
        self.n_head_bytes = self.n_head_bytes.saturating_add(n_bytes);
        if is_too_large { Err(exceeded()) } else { Ok(()) }
    }

    /// Counts the second half of each pair in a reply, such as the value of a field.
    pub fn add_pairs(&mut self, n_pairs: u64) -> Result<(), CommandError> {
        self.read(self.reserve(n_pairs)?, 0)
    }

    /// Counts lookups or changes of single elements.
    pub fn look_up(&mut self, n_lookups: usize) -> Result<(), CommandError> {
        self.read(n_lookups.saturating_mul(LOOKUP_COST), 0)
    }

    /// Returns `n_elements` if that many may still be read, without counting them.
    pub fn reserve(&self, n_elements: u64) -> Result<usize, CommandError> {
        let n_left = MAX_ELEMENTS.saturating_sub(self.n_elements);
        usize::try_from(n_elements).ok().filter(|n| *n <= n_left).ok_or_else(exceeded)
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
