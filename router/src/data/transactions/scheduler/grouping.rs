//! Pure. Divides the requests that start together into batches.
//!
//! Requests that have a client or a key in common would wait for each other, so they form a group.
//! Groups that depend on the same shards then share a batch, and so its messages and commits. A
//! shard that fails therefore takes no unrelated request with it. A group that can run as a unit
//! stays by itself, because its parts share messages and commits anyway.

use std::collections::VecDeque;

use foldhash::{HashMap, HashMapExt as _};
use ring::Point;
use transactions::LockMode;

use super::{Batch, Entry, Sharing};

/// The limits of a batch. A single request may exceed them.
pub(crate) const MAX_BATCH_REQUESTS: usize = 1_024;
pub(super) const MAX_BATCH_KEYS: usize = 4_096;
pub(super) const MAX_BATCH_BYTES: usize = 1 << 20;
/// A unit may have this many times as many requests and bytes, because the router copies nothing.
const UNIT_FACTOR: usize = 4;
/// The expected replies of a unit. A shard's share must fit into one receipt.
pub(crate) const MAX_UNIT_REPLY_BYTES: usize = 896 << 10;
/// The limit for unrelated requests, because a conflict on any key delays all of them.
pub(super) const MAX_MIXED_KEYS: usize = 256;

/// The totals of some requests.
#[derive(Clone, Copy)]
struct Summary {
    n_requests: usize,
    n_keys: usize,
    n_bytes: usize,
    reply_bytes: usize,
    shards: u128,
    mode: LockMode,
    sharing: Sharing,
    may_be_unit: bool,
}

impl Summary {
    fn of<T>(entry: &Entry<T>) -> Self {
        let Entry { n_bytes, reply_bytes, shards, mode, sharing, may_be_unit, .. } = *entry;
        let n_keys = entry.points().count();
        Self { n_requests: 1, n_keys, n_bytes, reply_bytes, shards, mode, sharing, may_be_unit }
    }

    /// Returns `None` unless both fit into one batch.
    fn join(self, other: Self) -> Option<Self> {
        let both = Self {
            n_requests: self.n_requests + other.n_requests,
            n_keys: self.n_keys + other.n_keys,
            n_bytes: self.n_bytes + other.n_bytes,
            reply_bytes: self.reply_bytes + other.reply_bytes,
            shards: self.shards | other.shards,
            mode: self.mode.max(other.mode),
            sharing: self.sharing.min(other.sharing),
            may_be_unit: self.may_be_unit && other.may_be_unit,
        };
        let factor = if both.may_be_unit { UNIT_FACTOR } else { 1 };
        let fits = both.n_requests <= factor * MAX_BATCH_REQUESTS
            && both.n_keys <= MAX_BATCH_KEYS
            && both.n_bytes <= factor * MAX_BATCH_BYTES
            && (!both.may_be_unit || both.reply_bytes <= MAX_UNIT_REPLY_BYTES);
        (fits && both.sharing != Sharing::Nobody).then_some(both)
    }
}

/// A request in a disjoint-set forest. The root of a group is its first request.
struct Node {
    parent: usize,
    /// In a root, that of the whole group.
    summary: Summary,
}

pub(super) struct Grouping<T> {
    entries: Vec<Entry<T>>,
    /// One for each entry.
    nodes: Vec<Node>,
    /// For each key, a node that uses it.
    users: HashMap<Point, usize>,
}

impl<T> Grouping<T> {
    pub(super) fn new(n_clients: usize) -> Self {
        let capacity = n_clients.min(MAX_BATCH_REQUESTS);
        Self {
            entries: Vec::with_capacity(capacity),
            nodes: Vec::with_capacity(capacity),
            users: HashMap::with_capacity(2 * capacity),
        }
    }

    fn root(&self, mut node: usize) -> usize {
        while self.nodes[node].parent != node {
            node = self.nodes[node].parent;
        }
        node
    }

    /// Takes a client's requests as long as they may start and fit. Returns whether it took any.
    pub(super) fn take_run(
        &mut self,
        queue: &mut VecDeque<Entry<T>>,
        may_start: impl Fn(&Entry<T>) -> bool,
    ) -> bool {
        let mut own_group = None;
        let mut related = Vec::new();
        while let Some(entry) = queue.front().filter(|entry| may_start(entry)) {
            let users = entry.points().filter_map(|point| self.users.get(&point));
            related.extend(users.map(|node| self.root(*node)).chain(own_group));
            related.sort_unstable();
            related.dedup();
            let mut summaries = related.iter().map(|root| self.nodes[*root].summary);
            let Some(summary) = summaries.try_fold(Summary::of(entry), Summary::join) else {
                break;
            };
            let parent = related.first().copied().unwrap_or(self.nodes.len());
            for root in related.drain(..) {
                self.nodes[root] = Node { parent, summary };
            }
            self.nodes.push(Node { parent, summary });
            self.users.extend(entry.points().map(|point| (point, parent)));
            self.entries.extend(queue.pop_front());
            own_group = Some(parent);
        }
        own_group.is_some()
    }

    pub(super) fn into_batches(self, tries_units: bool) -> Vec<Batch<T>> {
        let mut batches: Vec<Batch<T>> = Vec::new();
        let mut batch_of_node: Vec<usize> = Vec::with_capacity(self.nodes.len());
        // The batch that accepts more groups, by its shards, its database and its kind of lock.
        let mut open: HashMap<(u128, u8, LockMode), (usize, Summary)> = HashMap::new();
        for (entry, Node { parent, summary }) in self.entries.into_iter().zip(self.nodes) {
            let Summary { shards, mode, sharing, may_be_unit, .. } = summary;
            let is_unit = tries_units && may_be_unit && mode == LockMode::Exclusive;
            let may_mix = sharing == Sharing::SameShards && !is_unit;
            let index = if let Some(index) = batch_of_node.get(parent) {
                *index
            } else if may_mix
                && let Some((index, total)) = open.get_mut(&(shards, entry.database, mode))
                && let Some(both) = total.join(summary).filter(|it| it.n_keys <= MAX_MIXED_KEYS)
            {
                *total = both;
                batches[*index].is_mixed = true;
                *index
            } else {
                if may_mix {
                    open.insert((shards, entry.database, mode), (batches.len(), summary));
                }
                batches.push(Batch { entries: Vec::new(), mode, is_mixed: false, is_unit });
                batches.len() - 1
            };
            batch_of_node.push(index);
            batches[index].entries.push(entry);
        }
        batches
    }
}
