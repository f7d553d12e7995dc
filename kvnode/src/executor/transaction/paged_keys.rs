//! Shell. Nominates the pages of a collection for garbage collection when its head goes.
//!
//! A command such as SET does not read the record that it replaces, so the shard remembers which
//! keys have pages. That knowledge may be incomplete or outdated: a needless nomination deletes
//! nothing, and the collector's pass over all collections makes up for a missing one.

use commands::collection::{PageExtent, nominate};
use foldhash::HashMap;
use ring::{PageRange, Point};
use store::{Kind, RecordHeader, RecordKey, StoreError};

use super::Transaction;

/// Maximum number of keys that are remembered. They take 2 MiB.
const MAX_KEYS: usize = 50_000;
/// A larger head is not read for a nomination. It nearly always holds one element, and no pages.
const MAX_HEAD_BYTES: usize = 16 << 10;

/// The pages of the largest collections, and of those that were used last.
#[derive(Debug, Default)]
pub(crate) struct PagedKeys(HashMap<Point, PageExtent>);

impl PagedKeys {
    /// Records the pages of the key at `point`, and returns those that it was known to have.
    #[inline]
    pub(super) fn replace(
        &mut self,
        point: Point,
        pages: Option<PageExtent>,
    ) -> Option<PageExtent> {
        match pages {
            None if self.0.is_empty() => None,
            None => self.0.remove(&point),
            Some(pages) => {
                if self.0.len() >= MAX_KEYS {
                    self.forget_smaller_half();
                }
                self.0.insert(point, pages)
            }
        }
    }

    /// Records what a background task has read, unless a command knows better.
    pub(crate) fn learn(&mut self, point: Point, pages: PageExtent) {
        if !self.0.contains_key(&point) {
            self.replace(point, Some(pages));
        }
    }

    #[cold]
    fn forget_smaller_half(&mut self) {
        let rank = |pages: &PageExtent| (pages.last_page, pages.generation);
        let mut ranks: Vec<_> = self.0.values().map(rank).collect();
        let median = *ranks.select_nth_unstable(MAX_KEYS / 2).1;
        self.0.retain(|_, pages| rank(pages) > median);
    }
}

/// The pages of a value, if it is an intact head that has any.
#[inline]
pub(super) fn pages_of(kind: Kind, value: &[u8]) -> Option<PageExtent> {
    if kind.is_tree() { PageExtent::decode(value).ok()? } else { None }
}

impl Transaction<'_> {
    /// Remembers the pages of a value that has been read.
    #[inline]
    pub(super) fn remember_pages(&mut self, key: &RecordKey, kind: Kind, value: &[u8]) {
        if kind.is_tree() {
            self.data.paged_keys.replace(key.point(), pages_of(kind, value));
        }
    }

    /// Reads the head that belongs to `header`, if the command may go on to remove it.
    pub(super) fn look_up_pages(
        &mut self,
        key: &RecordKey,
        header: RecordHeader,
    ) -> Result<(), StoreError> {
        let may_remove = !self.counts_hits || !header.is_live(self.now_ms);
        if !may_remove || !header.kind.is_tree() || header.value_bytes > MAX_HEAD_BYTES {
            return Ok(());
        }
        match self.record(key) {
            Ok(record) => {
                let head = record.and_then(|record| record.value).unwrap_or_default();
                self.remember_pages(key, header.kind, &head);
                Ok(())
            }
            Err(error) if error.is_damage() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Records the pages that a write gives `key`, and nominates any others that it had.
    #[inline]
    pub(super) fn replace_pages(&mut self, key: &RecordKey, pages: Option<PageExtent>) {
        if let Some(old) = self.data.paged_keys.replace(key.point(), pages)
            && pages.is_none_or(|new| new.generation != old.generation)
        {
            nominate(self, PageRange::new(key.point(), old.generation));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_collection_outlasts_any_number_of_small_ones() {
        let mut keys = PagedKeys::default();
        let large = PageExtent { generation: 1, last_page: 1_000 };
        keys.learn(Point(1), large);
        for generation in 2..2 * MAX_KEYS as u64 {
            keys.learn(Point(generation.into()), PageExtent { generation, last_page: 2 });
        }
        assert!(keys.0.len() <= MAX_KEYS);
        assert_eq!(keys.replace(Point(1), None), Some(large));
    }
}
