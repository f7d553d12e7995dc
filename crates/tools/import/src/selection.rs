//! Pure. Selects the keys of a file, and finds the patterns of `--only` that match no key.

use bulk::{DatabaseMap, KeyPatterns, Progress};
use bytes::Bytes;
use rdb::{Item, Part, SkipReason, Skipped, Value};

use crate::error::Error;
use crate::summary::{has_database, is_key};
use crate::survey::Prefixes;

/// Selects the items of a file by their databases and names, and keeps track of what it has seen.
#[derive(Debug)]
pub(crate) struct Filter<'a> {
    databases: &'a DatabaseMap,
    only: &'a KeyPatterns,
    /// For an oversized key, of which only the start is known.
    by_start: KeyPatterns,
    counts_prefixes: bool,
    /// The size of the current key's parts so far.
    n_bytes: usize,
    pub(crate) unmatched: Unmatched,
    pub(crate) prefixes: Prefixes,
    /// Whether the selected databases have a JSON document, even one that `--only` leaves out.
    pub(crate) has_documents: bool,
}

impl<'a> Filter<'a> {
    pub(crate) fn new(
        databases: &'a DatabaseMap,
        only: &'a KeyPatterns,
        counts_prefixes: bool,
    ) -> Self {
        Self {
            databases,
            only,
            by_start: KeyPatterns::new(only.scan_pattern()),
            counts_prefixes,
            n_bytes: 0,
            unmatched: Unmatched::new(only),
            prefixes: Prefixes::default(),
            has_documents: false,
        }
    }

    /// Whether to import an item. Whatever is not a key is selected.
    pub(crate) fn selects(&mut self, item: &Item) -> Result<bool, Error> {
        let Some((database, key)) = key_of(item) else { return Ok(true) };
        let Some(target) = self.databases.target(database) else { return Ok(false) };
        self.has_documents |= matches!(item, Item::Entry(it) if matches!(it.value, Value::Json(_)));
        let only = match item {
            Item::Skipped(Skipped { reason: SkipReason::KeyTooLarge { .. }, .. }) => &self.by_start,
            _ => self.only,
        };
        if !only.matches(key)? {
            return Ok(false);
        }
        self.unmatched.add(key);
        let (entry, is_first, is_last) = match item {
            Item::Entry(entry) => (entry, true, true),
            Item::Part(part) => (&part.entry, part.offset == 0, part.is_last),
            _ => return Ok(true),
        };
        if self.counts_prefixes && has_database(target) {
            let before = if is_first { 0 } else { self.n_bytes };
            self.n_bytes = before.saturating_add(entry.value.n_bytes());
            if is_last {
                self.prefixes.add(database, key, self.n_bytes);
            }
        }
        Ok(true)
    }
}

/// The database and the name of an item that is a key, or a part of one.
fn key_of(item: &Item) -> Option<(u32, &Bytes)> {
    match item {
        Item::Entry(entry) | Item::Part(Part { entry, .. }) => Some((entry.database, &entry.key)),
        Item::Skipped(it) => is_key(&it.reason).then_some((it.database, &it.key)),
        Item::Script(_) | Item::Library(_) => None,
    }
}

/// The patterns that no key has matched so far.
#[derive(Debug)]
pub(crate) struct Unmatched {
    all: KeyPatterns,
    left: Vec<KeyPatterns>,
}

impl Unmatched {
    pub(crate) fn new(patterns: &KeyPatterns) -> Self {
        Self { all: patterns.clone(), left: patterns.each().collect() }
    }

    pub(crate) fn add(&mut self, key: &[u8]) {
        self.left.retain(|pattern| pattern.matches(key) == Ok(false));
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    /// Fails if no pattern has matched, because a typo would otherwise move an application without
    /// its keys. Warns if only some have.
    pub(crate) fn report(&self, progress: &Progress) -> Result<(), Error> {
        if !self.is_empty() && self.left.len() == self.all.each().count() {
            return Err(Error::NothingSelected(self.all.clone()));
        }
        for pattern in &self.left {
            progress.warn(format!("the source has no key for {pattern}; check the pattern"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_unmatched_pattern_is_a_warning_and_all_are_an_error() {
        let progress = Progress::new();
        assert!(Unmatched::new(&KeyPatterns::default()).report(&progress).is_ok());
        let mut unmatched = Unmatched::new(&KeyPatterns::new(["a*", "b*"]));
        unmatched.add(b"c");
        assert!(matches!(unmatched.report(&progress), Err(Error::NothingSelected(_))));
        unmatched.add(b"a");
        assert!(unmatched.report(&progress).is_ok());
        let expected = "the source has no key for --only 'b*'; check the pattern";
        assert_eq!(progress.reading().warnings, [expected]);
    }
}
