//! Pure. Describes a scenario: the initial ownership, the workload and the fault budget.

use handoff::{ClusterId, Decisions, Incarnation, Shard, Version};
use ring::{Placement, Point, RangeMap, RangeSet, RingDocument, RingRange};

/// The cluster id in every scenario.
pub(crate) const CLUSTER: ClusterId = ClusterId(0xc1);
/// The version of the initial records.
pub(crate) const FIRST_VERSION: Version = 1;

/// The identity of a shard on its n-th volume.
pub(crate) fn shard_id(shard: usize, volume: usize) -> Shard {
    let incarnation = Incarnation(0x100 * (volume as u128 + 1) + shard as u128);
    Shard { name: format!("kv-{shard}"), incarnation }
}

/// The points from `start` to `last`, inclusive.
pub(crate) fn ranges(start: u128, last: u128) -> RangeSet {
    RingRange::new(Point(start), Point(last)).into_iter().collect()
}

/// The initial ring document with these members.
fn first_document(members: impl Iterator<Item = usize>) -> RingDocument {
    let members = members.map(|shard| shard_id(shard, 0));
    let members: Vec<_> = members.map(|one| (one.name, one.incarnation.to_string())).collect();
    let members = members.iter().map(|(name, incarnation)| (&**name, &**incarnation));
    let first = RingDocument::bootstrap(&CLUSTER.to_string(), Placement::Classic, 1, members);
    RingDocument { term: 1, ..first.expect("the scenario's ring is valid") }
}

/// The remaining budget for each kind of event in one execution, which keeps the search finite.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Limits {
    /// Handoffs started without the planner.
    pub(crate) handoffs: u8,
    /// Power losses.
    pub(crate) power_losses: u8,
    /// Process crashes, which preserve unsynced writes.
    pub(crate) kills: u8,
    /// Connections that break while both ends are running.
    pub(crate) breaks: u8,
    /// Requests to cancel a handoff.
    pub(crate) cancels: u8,
    /// Freezes that exceed their time limit.
    pub(crate) pauses: u8,
    /// Coordinator rounds.
    pub(crate) rounds: u8,
    /// Coordinator takeovers.
    pub(crate) takeovers: u8,
    pub(crate) volume_losses: u8,
    /// Processes that start on a lost volume.
    pub(crate) returns: u8,
    /// Removals of retired shards.
    pub(crate) removals: u8,
}

/// The configuration of one search.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// A description of what the scenario covers.
    pub(crate) description: &'static str,
    pub(crate) n_shards: usize,
    /// The initial ownership. The owners are the initial members of the ring.
    pub(crate) owned: Vec<(RangeSet, usize)>,
    /// The sequence of desired memberships that the `rebalance` planner works towards. If it is
    /// empty, handoffs are arbitrary: any ranges move from their owner to any shard at any time, at
    /// an epoch above all those recorded so far. Their GIVE and RECEIVE requests may arrive much
    /// later.
    pub(crate) memberships: Vec<Vec<usize>>,
    /// Replaces consistent hashing: the possible owners of each range, in order of preference.
    pub(crate) preferred: Vec<(RangeSet, Vec<usize>)>,
    /// Replaces `preferred` while the ring has chosen tokens. If it is not empty, every other
    /// membership, from the second on, asks for those.
    pub(crate) balanced: Vec<(RangeSet, Vec<usize>)>,
    /// The ranges that an arbitrary handoff may move.
    pub(crate) movable: Vec<RangeSet>,
    /// The handoffs to start, in order, as (source, target, ranges). If it is not empty, no others
    /// start.
    pub(crate) script: Vec<(usize, usize, RangeSet)>,
    /// The points that hold a key. Every key exists initially.
    pub(crate) keys: Vec<Point>,
    pub(crate) n_clients: u8,
    /// The maximum number of operations per client.
    pub(crate) n_operations: u8,
    /// The operations that clients choose from.
    pub(crate) operations: Vec<Operation>,
    /// Whether every state must converge once faults stop.
    pub(crate) must_settle: bool,
    /// Whether to run `stateright`'s linearizability checker on each key's history.
    pub(crate) checks_histories: bool,
    /// The number of records per chunk of a scan.
    pub(crate) chunk: usize,
    /// Whether the scan reads a chunk in one step and sends it in a later one.
    pub(crate) reads_ahead: bool,
    /// The number of closed connections per handoff whose frames can still arrive.
    pub(crate) stale: usize,
    /// Whether other events can occur between recording a freeze and putting it into effect.
    pub(crate) freeze_lags: bool,
    pub(crate) limits: Limits,
}

/// A client operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Operation {
    Read,
    Write,
    /// Deletes an existing key.
    Remove,
}

impl Scenario {
    /// A scenario with no ranges, clients or faults.
    pub(crate) fn empty(name: &'static str, description: &'static str) -> Self {
        Self {
            name,
            description,
            n_shards: 3,
            owned: Vec::new(),
            memberships: Vec::new(),
            preferred: Vec::new(),
            balanced: Vec::new(),
            movable: Vec::new(),
            script: Vec::new(),
            keys: Vec::new(),
            n_clients: 0,
            n_operations: 0,
            operations: vec![Operation::Write, Operation::Remove],
            must_settle: true,
            checks_histories: false,
            chunk: usize::MAX,
            reads_ahead: false,
            stale: 0,
            freeze_lags: false,
            limits: Limits::default(),
        }
    }

    /// The initial ring document.
    pub(crate) fn document(&self) -> RingDocument {
        first_document(self.owned.iter().map(|(_, owner)| *owner)).bootstrapped()
    }

    /// The initial ownership state of a shard.
    pub(crate) fn decisions(&self, shard: usize) -> Decisions {
        let mut decisions = Decisions::new(CLUSTER, shard_id(shard, 0));
        let owned = self.owned.iter().filter(|(_, owner)| *owner == shard);
        let owned: RangeSet = owned.flat_map(|(ranges, _)| ranges.iter()).collect();
        let first = decisions.record_ring(first_document(0..self.n_shards));
        let granted = owned.is_empty() || decisions.accept_grant(&owned, 1, 1).is_ok();
        let second = decisions.record_ring(self.document());
        assert!(first.is_ok() && granted && second.is_ok(), "{}", self.name);
        decisions
    }

    /// All ranges that must have an owner.
    pub(crate) fn all(&self) -> RangeSet {
        self.owned.iter().flat_map(|(ranges, _)| ranges.iter()).collect()
    }

    /// Returns the next document, if this one lacks or has chosen tokens against the wish of the
    /// membership with that index.
    pub(crate) fn balance(
        &self,
        membership: usize,
        document: &RingDocument,
    ) -> Option<RingDocument> {
        let is_desired = !self.balanced.is_empty() && membership % 2 == 1;
        let mut next = document.clone();
        for (token, member) in (0..).zip(&mut next.members) {
            member.tokens = Vec::from_iter(is_desired.then_some(token));
        }
        (next != *document).then_some(next)
    }

    /// The desired owner of each range under `document`.
    pub(crate) fn assignment(&self, document: &RingDocument) -> RangeMap<String> {
        let preferred = if document.has_chosen_tokens() { &self.balanced } else { &self.preferred };
        let owned = preferred.iter().flat_map(|(ranges, preferred)| {
            let mut names = preferred.iter().map(|shard| shard_id(*shard, 0).name);
            let owner = names.find(|name| document.member(name).is_some());
            ranges.iter().filter_map(move |range| Some((range, owner.clone()?)))
        });
        owned.collect()
    }
}
