//! Pure. The dirty set: what has changed at the source and is yet to be copied.

use std::collections::{BTreeSet, HashSet, VecDeque};

use bulk::{DatabaseMap, KeyPatterns};
use bytes::Bytes;

use crate::keyspec::Effect;

/// Above this size, the set is dropped in favour of a rescan.
const MAX_DIRTY_BYTES: usize = 64 << 20;
/// Up to this size, changed keys wait until the scans are done.
const MAX_DEFERRED_BYTES: usize = MAX_DIRTY_BYTES / 4;
/// The memory that a key takes in addition to its bytes.
const KEY_OVERHEAD_BYTES: usize = 160;

/// A key and its database. After a partial resynchronization, the database is unknown until the
/// stream has a SELECT.
pub(crate) type DirtyKey = (Option<u32>, Bytes);

/// The databases to scan again. `None` stands for all.
pub(crate) type Rescans = BTreeSet<Option<u32>>;

/// A key is queued once however often it changes, and keys are taken oldest first.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Changes to other databases are ignored.
    databases: DatabaseMap,
    /// So are changes to other keys.
    only: KeyPatterns,
    queue: VecDeque<DirtyKey>,
    queued: HashSet<DirtyKey>,
    bytes: usize,
    rescans: Rescans,
    /// Counts the changes other than deletions.
    pub(crate) n_writes: u64,
}

impl Changes {
    pub(crate) fn new(databases: DatabaseMap, only: KeyPatterns) -> Self {
        Self { databases, only, ..Self::default() }
    }

    /// Records an effect of a stream, and updates the stream's `selected` database.
    pub(crate) fn record(&mut self, effect: Effect, selected: &mut Option<u32>) {
        let is_ignored = |database: Option<u32>| {
            database.or(*selected).is_some_and(|it| self.databases.target(it).is_none())
        };
        match effect {
            Effect::Deleted(_) if is_ignored(None) => {}
            Effect::Changed(database, _) | Effect::Database(database) if is_ignored(database) => {}
            // A key on which a pattern fails is queued, so that its copy reports the error.
            Effect::Deleted(key) | Effect::Changed(_, key)
                if self.only.matches(&key) == Ok(false) => {}
            Effect::Select(database) => *selected = Some(database),
            Effect::Deleted(key) => self.push((*selected, key)),
            Effect::Changed(database, key) => {
                self.n_writes += 1;
                self.push((database.or(*selected), key));
            }
            Effect::Database(database) => self.rescan(database.or(*selected)),
            Effect::Unknown => self.rescan(None),
        }
    }

    /// Requests a scan of one database, or of all.
    pub(crate) fn rescan(&mut self, database: Option<u32>) {
        self.n_writes += 1;
        self.rescans.insert(database);
    }

    pub(crate) fn take_rescans(&mut self) -> Rescans {
        std::mem::take(&mut self.rescans)
    }

    /// Removes those of the oldest `count` keys that are due, and moves the others to the back. The
    /// keys must be read afterwards, so that no change is missed.
    pub(crate) fn take_keys(
        &mut self,
        count: usize,
        is_due: impl Fn(&Bytes) -> bool,
    ) -> Vec<DirtyKey> {
        let oldest = self.queue.drain(..count.min(self.queue.len()));
        let (keys, later): (Vec<_>, Vec<_>) = oldest.partition(|(_, key)| is_due(key));
        self.queue.extend(later);
        for key in &keys {
            self.queued.remove(key);
            self.bytes -= size_of_key(key);
        }
        keys
    }

    pub(crate) fn contains(&self, database: u32, key: &Bytes) -> bool {
        [Some(database), None].into_iter().any(|it| self.queued.contains(&(it, key.clone())))
    }

    /// Whether the keys can wait without a risk of an overflow.
    pub(crate) const fn can_wait(&self) -> bool {
        self.bytes <= MAX_DEFERRED_BYTES
    }

    pub(crate) fn n_keys(&self) -> usize {
        self.queue.len()
    }

    fn push(&mut self, key: DirtyKey) {
        if self.queued.insert(key.clone()) {
            self.bytes += size_of_key(&key);
            self.queue.push_back(key);
        }
        if self.bytes > MAX_DIRTY_BYTES {
            let empty = Self::new(self.databases.clone(), self.only.clone());
            *self = Self { n_writes: self.n_writes, ..empty };
            self.rescan(None);
        }
    }
}

fn size_of_key((_, key): &DirtyKey) -> usize {
    key.len() + KEY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(changes: &mut Changes, effects: impl IntoIterator<Item = Effect>) {
        let mut selected = None;
        effects.into_iter().for_each(|effect| changes.record(effect, &mut selected));
    }

    #[test]
    fn a_hot_key_is_queued_once_until_it_is_taken() {
        let mut changes = Changes::default();
        let changed = |key: &'static str| Effect::Changed(None, key.into());
        record(&mut changes, ["a", "b", "a"].map(changed));
        assert_eq!(changes.take_keys(1, |_| true), [(None, "a".into())]);
        record(&mut changes, ["b", "a"].map(changed));
        assert_eq!(changes.take_keys(9, |_| true), [(None, "b".into()), (None, "a".into())]);
        assert_eq!((changes.bytes, changes.n_writes), (0, 5));
    }

    #[test]
    fn effects_apply_to_the_selected_database_and_deletions_are_not_writes() {
        let mut changes = Changes::default();
        record(&mut changes, [Effect::Select(3), Effect::Deleted("a".into())]);
        assert_eq!(
            (changes.take_keys(9, |_| true), changes.n_writes),
            (vec![(Some(3), "a".into())], 0)
        );
        record(&mut changes, [Effect::Database(None), Effect::Select(3), Effect::Database(None)]);
        assert_eq!(changes.take_rescans(), Rescans::from([None, Some(3)]));
    }

    #[test]
    fn an_overflow_turns_into_a_rescan() {
        let mut changes = Changes::default();
        let key = Bytes::from(vec![0; MAX_DIRTY_BYTES / 2]);
        assert!(changes.can_wait());
        record(&mut changes, [Effect::Changed(Some(0), key.clone())]);
        assert!(!changes.can_wait());
        assert_eq!((changes.n_keys(), changes.take_rescans()), (1, Rescans::new()));
        record(&mut changes, [Effect::Changed(Some(1), key)]);
        assert_eq!((changes.n_keys(), changes.take_rescans()), (0, Rescans::from([None])));
    }

    #[test]
    fn a_key_that_is_not_due_holds_up_no_other() {
        let mut changes = Changes::default();
        record(&mut changes, ["a", "b"].map(|key| Effect::Changed(None, key.into())));
        assert!(changes.take_keys(1, |key| key != "a").is_empty());
        assert_eq!(changes.take_keys(1, |key| key != "a"), [(None, "b".into())]);
        assert!(changes.contains(3, &"a".into()));
    }

    #[test]
    fn writes_to_other_keys_neither_are_copied_nor_hold_up_the_cut_over() {
        let mut changes = Changes::new(DatabaseMap::default(), KeyPatterns::new(["a*"]));
        let changed = |key: &'static str| Effect::Changed(None, key.into());
        record(&mut changes, [changed("b"), Effect::Deleted("b".into()), changed("a")]);
        assert_eq!(changes.take_keys(9, |_| true), [(None, "a".into())]);
        assert_eq!(changes.n_writes, 1);
    }

    #[test]
    fn changes_to_databases_that_are_not_selected_are_ignored() {
        let databases = DatabaseMap::new(["1:0".parse().unwrap()]).unwrap();
        let mut changes = Changes::new(databases, KeyPatterns::default());
        let effects = [
            Effect::Select(0),
            Effect::Deleted("a".into()),
            Effect::Changed(None, "a".into()),
            Effect::Changed(Some(1), "moved".into()),
            Effect::Database(None),
        ];
        record(&mut changes, effects);
        assert_eq!(changes.take_keys(9, |_| true), [(Some(1), "moved".into())]);
        assert_eq!(changes.n_writes, 1);
    }
}
