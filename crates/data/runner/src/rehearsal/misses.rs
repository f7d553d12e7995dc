//! Pure. What a run has needed, and has had to guess.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use resp::Command;
use resp::commands::Id;
use ring::{PageRange, Point};
use router_protocol::RequestContext;
use store::RecordKey;
use transactions::{Extent, Filter, PubSubCommand};

use super::round::{Needs, Scan};

/// What a record counts towards a budget, in addition to its name and its value.
pub(super) const RECORD_BYTES: usize = 32;
/// The further memory that it takes in the structures of a rehearsal.
pub(super) const BOOKKEEPING_BYTES: usize = 160;

/// What the reply to a query depends on: its frame, and the confinement of its user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueryId(Bytes, Option<(u16, bool)>);

impl QueryId {
    pub(super) fn of(PubSubCommand { context, command }: &PubSubCommand) -> Self {
        let confinement = context.databases.map(|own| (own.set.bits(), own.has_private_channels));
        Self(command.raw().clone(), confinement)
    }
}

#[derive(Debug, Default)]
pub(super) struct Misses {
    /// Keys that were taken to be missing, or with [`Extent::Nothing`] were only written. The
    /// point spares most comparisons a cache miss.
    keys: BTreeMap<(Point, RecordKey), Extent>,
    /// The points of those that were written without an exclusive lock.
    pub(super) written: BTreeSet<Point>,
    /// For each page, the number of requests that have missed it.
    pub(super) pages: BTreeMap<(PageRange, u64), usize>,
    /// Pub/sub commands whose reply was taken to be 0.
    pub(super) queries: BTreeMap<QueryId, PubSubCommand>,
    /// Where to start listing, and how many keys to examine.
    pub(super) scans: BTreeMap<(Filter, Point), usize>,
    /// The size of their copies, as far as it is known.
    pub(super) n_bytes: usize,
}

impl Misses {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
            && self.pages.is_empty()
            && self.queries.is_empty()
            && self.scans.is_empty()
    }

    pub(super) fn n_keys(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = (&RecordKey, Extent)> {
        self.keys.iter().map(|((_, key), extent)| (key, *extent))
    }

    /// Notes a key. `value_bytes` is `None` if it has no copy at all.
    pub(super) fn add_key(&mut self, key: &RecordKey, extent: Extent, value_bytes: Option<usize>) {
        let known = self.keys.entry((key.point(), key.clone())).or_insert_with(|| {
            self.n_bytes += value_bytes.unwrap_or_else(|| key_bytes(key));
            extent
        });
        *known = extent.max(*known);
    }

    pub(super) fn add_page(&mut self, range: PageRange, number: u64, page_bytes: usize) {
        if self.pages.insert((range, number), 1).is_none() {
            self.n_bytes += RECORD_BYTES + page_bytes;
        }
    }

    pub(super) fn add_query(&mut self, query: PubSubCommand) {
        let n_bytes = RECORD_BYTES + query.command.raw().len();
        if self.queries.insert(QueryId::of(&query), query).is_none() {
            self.n_bytes += n_bytes;
        }
    }

    pub(super) fn add_scan(&mut self, filter: &Filter, start: Point, min_keys: usize) {
        let known = self.scans.entry((filter.clone(), start)).or_insert_with(|| {
            self.n_bytes += filter_bytes(filter);
            min_keys
        });
        *known = min_keys.max(*known);
    }

    /// Adds the misses of another request. The size of those that both have counts twice.
    pub(super) fn merge(&mut self, other: &Self) {
        for (key, extent) in other.keys() {
            self.add_key(key, extent, Some(0));
        }
        for (page, n_requests) in &other.pages {
            *self.pages.entry(*page).or_default() += n_requests;
        }
        for ((filter, start), min_keys) in &other.scans {
            self.add_scan(filter, *start, *min_keys);
        }
        self.written.extend(&other.written);
        self.queries.extend(other.queries.clone());
        self.n_bytes += other.n_bytes;
    }

    pub(super) fn into_needs(self) -> Needs {
        let pages = self.pages.into_keys().map(|(range, number)| RecordKey::page(range, number));
        let scan = |((filter, start), min_keys)| Scan { filter, start, min_keys };
        Needs {
            keys: self.keys.into_iter().map(|((_, key), extent)| (key, extent)).collect(),
            watched: Vec::new(),
            pages: pages.collect(),
            queries: self.queries.into_values().collect(),
            scans: self.scans.into_iter().map(scan).collect(),
            written: self.written.into_iter().collect(),
        }
    }
}

/// The size of a copy of, or a write to, this key, apart from the value.
pub(super) fn key_bytes(key: &RecordKey) -> usize {
    RECORD_BYTES + key.key().len()
}

/// The size of a listing, apart from its keys.
pub(super) fn filter_bytes(filter: &Filter) -> usize {
    BOOKKEEPING_BYTES + filter.options.iter().map(Bytes::len).sum::<usize>()
}

/// Returns a command with the same reply as a user's pub/sub command, but without its message.
pub(super) fn query_of(id: Id, command: &Command, context: RequestContext) -> PubSubCommand {
    let command = if id == Id::PubSub {
        Command::new(&command.args().collect::<Vec<_>>())
    } else {
        Command::new(&[command.name(), command.arg(1).unwrap_or_default(), b""])
    };
    PubSubCommand { context, command }
}
