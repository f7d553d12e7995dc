//! Pure. The global state of the ownership model.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use handoff::invariants::{Records, Stored, Violation};
use handoff::{HandoffId, Shard};
use ring::{Point, RingDocument};

use crate::clients::Client;
use crate::history::Histories;
use crate::network::{Links, Request};
use crate::scenario::{FIRST_VERSION, Limits, Scenario};
use crate::shard::{ShardModel, name};
use crate::shell::Shell;

/// A shared value that rarely changes, with its cached hash.
#[derive(Clone, Debug)]
pub(crate) struct Hashed<T> {
    value: Arc<T>,
    fingerprint: u64,
}

impl<T: Hash> Hashed<T> {
    pub(crate) fn new(value: T) -> Self {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Self { value: Arc::new(value), fingerprint: hasher.finish() }
    }

    /// Whether both refer to the same allocation.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.value, &other.value)
    }
}

impl<T> std::ops::Deref for Hashed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> PartialEq for Hashed<T> {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl<T> Hash for Hashed<T> {
    fn hash<H: Hasher>(&self, to: &mut H) {
        self.fingerprint.hash(to);
    }
}

/// The state of a coordinator. Its term is the term of its document.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Coordinator {
    /// The coordinator's view of the committed document.
    pub(crate) document: RingDocument,
    /// The proposed document, and the shards that must record it.
    pub(crate) proposal: Option<(RingDocument, Vec<Shard>)>,
}

/// One state of the ownership model.
#[derive(Clone, Debug)]
pub(crate) struct World {
    /// The cluster's shards, followed by any lost volumes.
    pub(crate) shards: Vec<Hashed<ShardModel>>,
    pub(crate) links: Links,
    /// Every request that was ever sent.
    pub(crate) requests: Vec<Hashed<Request>>,
    pub(crate) clients: Vec<Client>,
    /// The newest write to each key that is known to have taken effect.
    pub(crate) ledger: Records,
    /// The client histories, if the scenario checks linearizability.
    pub(crate) histories: Option<Histories>,
    /// The running coordinators, oldest first.
    pub(crate) coordinators: Vec<Coordinator>,
    /// The committed ring document.
    pub(crate) document: Hashed<RingDocument>,
    /// The index of the current desired membership.
    pub(crate) membership: usize,
    /// Losses that the user has accepted but that no ring document records yet.
    pub(crate) accepted: BTreeSet<Shard>,
    /// The number of replacement volumes created.
    pub(crate) n_volumes: usize,
    /// The number of handoff ids allocated.
    pub(crate) n_ids: u8,
    /// The remaining event budget.
    pub(crate) budget: Limits,
    /// The violated invariant, if any. A state with a violation has no successors.
    pub(crate) violation: Option<Violation>,
}

impl World {
    /// Creates the scenario's initial state.
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let first = Stored { version: FIRST_VERSION, live: true };
        let ledger: Records = scenario.keys.iter().map(|point| (name(*point), first)).collect();
        let shard = |index| {
            let mut shard = ShardModel::new(index, scenario.decisions(index));
            shard.store.records = ledger.clone();
            let owned = shard.decisions.owned().ranges();
            shard.store.records.retain(|(point, _), _| owned.contains(*point));
            shard.clock = if shard.store.records.is_empty() { 0 } else { FIRST_VERSION };
            shard.sync();
            Hashed::new(shard)
        };
        let document = scenario.document();
        Self {
            shards: (0..scenario.n_shards).map(shard).collect(),
            links: Links::default(),
            requests: Vec::new(),
            clients: Client::all(scenario),
            histories: scenario.checks_histories.then(Histories::default),
            coordinators: vec![Coordinator { document: document.clone(), proposal: None }],
            document: Hashed::new(document),
            membership: 0,
            accepted: BTreeSet::new(),
            n_volumes: 0,
            n_ids: 0,
            budget: scenario.limits,
            violation: None,
            ledger,
        }
    }

    /// The index of the shard that currently has this name.
    pub(crate) fn by_name(&self, name: &str) -> Option<usize> {
        self.shards.iter().position(|shard| shard.decisions.shard().name == name)
    }

    pub(crate) fn next_handoff_id(&mut self) -> HandoffId {
        self.n_ids += 1;
        HandoffId(u128::from(self.n_ids))
    }

    /// Whether the states are equal apart from their counters and budgets.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let fingerprint = |world: &Self| {
            let mut hasher = DefaultHasher::new();
            world.hash_uncounted(&mut hasher);
            hasher.finish()
        };
        self.shards == other.shards && fingerprint(self) == fingerprint(other)
    }

    pub(crate) fn add_request(&mut self, request: Request) {
        let request = Hashed::new(request);
        if !self.requests.contains(&request) {
            self.requests.push(request);
        }
    }

    /// Runs `act` on a shard, and then acknowledges the operations that have become durable.
    pub(crate) fn at<T>(&mut self, index: usize, act: impl FnOnce(&mut Shell<'_>) -> T) -> T {
        let mut shard = ShardModel::clone(&self.shards[index]);
        let (links, committed) = (&mut self.links, &*self.document.value);
        let outcome = act(&mut Shell { shard: &mut shard, links, committed });
        if shard != *self.shards[index] {
            self.shards[index] = Hashed::new(shard);
        }
        self.acknowledge(index);
        outcome
    }

    /// Replies to the clients whose operations are durable on the given shard.
    pub(crate) fn acknowledge(&mut self, shard: usize) {
        let durable = self.shards[shard].durable;
        for client in 0..self.clients.len() {
            let Some(in_flight) = self.clients[client].take_acknowledged(shard, durable) else {
                continue;
            };
            self.record_write(in_flight.point, in_flight.found);
            if let Some(histories) = &mut self.histories {
                histories.returned(&self.clients[client], &in_flight);
            }
        }
    }

    /// Records in the ledger that a write has taken effect.
    pub(crate) fn record_write(&mut self, point: Point, found: Option<Stored>) {
        let Some(found) = found else { return };
        let known = self.ledger.entry(name(point)).or_insert(found);
        if known.version < found.version {
            *known = found;
        }
    }

    /// Hashes everything but the shards, counters and budget, ignoring the order of requests.
    fn hash_uncounted(&self, to: &mut impl Hasher) {
        let requests = self.requests.iter();
        requests.fold(0_u64, |sum, one| sum.wrapping_add(one.fingerprint)).hash(to);
        Client::hash_all(&self.clients, self.histories.is_some(), to);
        (&self.links, &self.ledger, &self.histories, &self.coordinators).hash(to);
        (&self.document, self.membership, &self.accepted).hash(to);
        self.violation.as_ref().map(|one| one.invariant).hash(to);
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, to: &mut H) {
        (&self.shards, self.n_ids, self.budget).hash(to);
        self.hash_uncounted(to);
    }
}

impl PartialEq for World {
    fn eq(&self, other: &Self) -> bool {
        let counted = |world: &Self| (world.n_ids, world.budget);
        self.is_same(other) && counted(self) == counted(other)
    }
}
