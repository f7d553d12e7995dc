//! Pure. What the shards have sent about the keys that an attempt has locked.

use std::collections::BTreeMap;

use bytes::Bytes;
use commands::Growth;
use commands::collection::Head;
use foldhash::{HashMap, HashMapExt as _};
use resp::Value;
use resp::redis::{EventClasses, Reply};
use ring::PageRange;
use store::RecordKey;
use transactions::{Extent, Fetched, Grant, Lock};

use super::misses::{Misses, RECORD_BYTES, key_bytes};
use super::pages::CopiedTree;

/// A locked key. Its shard has decided whether it has expired.
#[derive(Debug)]
pub(super) struct Copied {
    pub(super) record: Fetched,
    /// What the disk of its shard admits.
    pub(super) max_growth: Growth,
}

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The transaction's time, in Unix milliseconds.
    pub(super) now_ms: u64,
    /// The events that any of the shards publishes.
    pub(super) notified_classes: EventClasses,
    pub(super) records: HashMap<RecordKey, Copied>,
    /// The collections among `records` that have pages.
    pub(super) trees: BTreeMap<PageRange, CopiedTree>,
    /// What WATCH compares.
    pub(super) versions: BTreeMap<RecordKey, i64>,
    /// The replies to queries, by their frames.
    pub(super) answers: BTreeMap<Bytes, Reply>,
    /// The memory that [`Self::drop_values`] frees.
    value_bytes: usize,
    other_bytes: usize,
}

impl Copies {
    pub(super) fn with_capacity(n_keys: usize) -> Self {
        Self { records: HashMap::with_capacity(n_keys), ..Self::default() }
    }

    pub(super) const fn n_bytes(&self) -> usize {
        self.value_bytes + self.other_bytes
    }

    pub(super) fn absorb(&mut self, lock: &Lock, grant: Grant) {
        for ((key, _), record) in lock.keys.iter().zip(grant.records) {
            self.insert(key, Copied { record, max_growth: grant.max_growth });
        }
        for (key, page) in lock.pages.iter().zip(grant.pages) {
            self.value_bytes += RECORD_BYTES + value_bytes(&page);
            // A predicted page may by now belong to a key that is not locked.
            if let Some((range, number)) = key.as_page()
                && let Some(tree) = self.trees.get_mut(&range)
            {
                tree.insert(number, page);
            }
        }
        self.versions.extend(lock.watched.iter().cloned().zip(grant.versions));
        for (query, answer) in lock.queries.iter().zip(grant.answers) {
            let reply = Value::parse(&answer).map_or(Reply::Null, reply_of);
            self.other_bytes += RECORD_BYTES + query.raw().len() + reply.n_bytes();
            self.answers.insert(query.raw().clone(), reply);
        }
    }

    fn insert(&mut self, key: &RecordKey, copied: Copied) {
        if let Fetched::Whole(entry) = &copied.record
            && entry.kind.is_tree()
            && let Ok(head) = Head::decode(&entry.value)
            && let Some(range) = head.pages(key)
        {
            self.trees.insert(range, CopiedTree::new(key.point(), head.tree));
        }
        self.value_bytes += value_bytes(&copied.record);
        if self.records.insert(key.clone(), copied).is_none() {
            self.other_bytes += key_bytes(key);
        }
    }

    /// Frees all values and pages. They can be fetched again, because their keys stay locked.
    pub(super) fn drop_values(&mut self) {
        for Copied { record, .. } in self.records.values_mut() {
            if let Fetched::Whole(entry) = record {
                *record = Fetched::Header(entry.header());
            }
        }
        self.trees.clear();
        self.value_bytes = 0;
    }

    /// Whether a run would have been the same with the present copies, and without any miss.
    pub(super) fn confirms(&self, misses: &Misses) -> bool {
        let is_as_guessed = |(key, extent): (&RecordKey, Extent)| {
            self.records.get(key).is_some_and(|Copied { record, max_growth }| {
                *max_growth == Growth::Data
                    && (extent == Extent::Nothing || *record == Fetched::Missing)
            })
        };
        let is_zero = |query| self.answers.get(query) == Some(&Reply::Integer(0));
        misses.pages.is_empty()
            && misses.keys().all(is_as_guessed)
            && misses.queries.keys().all(is_zero)
    }

    /// If the value of a locked key was missed, adds those of `keys` that fit within `max_bytes`.
    /// A script that fails on a missing value would otherwise need a round for each.
    pub(super) fn read_values_ahead(
        &self,
        keys: &[RecordKey],
        misses: &mut Misses,
        max_bytes: usize,
    ) {
        if !misses.keys().any(|(key, _)| self.records.contains_key(key)) {
            return;
        }
        for key in keys {
            if let Some(Copied { record: Fetched::Header(header), .. }) = self.records.get(key)
                && misses.n_bytes + header.value_bytes <= max_bytes
            {
                misses.add_key(key, Extent::Whole, Some(header.value_bytes));
            }
        }
    }

    /// Adds pages near the missed ones, for as long as the total stays within `max_bytes`.
    pub(super) fn read_ahead(&mut self, misses: &mut Misses, max_bytes: usize) {
        for (range, tree) in &mut self.trees {
            let missed = misses.pages.range((*range, 0)..=(*range, u64::MAX));
            let missed: BTreeMap<_, _> = missed.map(|((_, page), count)| (*page, *count)).collect();
            if missed.is_empty() {
                continue;
            }
            for page in tree.read_ahead(&missed) {
                let n_bytes = tree.page_bytes(page).unwrap_or_else(|| tree.typical_page_bytes());
                if misses.n_bytes + n_bytes > max_bytes {
                    break;
                }
                misses.add_page(*range, page, n_bytes);
            }
        }
    }
}

fn value_bytes(record: &Fetched) -> usize {
    if let Fetched::Whole(entry) = record { entry.value.len() } else { 0 }
}

/// Converts the RESP2 reply to a pub/sub command.
fn reply_of(value: Value) -> Reply {
    match value {
        Value::Simple(text) => Reply::Status(text),
        Value::Error(text) => Reply::Error(String::from_utf8_lossy(&text).into_owned().into()),
        Value::Integer(number) => Reply::Integer(number),
        Value::Bulk(bytes) => Reply::value(bytes),
        Value::Array(Some(values)) => Reply::Array(values.into_iter().map(reply_of).collect()),
        _ => Reply::Null,
    }
}
