//! Pure. What a node owns and may serve, by which commands are checked and routers are answered.

use bytes::Bytes;
use handoff::{Epoch, Server};
use renaming::Rename;
use resp::redis::Sampler;
use ring::{HashTags, Point, RangeMap, RingRange};
use shard_api::router_protocol::{Lookups, Replication, Stored};
use shard_api::{Claim, Given, NodeView};

/// Whether the node may serve at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Recovered, and admitted by its own read of the ring document.
    Admitted,
    /// Not yet, and why: the text after `-LOADING `.
    Waiting(String),
}

/// Everything that decides whether a command may run here. A point without a claim is not owned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Segments {
    /// Whether the node may serve at all.
    pub(crate) admission: Admission,
    /// The epoch of the ring document that is durably recorded.
    pub(crate) ring_epoch: Epoch,
    /// Which keys lie by their hash tags, by that document.
    pub(crate) hash_tags: HashTags,
    /// What the node owns.
    pub(crate) ranges: RangeMap<Claim>,
    /// Where ranges went that it has given away: the hint in MOVED.
    pub(crate) given: RangeMap<Given>,
}

impl Segments {
    /// Of a node that owns nothing and may not serve yet.
    pub(crate) fn waiting(why: impl Into<String>) -> Self {
        Self {
            admission: Admission::Waiting(why.into()),
            ring_epoch: 0,
            hash_tags: HashTags::Off,
            ranges: RangeMap::default(),
            given: RangeMap::default(),
        }
    }

    /// The segment around a point that is not owned: from the owned range before it to the one
    /// after, and inside one hint.
    pub(crate) fn gap(&self, point: Point) -> RingRange {
        let unowned = self.ranges.ranges().complement();
        let gap = unowned.range_of(point).unwrap_or(RingRange::FULL);
        match self.given.entry(point) {
            Some((given, _)) => gap.intersection(&given).unwrap_or(gap),
            None => {
                let unhinted = self.given.ranges().complement();
                unhinted.range_of(point).and_then(|range| range.intersection(&gap)).unwrap_or(gap)
            }
        }
    }

    /// What routers are told of it.
    pub(crate) fn view(&self, server: &Server, view: u64, stats: &Stats) -> NodeView {
        NodeView {
            takes_databases: true,
            stored: stats.stored.clone(),
            lookups: stats.lookups,
            replication: stats.replication,
            abandoned_renames: stats.abandoned_renames.clone(),
            server: server.clone(),
            view,
            ring_epoch: self.ring_epoch,
            admitted: self.admission == Admission::Admitted,
            ranges: self.ranges.clone(),
        }
    }
}

/// What routers are told beside the ranges, such as the figures behind INFO and WAIT.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(super) stored: Stored,
    pub(super) lookups: Lookups,
    pub(super) replication: Replication,
    pub(super) sampler: Sampler,
    pub(super) abandoned_renames: Vec<Rename>,
}

/// What the node claims, as its routers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PublishedView {
    /// Grows with each change.
    pub(crate) number: u64,
    /// The JSON of a `NodeView`.
    pub(crate) json: Bytes,
}

impl PublishedView {
    pub(super) fn new(view: &NodeView) -> Self {
        // A view is a tree of numbers and strings: it always has a JSON form.
        let json = serde_json::to_vec(view).unwrap_or_default();
        Self { number: view.view, json: json.into() }
    }
}
