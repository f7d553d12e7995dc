//! Pure. The global state of the ownership model.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use handoff::invariants::{Records, Stored, Violation};
use handoff::{HandoffId, Server};
use ring::{Point, RingDocument};

use crate::clients::Client;
use crate::history::Histories;
use crate::network::{Links, Request};
use crate::node::{Node, name};
use crate::scenario::{FIRST_VERSION, Limits, Scenario};
use crate::shell::Shell;

/// A shared value that rarely changes, with its cached hash.
#[derive(Clone, Debug)]
pub(crate) struct Printed<T> {
    value: Arc<T>,
    print: u64,
}

impl<T: Hash> Printed<T> {
    pub(crate) fn new(value: T) -> Self {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Self { value: Arc::new(value), print: hasher.finish() }
    }

    /// Whether both refer to the same allocation.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.value, &other.value)
    }
}

impl<T> std::ops::Deref for Printed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> PartialEq for Printed<T> {
    fn eq(&self, other: &Self) -> bool {
        self.print == other.print
    }
}

impl<T> Hash for Printed<T> {
    fn hash<H: Hasher>(&self, to: &mut H) {
        self.print.hash(to);
    }
}

/// The state of a coordinator. Its term is the term of its document.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct Coordinator {
    /// The coordinator's view of the committed document.
    pub(crate) document: RingDocument,
    /// The proposed document, and the shards that must record it.
    pub(crate) proposal: Option<(RingDocument, Vec<Server>)>,
}

/// One state of the ownership model.
#[derive(Clone, Debug)]
pub(crate) struct World {
    /// The cluster's shards, followed by any lost volumes.
    pub(crate) nodes: Vec<Printed<Node>>,
    pub(crate) links: Links,
    /// Every request that was ever sent.
    pub(crate) requests: Vec<Printed<Request>>,
    pub(crate) clients: Vec<Client>,
    /// The newest write to each key that is known to have taken effect.
    pub(crate) ledger: Records,
    /// The client histories, if the scenario checks linearizability.
    pub(crate) histories: Option<Histories>,
    /// The running coordinators, oldest first.
    pub(crate) coordinators: Vec<Coordinator>,
    /// The committed ring document.
    pub(crate) document: Printed<RingDocument>,
    /// The index of the current desired membership.
    pub(crate) wish: usize,
    /// Losses that the user has accepted but that no ring document records yet.
    pub(crate) accepted: BTreeSet<Server>,
    /// The number of replacement volumes created.
    pub(crate) n_volumes: usize,
    /// The number of handoff ids allocated.
    pub(crate) n_ids: u8,
    /// The remaining event budget.
    pub(crate) left: Limits,
    /// The violated invariant, if any. A state with a violation has no successors.
    pub(crate) violation: Option<Violation>,
}

impl World {
    /// Creates the scenario's initial state.
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let first = Stored { version: FIRST_VERSION, live: true };
        let ledger: Records = scenario.keys.iter().map(|point| (name(*point), first)).collect();
        let node = |index| {
            let mut node = Node::new(index, scenario.decisions(index));
            node.store.records = ledger.clone();
            let owned = node.decisions.owned().ranges();
            node.store.records.retain(|(point, _), _| owned.contains(*point));
            node.clock = if node.store.records.is_empty() { 0 } else { FIRST_VERSION };
            node.sync();
            Printed::new(node)
        };
        let document = scenario.document();
        Self {
            nodes: (0..scenario.n_nodes).map(node).collect(),
            links: Links::default(),
            requests: Vec::new(),
            clients: Client::all(scenario),
            histories: scenario.judges_histories.then(Histories::default),
            coordinators: vec![Coordinator { document: document.clone(), proposal: None }],
            document: Printed::new(document),
            wish: 0,
            accepted: BTreeSet::new(),
            n_volumes: 0,
            n_ids: 0,
            left: scenario.limits,
            violation: None,
            ledger,
        }
    }

    /// The index of the shard that currently has this name.
    pub(crate) fn by_name(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.decisions.server().name == name)
    }

    pub(crate) fn draw(&mut self) -> HandoffId {
        self.n_ids += 1;
        HandoffId(u128::from(self.n_ids))
    }

    /// Whether the states are equal apart from their counters and budgets.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let print = |world: &Self| {
            let mut hasher = DefaultHasher::new();
            world.hash_uncounted(&mut hasher);
            hasher.finish()
        };
        self.nodes == other.nodes && print(self) == print(other)
    }

    pub(crate) fn add_request(&mut self, request: Request) {
        let request = Printed::new(request);
        if !self.requests.contains(&request) {
            self.requests.push(request);
        }
    }

    /// Runs `act` on a shard, and then acknowledges the operations that have become durable.
    pub(crate) fn at<T>(&mut self, index: usize, act: impl FnOnce(&mut Shell<'_>) -> T) -> T {
        let mut node = Node::clone(&self.nodes[index]);
        let (links, committed) = (&mut self.links, &*self.document.value);
        let outcome = act(&mut Shell { node: &mut node, links, committed });
        if node != *self.nodes[index] {
            self.nodes[index] = Printed::new(node);
        }
        self.acknowledge(index);
        outcome
    }

    /// Replies to the clients whose operations are durable on the given shard.
    pub(crate) fn acknowledge(&mut self, node: usize) {
        let durable = self.nodes[node].durable;
        for client in 0..self.clients.len() {
            let Some(doing) = self.clients[client].answered(node, durable) else { continue };
            self.note(doing.point, doing.found);
            if let Some(histories) = &mut self.histories {
                histories.answered(&self.clients[client], &doing);
            }
        }
    }

    /// Records in the ledger that a write has taken effect.
    pub(crate) fn note(&mut self, point: Point, found: Option<Stored>) {
        let Some(found) = found else { return };
        let known = self.ledger.entry(name(point)).or_insert(found);
        if known.version < found.version {
            *known = found;
        }
    }

    /// Hashes everything but the shards and counters, ignoring the order of requests.
    fn hash_uncounted(&self, to: &mut impl Hasher) {
        let requests = self.requests.iter();
        requests.fold(0_u64, |sum, one| sum.wrapping_add(one.print)).hash(to);
        Client::hash_all(&self.clients, self.histories.is_some(), to);
        (&self.links, &self.ledger, &self.histories, &self.coordinators).hash(to);
        (&self.document, self.wish, &self.accepted).hash(to);
        self.violation.as_ref().map(|one| one.invariant).hash(to);
    }
}

impl Hash for World {
    fn hash<H: Hasher>(&self, to: &mut H) {
        (&self.nodes, self.n_ids, self.left).hash(to);
        self.hash_uncounted(to);
    }
}

impl PartialEq for World {
    fn eq(&self, other: &Self) -> bool {
        let counted = |world: &Self| (world.n_ids, world.left);
        self.is_same(other) && counted(self) == counted(other)
    }
}
