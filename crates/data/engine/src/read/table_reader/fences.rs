//! Pure. A compact index that maps a key to the block that may hold it.
//!
//! Record keys start with a hash, so a few bytes of each block's last key are enough to tell the
//! blocks apart. That takes a quarter of the memory of the index in the file.

use std::ops::Range;

use crate::memtable::prefix;

/// The [`prefix`] of the last key of each block, in order.
#[derive(Debug, Default)]
pub(super) struct Fences {
    high: Box<[u64]>,
    /// Empty if `high` has no duplicates.
    low: Box<[u64]>,
}

impl Fences {
    pub(super) fn new<'a>(last_keys: impl Iterator<Item = &'a [u8]>) -> Self {
        let (high, low): (Vec<_>, Vec<_>) = last_keys.map(|key| prefix(key).into()).unzip();
        let is_unique = high.is_sorted_by(|one, next| one < next);
        Self { high: high.into(), low: if is_unique { Box::default() } else { low.into() } }
    }

    pub(super) fn n_bytes(&self) -> usize {
        size_of_val(&*self.high) + size_of_val(&*self.low)
    }

    /// Returns the blocks that may hold `key`. There are several only if its prefix equals a fence.
    #[inline]
    pub(super) fn candidates(&self, key: &[u8]) -> Range<usize> {
        let [high, low] = prefix(key);
        let mut equal = equal_range(&self.high, high);
        if let Some(lows) = self.low.get(equal.clone()) {
            let within = equal_range(lows, low);
            equal = equal.start + within.start..equal.start + within.end;
        }
        equal.start..self.high.len().min(equal.end + 1)
    }
}

#[inline]
fn equal_range(sorted: &[u64], wanted: u64) -> Range<usize> {
    let start = sorted.partition_point(|it| *it < wanted);
    match &sorted[start..] {
        rest @ [first, ..] if *first == wanted => {
            start..start + rest.partition_point(|it| *it == wanted)
        }
        _ => start..start,
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    /// Keys that often agree in their first 8 or 16 bytes.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let word = |byte| [byte; 4];
        vec(0_u8..3, 0..6).prop_map(move |bytes| bytes.into_iter().flat_map(word).collect())
    }

    proptest! {
        #[test]
        fn a_keys_block_is_a_candidate(ends in btree_set(key(), 0..30), key in key()) {
            let candidates = Fences::new(ends.iter().map(Vec::as_slice)).candidates(&key);
            let block = ends.iter().position(|end| *end >= key);
            prop_assert!(block.is_none_or(|block| candidates.contains(&block)));
            prop_assert!(candidates.end <= ends.len());
        }
    }

    #[test]
    fn keys_that_differ_only_in_the_second_word_have_one_candidate() {
        let ends = [10_u128, 20, 30].map(u128::to_be_bytes);
        let fences = Fences::new(ends.iter().map(|end| &end[..]));
        assert_eq!(fences.candidates(&15_u128.to_be_bytes()), 1..2);
    }
}
