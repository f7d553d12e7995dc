//! Pure. A simulated cluster whose shards run the real ownership rules of the `handoff` crate.
//! Handoffs advance in random steps, shards crash, and polls see the shards at different times.

use std::collections::{BTreeMap, BTreeSet};

use handoff::{
    ClusterId, Decisions, HandoffId, Incarnation, Refusal, Server, SourceEvent, SourceFacts,
};
use ring::{Placement, RangeMap, RangeSet, Ring, RingDocument};
use shard_api::{Change, NodeState, Peers, Request};

use crate::CoordinatorConfig;
use crate::action::{Action, Handoff, Plan};
use crate::change::{first_document, next_document, propose, wished_document};
use crate::plan::{PlanInput, plan};
use crate::view::{Observed, View};
use crate::wish::Wish;

mod exchange;

pub(crate) const CLUSTER: ClusterId = ClusterId(7);

/// A fault to inject into a shard.
pub(crate) enum Fault {
    /// The shard becomes unreachable.
    Down(String),
    /// The shard restarts with an empty volume.
    Wiped(String),
}

pub(crate) struct World {
    pub(crate) document: RingDocument,
    pub(crate) assignment: RangeMap<String>,
    pub(crate) nodes: BTreeMap<String, Decisions>,
    pub(crate) down: BTreeSet<String>,
    pub(crate) observed: Observed,
    pub(crate) wish: Wish,
    pub(crate) commits: usize,
    peers: Peers,
    pub(crate) told_peers: BTreeMap<String, BTreeMap<String, String>>,
    /// Ranges of wiped volumes, which may temporarily have no owner.
    accepted: RangeSet,
    drawn: u128,
    random: u64,
    pub(crate) disk_free_bytes: u64,
    /// The number of keys in the whole ring.
    pub(crate) n_keys: f64,
    /// The number of upcoming count requests that get no response.
    pub(crate) counts_lost: usize,
}

impl World {
    pub(crate) const PARALLEL: usize = 4;
    const TERM: u64 = 1;

    /// Creates a world without shards or a committed ring.
    pub(crate) fn empty(seed: u64) -> Self {
        Self {
            document: RingDocument::bootstrap(
                &CLUSTER.to_string(),
                Placement::Balanced,
                8,
                [("kv-0", &*"0".repeat(32))],
            )
            .unwrap(),
            assignment: RangeMap::default(),
            nodes: BTreeMap::new(),
            down: BTreeSet::new(),
            observed: Observed::default(),
            wish: Wish::default(),
            commits: 0,
            peers: Peers::default(),
            told_peers: BTreeMap::new(),
            accepted: RangeSet::default(),
            drawn: 0,
            random: seed | 1,
            disk_free_bytes: 1 << 40,
            n_keys: 100_000.0,
            counts_lost: 0,
        }
    }

    /// Returns whether to drop the current count request.
    pub(crate) fn loses_count(&mut self) -> bool {
        let is_lost = self.counts_lost > 0;
        self.counts_lost -= usize::from(is_lost);
        is_lost
    }

    /// Creates shards and a first ring document. No ranges are granted yet.
    pub(crate) fn new(servers: usize, seed: u64) -> Self {
        Self::with_hash_tags(true, servers, seed)
    }

    pub(crate) fn with_hash_tags(hash_tags: bool, servers: usize, seed: u64) -> Self {
        let mut world = Self::empty(seed);
        world.wish_members(servers);
        world.observe();
        let members = world.wish.members.clone();
        let config = CoordinatorConfig {
            virtual_nodes: 8,
            hash_tags,
            ..CoordinatorConfig::new(CLUSTER, Vec::new())
        };
        let document = first_document(&config, &members, &world.observed).unwrap();
        world.adopt(document);
        world
    }

    /// Sets the desired number of shards, and starts those that do not exist.
    pub(crate) fn wish_members(&mut self, count: usize) {
        if self.wish.members.is_empty() {
            self.wish.members.push("kv-0".to_owned());
        }
        self.wish.scale(count, "kv").unwrap();
        for name in self.wish.servers() {
            self.start(&name);
        }
    }

    /// Requests the removal of the middle member, unless it is the only one.
    pub(crate) fn wish_middle_gone(&mut self) {
        let middle = self.wish.members[self.wish.members.len() / 2].clone();
        let _ = self.wish.remove(Some(&middle));
    }

    pub(crate) fn accept(&mut self, server: Server) {
        self.wish.accepted.insert(server);
    }

    pub(crate) fn start(&mut self, name: &str) {
        if !self.nodes.contains_key(name) {
            let incarnation = Incarnation(self.draw());
            let server = Server { name: name.to_owned(), incarnation };
            self.nodes.insert(name.to_owned(), Decisions::new(CLUSTER, server));
            self.peers.addresses.insert(name.to_owned(), format!("{name}:1"));
        }
    }

    pub(crate) fn fault(&mut self, fault: Fault) {
        match fault {
            Fault::Down(name) => {
                self.down.insert(name);
            }
            Fault::Wiped(name) => {
                self.accepted = self.accepted.union(&self.nodes[&name].owned().ranges());
                self.nodes.remove(&name);
                self.told_peers.remove(&name);
                self.start(&name);
            }
        }
    }

    /// Crashes or restarts a random shard. Its recorded state survives.
    pub(crate) fn random_fault(&mut self) {
        let names: Vec<String> = self.nodes.keys().cloned().collect();
        let name = names[self.below(names.len())].clone();
        match self.below(4) {
            0 => {
                self.down.insert(name);
            }
            1 | 2 => {
                self.down.remove(&name);
            }
            _ => {}
        }
    }

    pub(crate) fn heal(&mut self) {
        self.down.clear();
    }

    /// Polls the shards one at a time, advancing handoffs in between.
    pub(crate) fn observe(&mut self) {
        let mut observed = Observed::default();
        let mut names: Vec<String> = self.nodes.keys().cloned().collect();
        if self.below(2) == 0 {
            names.reverse();
        }
        for name in names {
            self.look_at(&name, &mut observed);
            self.progress();
        }
        self.observed = observed;
    }

    fn look_at(&self, name: &str, observed: &mut Observed) {
        if self.down.contains(name) {
            observed.silent.insert(name.to_owned(), "it is down".to_owned());
        } else {
            observed.states.insert(name.to_owned(), self.state_of(name));
        }
    }

    /// Returns the state that the named shard reports.
    pub(crate) fn state_of(&self, name: &str) -> NodeState {
        let node = &self.nodes[name];
        let admission = node.admit(&self.document);
        let mut state = NodeState::of(node, admission.is_ok());
        for status in &mut state.handoffs {
            (status.keys_moved, status.keys_total) = (10, 12);
            (status.bytes_moved, status.bytes_total) = (1_000, 1_200);
        }
        NodeState {
            admission_error: admission.err().map(|error| error.to_string()),
            disk_free_bytes: self.disk_free_bytes,
            peers: self.told_peers.get(name).cloned().unwrap_or_default(),
            ..state
        }
    }

    pub(crate) fn plan(&mut self) -> Plan {
        let input = PlanInput {
            document: &self.document,
            assignment: &self.assignment,
            term: Self::TERM,
            observed: &self.observed,
            wish: &self.wish,
            peers: &self.peers,
            parallel_handoffs: Self::PARALLEL,
        };
        let drawn = &mut self.drawn;
        plan(&input, &mut || {
            *drawn += 1;
            HandoffId(*drawn)
        })
    }

    /// Whether the ring document differs from the desired state.
    pub(crate) fn wishes_something(&self) -> bool {
        wished_document(&self.document, &self.wish, &self.observed) != Ok(None)
    }

    /// Executes the plan's actions and then its commit, dropping some requests at random.
    pub(crate) fn carry_out(&mut self, plan: &Plan) {
        for action in &plan.actions {
            if self.below(8) != 0 {
                self.request(action);
            }
        }
        let next = next_document(&self.document, plan, &self.wish, &self.observed);
        if let Some(next) = next.unwrap_or_default().or_else(|| plan.after_tags.clone()) {
            self.commit(next);
        }
    }

    fn commit(&mut self, next: RingDocument) {
        let mut now = Observed::default();
        self.nodes.keys().for_each(|name| self.look_at(name, &mut now));
        let proposed = propose(Some(&self.document), next, Self::TERM, &now);
        let Ok((next, recorders)) = proposed else { return };
        for server in recorders {
            self.ask(&server, Change::Ring(next.clone())).unwrap();
            // Simulate a coordinator crash before the commit.
            if self.below(16) == 0 {
                return;
            }
        }
        self.wish.accepted.retain(|server| !server.is_dead_in(&next));
        self.adopt(next);
    }

    pub(crate) fn adopt(&mut self, next: RingDocument) {
        self.assignment = Ring::from_document(&next).unwrap().assignment();
        self.document = next;
        self.commits += 1;
    }

    fn request(&mut self, action: &Action) {
        let (server, change) = action.request();
        if self.down.contains(&server.name) {
            return;
        }
        let asked = self.ask(&server, change);
        match action {
            Action::Start(handoff) if asked.is_ok() && self.below(8) != 0 => {
                self.request(&Action::Give(handoff.clone()));
            }
            // The planner must never plan one of these requests if it would be rejected.
            Action::Ask(_, Change::Term | Change::Ring(_) | Change::Grant { .. }) => {
                assert_eq!(asked, Ok(()), "{action:?}");
            }
            _ => {}
        }
    }

    /// Sends a request to the shard's address, where a different volume may be running by now.
    pub(crate) fn ask(&mut self, server: &Server, change: Change) -> Result<(), Refusal> {
        let request = Request { term: Self::TERM, incarnation: server.incarnation, change };
        self.answer(&server.name, request)
    }

    /// Handles a request as the named shard.
    pub(crate) fn answer(&mut self, name: &str, request: Request) -> Result<(), Refusal> {
        let document = self.document.clone();
        let node = self.nodes.get_mut(name).unwrap();
        node.take_head(request.head())?;
        match request.change {
            Change::Term => {}
            Change::Ring(next) => {
                node.record_ring(next)?;
                node.observe_committed(&document);
            }
            Change::Grant { ranges, epoch, ring_epoch } => {
                node.accept_grant(&ranges, epoch, ring_epoch)?;
            }
            Change::Fence { ranges, epoch } => drop(node.fence(&ranges, epoch)?),
            Change::Receive { id, terms } => drop(node.accept_receive(id, &terms)?),
            Change::Give { id, terms } => drop(node.accept_give(id, &terms)?),
            Change::Cancel { id } => {
                node.check_cancel(id)?;
                self.cancel(name, id);
            }
            Change::Retire { ring_epoch } => drop(node.retire(ring_epoch)?),
            Change::Peers(peers) => {
                self.told_peers.insert(name.to_owned(), peers.addresses);
            }
        }
        Ok(())
    }

    fn node_up(&mut self, name: &str) -> Option<&mut Decisions> {
        if self.down.contains(name) { None } else { self.nodes.get_mut(name) }
    }

    /// Checks OneOwner, and that every point has an owner on some volume.
    pub(crate) fn check_invariants(&self) {
        let mut served = RangeSet::default();
        let mut owned = RangeSet::default();
        for node in self.nodes.values() {
            let serving = node.serving();
            assert!(served.intersection(&serving).is_empty(), "two owners");
            served = served.union(&serving);
            owned = owned.union(&node.owned().ranges());
        }
        if self.document.phase == ring::Phase::Bootstrapped {
            assert!(
                owned.union(&self.accepted).covers(&RangeSet::full()),
                "a range without an owner"
            );
        }
    }

    pub(crate) fn ownership(&self) -> RangeMap<String> {
        View::new(&self.document, &self.observed).ownership()
    }

    pub(crate) fn n_open(&self) -> usize {
        View::new(&self.document, &self.observed).open.len()
    }

    /// Runs rounds without starting handoffs, until one is planned and `done` returns true.
    pub(crate) fn run_until(&mut self, mut done: impl FnMut(&mut Self) -> bool) {
        for _ in 0..200 {
            self.observe();
            let mut plan = self.plan();
            let starts = plan.actions.iter().any(|one| matches!(one, Action::Start(_)));
            if starts && done(self) {
                return;
            }
            plan.actions.retain(|one| !matches!(one, Action::Start(_)));
            self.carry_out(&plan);
        }
        panic!("the condition was never met");
    }

    /// Sends RECEIVE but not GIVE for one planned handoff.
    pub(crate) fn receive_only(&mut self) -> bool {
        let Some(handoff) = self.planned_start() else { return false };
        let (target, receive) = handoff.receive();
        self.ask(&target, receive).is_ok()
    }

    /// Runs one planned handoff until its source is frozen.
    pub(crate) fn freeze_one(&mut self) -> bool {
        let Some(handoff) = self.planned_start() else { return false };
        for (server, change) in [handoff.receive(), handoff.give()] {
            self.ask(&server, change).unwrap();
        }
        let source = self.nodes.get_mut(&handoff.source.name).unwrap();
        let facts = SourceFacts::default();
        source.source_event(handoff.id, SourceEvent::CaughtUp, &facts).unwrap();
        true
    }

    fn planned_start(&mut self) -> Option<Handoff> {
        self.plan().actions.into_iter().find_map(|action| match action {
            Action::Start(handoff) => Some(handoff),
            _ => None,
        })
    }

    fn draw(&mut self) -> u128 {
        self.drawn += 1;
        self.drawn
    }

    /// Returns a random number below the given limit (xorshift).
    fn below(&mut self, bound: usize) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        usize::try_from(self.random >> 16).unwrap_or(0) % bound
    }
}
