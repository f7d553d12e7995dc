//! Pure. What a rehearsal asks of the shards in one round, and what it gets.

use std::ops::Range;
use std::time::Duration;

use ring::{Point, RangeSet};
use store::RecordKey;
use transactions::{Extent, Filter, Grant, Lock, Precedence, PubSubCommand};

/// A round asks for this many missed keys at a time, so that shards serve other clients in between.
pub(super) const MAX_PART_KEYS: usize = 8_192;

/// Runs a round while a script waits, given the bytes of memory that the rehearsal holds. Returns
/// `None` if the attempt has failed.
pub type Fetch<'a> = &'a dyn Fn(Needs, usize) -> Option<Responses>;

/// What the next round must ask the shards for. The first four fields are those of a [`Lock`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Keys to lock and fetch.
    pub keys: Vec<(RecordKey, Extent)>,
    /// Keys whose WATCH version is wanted.
    pub watched: Vec<RecordKey>,
    /// Pages to fetch. One must not be requested before its head, if that is among the keys.
    pub pages: Vec<RecordKey>,
    /// Pub/sub commands, which any shard can answer.
    pub queries: Vec<PubSubCommand>,
    /// Parts of the ring to list.
    pub scans: Vec<Scan>,
    /// The keys that have been written, and so need exclusive locks, in ascending order.
    pub written: Vec<Point>,
}

/// Asks for the keys from one point to the end of the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// Which keys to list.
    pub filter: Filter,
    /// The first point, which the result must cover.
    pub start: Point,
    /// The scan may end once a shard has examined this many keys.
    pub min_keys: usize,
}

/// The result of a [`Scan`].
#[derive(Debug, Default)]
pub struct Scanned {
    /// The part of the ring that was examined.
    pub covered: RangeSet,
    /// The keys that were found there, unless the filter only counts.
    pub keys: Vec<RecordKey>,
    /// The number of all keys there, if the filter only counts.
    pub n_keys: u64,
}

/// One shard's part of a round.
#[derive(Debug)]
pub struct Exchange {
    /// The request.
    pub lock: Lock,
    /// The response.
    pub grant: Grant,
    /// From sending the one to receiving the other, on the router's monotonic clock.
    pub interval: Range<Duration>,
}

/// The results of a round.
#[derive(Debug, Default)]
pub struct Responses {
    /// One for each shard that was asked.
    pub exchanges: Vec<Exchange>,
    /// Those of their keys for which blocked clients wait.
    pub awaited: Vec<(Point, Precedence)>,
    /// The scans, which may be incomplete if their keys exceed the budget.
    pub scans: Vec<(Scan, Scanned)>,
}
