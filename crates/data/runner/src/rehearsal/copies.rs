//! Pure. What the shards have sent about the keys that an attempt has locked.

use std::collections::{BTreeMap, BTreeSet};

use commands::Growth;
use commands::collection::Head;
use foldhash::{HashMap, HashMapExt as _};
use resp::Value;
use resp::redis::{EventClasses, Reply};
use ring::{PageRange, Point, RangeSet};
use store::RecordKey;
use transactions::{Extent, Fetched, Filter, LockMode, Precedence};

use super::clock::Clock;
use super::misses::{BOOKKEEPING_BYTES, Misses, QueryId, RECORD_BYTES, filter_bytes, key_bytes};
use super::pages::CopiedTree;
use super::round::{Exchange, Responses, Scan, Scanned};

/// A key as it was when it was locked. It may have expired since.
#[derive(Debug)]
pub(super) struct Copied {
    pub(super) record: Fetched,
    /// What the disk of its shard admits.
    pub(super) max_growth: Growth,
    /// Its shard's time when it was locked, in Unix milliseconds.
    pub(super) locked_at_ms: u64,
    pub(super) is_exclusive: bool,
}

impl Copied {
    /// Whether the key exists at this time, or `None` if it has not been read.
    pub(super) fn is_live(&self, now_ms: u64) -> Option<bool> {
        match &self.record {
            Fetched::Unread => None,
            Fetched::Missing => Some(false),
            Fetched::Header(header) => Some(header.is_live(now_ms)),
            Fetched::Whole(entry) => Some(entry.header().is_live(now_ms)),
            Fetched::Damaged(_) => Some(true),
        }
    }
}

/// What the shards have listed for one filter.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) covered: RangeSet,
    pub(super) keys: BTreeSet<RecordKey>,
    /// The result of a filter that only counts.
    pub(super) n_keys: u64,
    /// The highest [`Scan::min_keys`] so far.
    pub(super) largest_scan: usize,
}

#[derive(Debug)]
pub(super) struct Copies {
    pub(super) clock: Clock,
    /// Whether the attempt may take exclusive locks.
    pub(super) may_write: bool,
    pub(super) listings: BTreeMap<Filter, Listing>,
    /// The events that any of the shards publishes.
    pub(super) notified_classes: EventClasses,
    pub(super) records: HashMap<RecordKey, Copied>,
    /// The collections among `records` that have pages.
    pub(super) trees: BTreeMap<PageRange, CopiedTree>,
    /// The keys for which blocked clients wait.
    pub(super) awaited: BTreeMap<Point, Precedence>,
    /// What WATCH compares.
    pub(super) versions: BTreeMap<RecordKey, i64>,
    /// The replies to queries.
    pub(super) answers: BTreeMap<QueryId, Reply>,
    /// Whether the budget has run out once. No value is fetched just in case after that.
    pub(super) has_dropped_values: bool,
    /// The memory that [`Self::drop_values`] frees.
    value_bytes: usize,
    other_bytes: usize,
}

impl Copies {
    pub(super) fn new(clock: Clock, n_keys: usize) -> Self {
        Self {
            clock,
            may_write: false,
            listings: BTreeMap::new(),
            notified_classes: EventClasses::default(),
            records: HashMap::with_capacity(n_keys),
            trees: BTreeMap::new(),
            awaited: BTreeMap::new(),
            versions: BTreeMap::new(),
            answers: BTreeMap::new(),
            has_dropped_values: false,
            value_bytes: 0,
            other_bytes: 0,
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.n_bytes() + self.records.len() * BOOKKEEPING_BYTES
    }

    pub(super) const fn n_bytes(&self) -> usize {
        self.value_bytes + self.other_bytes
    }

    pub(super) fn absorb(&mut self, Responses { exchanges, awaited, scans }: Responses) {
        self.awaited.extend(awaited);
        exchanges.into_iter().for_each(|exchange| self.absorb_grant(exchange));
        scans.into_iter().for_each(|(scan, found)| self.absorb_scan(scan, found));
    }

    fn absorb_scan(&mut self, scan: Scan, found: Scanned) {
        self.value_bytes += filter_bytes(&scan.filter);
        let listing = self.listings.entry(scan.filter).or_default();
        for key in found.keys.into_iter().filter(|key| !listing.covered.contains(key.point())) {
            self.value_bytes += key_bytes(&key) + size_of::<RecordKey>();
            listing.keys.insert(key);
        }
        listing.covered = listing.covered.union(&found.covered);
        listing.n_keys = listing.n_keys.saturating_add(found.n_keys);
        listing.largest_scan = listing.largest_scan.max(scan.min_keys);
    }

    fn absorb_grant(&mut self, Exchange { mut lock, grant, interval }: Exchange) {
        self.clock.observe(grant.ticket, grant.now_micros, &interval);
        self.may_write = lock.mode == LockMode::Exclusive;
        self.notified_classes = self.notified_classes | grant.notified_classes;
        let locked_at_ms = grant.now_micros / 1_000;
        for ((key, _), record) in std::mem::take(&mut lock.keys).into_iter().zip(grant.records) {
            let is_exclusive = lock.mode_of(key.point()) == LockMode::Exclusive;
            let max_growth = grant.max_growth;
            self.insert(key, Copied { record, max_growth, locked_at_ms, is_exclusive });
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
            self.other_bytes += RECORD_BYTES + query.command.raw().len() + reply.n_bytes();
            self.answers.insert(QueryId::of(query), reply);
        }
    }

    fn insert(&mut self, key: RecordKey, copied: Copied) {
        if let Fetched::Whole(entry) = &copied.record
            && entry.kind.is_tree()
            && let Ok(head) = Head::decode(&entry.value)
            && let Some(range) = head.pages(&key)
        {
            self.trees.insert(range, CopiedTree::new(key.point(), head.tree));
        }
        self.value_bytes += value_bytes(&copied.record);
        if let Some(known) = self.records.get_mut(&key) {
            known.max_growth = copied.max_growth;
            known.is_exclusive |= copied.is_exclusive;
            if copied.record != Fetched::Unread {
                known.record = copied.record;
            }
        } else {
            self.other_bytes += key_bytes(&key);
            self.records.insert(key, copied);
        }
    }

    /// Frees all values, pages and listings. They can be fetched again, and the keys stay locked.
    pub(super) fn drop_values(&mut self) {
        for Copied { record, .. } in self.records.values_mut() {
            if let Fetched::Whole(entry) = record {
                *record = Fetched::Header(entry.header());
            }
        }
        self.trees.clear();
        self.listings.clear();
        self.value_bytes = 0;
        self.has_dropped_values = true;
    }

    /// Whether a run would have been the same with the present copies, and without any miss.
    pub(super) fn confirms(&self, misses: &Misses) -> bool {
        // The next run would leave a missing key out of its listings.
        let is_listed = |key: &RecordKey| self.listings.values().any(|it| it.keys.contains(key));
        let is_as_guessed = |(key, extent): (&RecordKey, Extent)| {
            self.records.get(key).is_some_and(
                |Copied { record, max_growth, is_exclusive, .. }| {
                    *max_growth == Growth::Data
                        && (*is_exclusive || !misses.written.contains(&key.point()))
                        && (extent == Extent::Nothing
                            || *record == Fetched::Missing && !is_listed(key))
                },
            )
        };
        let is_zero = |query| self.answers.get(query) == Some(&Reply::Integer(0));
        misses.pages.is_empty()
            && misses.scans.is_empty()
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
        let ranges: BTreeSet<_> = misses.pages.keys().map(|(range, _)| *range).collect();
        for range in &ranges {
            let Some(tree) = self.trees.get_mut(range) else { continue };
            let missed = misses.pages.range((*range, 0)..=(*range, u64::MAX));
            let missed: BTreeMap<_, _> = missed.map(|((_, page), count)| (*page, *count)).collect();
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
