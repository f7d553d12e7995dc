//! Pure. A simulated cluster whose shards run the real ownership rules of the `handoff` crate.
//! Handoffs advance in random steps, shards crash, and polls see the shards at different times.

use std::collections::{BTreeMap, BTreeSet};

use handoff::{
    ClusterId, Decisions, HandoffId, Incarnation, OwnershipError, Shard, SourceEvent,
    SourceEventData,
};
use ring::{ClusterVersion, Placement, RangeMap, RangeSet, Ring, RingDocument};
use shard_api::{Change, Peers, Request, ShardState};

use crate::action::{Action, Handoff, Plan};
use crate::change::{desired_document, first_document, next_document, propose};
use crate::desired::DesiredState;
use crate::plan::{PlanInput, plan};
use crate::view::{Observed, View};
use crate::{ClusterState, CoordinatorConfig};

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
    pub(crate) shards: BTreeMap<String, Decisions>,
    pub(crate) down: BTreeSet<String>,
    pub(crate) fails_counts: bool,
    pub(crate) observed: Observed,
    pub(crate) desired: DesiredState,
    pub(crate) n_commits: usize,
    peers: Peers,
    pub(crate) known_peers: BTreeMap<String, BTreeMap<String, String>>,
    /// Ranges of wiped volumes, which may temporarily have no owner.
    wiped_ranges: RangeSet,
    last_id: u128,
    rng_state: u64,
    pub(crate) disk_free_bytes: u64,
    pub(crate) is_replicated: bool,
    /// The number of keys in the whole ring.
    pub(crate) n_keys: f64,
    /// The number of upcoming count requests that get no response.
    pub(crate) n_count_requests_to_drop: usize,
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
            shards: BTreeMap::new(),
            down: BTreeSet::new(),
            fails_counts: false,
            observed: Observed::default(),
            desired: DesiredState::default(),
            n_commits: 0,
            peers: Peers::default(),
            known_peers: BTreeMap::new(),
            wiped_ranges: RangeSet::default(),
            last_id: 0,
            rng_state: seed | 1,
            disk_free_bytes: 1 << 40,
            is_replicated: false,
            n_keys: 100_000.0,
            n_count_requests_to_drop: 0,
        }
    }

    /// Returns whether to drop the current count request.
    pub(crate) fn should_drop_count_request(&mut self) -> bool {
        let is_lost = self.n_count_requests_to_drop > 0;
        self.n_count_requests_to_drop -= usize::from(is_lost);
        is_lost
    }

    /// Creates shards and a first ring document. No ranges are granted yet.
    pub(crate) fn new(shards: usize, seed: u64) -> Self {
        Self::stored_as(|document| document, shards, seed)
    }

    /// Like [`Self::new`], with the first document as `change` leaves it.
    pub(crate) fn stored_as(
        change: impl FnOnce(RingDocument) -> RingDocument,
        shards: usize,
        seed: u64,
    ) -> Self {
        let mut world = Self::empty(seed);
        world.scale_to(shards);
        world.observe();
        let members = world.desired.members.clone();
        let config =
            CoordinatorConfig { virtual_nodes: 8, ..CoordinatorConfig::new(CLUSTER, Vec::new()) };
        let document = first_document(&config, &members, &world.observed).unwrap();
        world.adopt(change(document));
        world
    }

    /// Creates a converged ring of three shards with this cluster version.
    pub(crate) fn converged_at(version: ClusterVersion, seed: u64) -> Self {
        let mut world = Self::new(3, seed);
        world.document.format = version.number();
        world.converge();
        world
    }

    pub(crate) fn converge(&mut self) {
        for _ in 0..1_000 {
            self.observe();
            let plan = self.plan();
            if plan.state == ClusterState::Converged && !self.has_pending_change() {
                return;
            }
            self.execute(&plan);
        }
        panic!("the ring did not converge");
    }

    /// Sets the desired number of shards, and starts those that do not exist.
    pub(crate) fn scale_to(&mut self, count: usize) {
        if self.desired.members.is_empty() {
            self.desired.members.push("kv-0".to_owned());
        }
        self.desired.scale(count, "kv").unwrap();
        for name in self.desired.shards() {
            self.start(&name);
        }
    }

    /// Requests the removal of the middle member, unless it is the only one.
    pub(crate) fn remove_middle_member(&mut self) {
        let middle = self.desired.members[self.desired.members.len() / 2].clone();
        let _ = self.desired.remove(Some(&middle));
    }

    pub(crate) fn accept_loss(&mut self, shard: Shard) {
        self.desired.accepted_losses.insert(shard);
    }

    pub(crate) fn start(&mut self, name: &str) {
        if !self.shards.contains_key(name) {
            let incarnation = Incarnation(self.new_id());
            let shard = Shard { name: name.to_owned(), incarnation };
            self.shards.insert(name.to_owned(), Decisions::new(CLUSTER, shard));
            self.peers.addresses.insert(name.to_owned(), format!("{name}:1"));
        }
    }

    pub(crate) fn inject_fault(&mut self, fault: Fault) {
        match fault {
            Fault::Down(name) => {
                self.down.insert(name);
            }
            Fault::Wiped(name) => {
                self.wiped_ranges = self.wiped_ranges.union(&self.shards[&name].owned().ranges());
                self.shards.remove(&name);
                self.known_peers.remove(&name);
                self.start(&name);
            }
        }
    }

    /// Crashes or restarts a random shard. Its recorded state survives.
    pub(crate) fn random_fault(&mut self) {
        let names: Vec<String> = self.shards.keys().cloned().collect();
        let name = names[self.random_below(names.len())].clone();
        match self.random_below(4) {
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
        let mut names: Vec<String> = self.shards.keys().cloned().collect();
        if self.random_below(2) == 0 {
            names.reverse();
        }
        for name in names {
            self.poll_shard(&name, &mut observed);
            self.progress();
        }
        self.observed = observed;
    }

    fn poll_shard(&self, name: &str, observed: &mut Observed) {
        if self.down.contains(name) {
            observed.unreachable.insert(name.to_owned(), "it is down".to_owned());
        } else {
            observed.states.insert(name.to_owned(), self.state_of(name));
        }
    }

    /// Returns the state that the named shard reports.
    pub(crate) fn state_of(&self, name: &str) -> ShardState {
        let shard = &self.shards[name];
        let admission = shard.admit(&self.document);
        let mut state = ShardState::of(shard, admission.is_ok());
        for status in &mut state.handoffs {
            (status.keys_moved, status.keys_total) = (10, 12);
            (status.bytes_moved, status.bytes_total) = (1_000, 1_200);
        }
        ShardState {
            admission_error: admission.err().map(|error| error.to_string()),
            disk_free_bytes: self.disk_free_bytes,
            is_replicated: self.is_replicated,
            peers: self.known_peers.get(name).cloned().unwrap_or_default(),
            ..state
        }
    }

    pub(crate) fn plan(&mut self) -> Plan {
        let input = PlanInput {
            document: &self.document,
            assignment: &self.assignment,
            term: Self::TERM,
            observed: &self.observed,
            desired: &self.desired,
            peers: &self.peers,
            parallel_handoffs: Self::PARALLEL,
        };
        let last_id = &mut self.last_id;
        plan(&input, &mut || {
            *last_id += 1;
            HandoffId(*last_id)
        })
    }

    /// Whether the ring document differs from the desired state.
    pub(crate) fn has_pending_change(&self) -> bool {
        desired_document(&self.document, &self.desired, &self.observed) != Ok(None)
    }

    /// Executes the plan's actions and then its commit, dropping some requests at random.
    pub(crate) fn execute(&mut self, plan: &Plan) {
        for action in &plan.actions {
            if self.random_below(8) != 0 {
                self.request(action);
            }
        }
        let next = next_document(&self.document, plan, &self.desired, &self.observed);
        if let Some(next) = next.unwrap_or_default().or_else(|| plan.commit_after_migration.clone())
        {
            self.commit(next);
        }
    }

    fn commit(&mut self, next: RingDocument) {
        let mut observed = Observed::default();
        self.shards.keys().for_each(|name| self.poll_shard(name, &mut observed));
        let proposed = propose(Some(&self.document), next, Self::TERM, &observed);
        let Ok((next, required_shards)) = proposed else { return };
        for shard in required_shards {
            self.send(&shard, Change::Ring(next.clone())).unwrap();
            // Simulate a coordinator crash before the commit.
            if self.random_below(16) == 0 {
                return;
            }
        }
        self.desired.accepted_losses.retain(|shard| !shard.is_dead_in(&next));
        self.adopt(next);
    }

    pub(crate) fn adopt(&mut self, next: RingDocument) {
        self.assignment = Ring::from_document(&next).unwrap().assignment();
        self.document = next;
        self.n_commits += 1;
    }

    fn request(&mut self, action: &Action) {
        let (shard, change) = action.request();
        if self.down.contains(&shard.name) {
            return;
        }
        let result = self.send(&shard, change);
        match action {
            Action::Start(handoff) if result.is_ok() && self.random_below(8) != 0 => {
                self.request(&Action::Give(handoff.clone()));
            }
            // The planner must never plan one of these requests if it would be rejected.
            Action::Send(_, Change::Term | Change::Ring(_) | Change::Grant { .. }) => {
                assert_eq!(result, Ok(()), "{action:?}");
            }
            _ => {}
        }
    }

    /// Sends a request by shard name. It is rejected if the shard's volume has been replaced.
    pub(crate) fn send(&mut self, shard: &Shard, change: Change) -> Result<(), OwnershipError> {
        let request = Request { term: Self::TERM, incarnation: shard.incarnation, change };
        self.handle(&shard.name, request)
    }

    /// Handles a request as the named shard.
    pub(crate) fn handle(&mut self, name: &str, request: Request) -> Result<(), OwnershipError> {
        let document = self.document.clone();
        let shard = self.shards.get_mut(name).unwrap();
        shard.accept_header(request.header())?;
        match request.change {
            Change::Term => {}
            Change::Ring(next) => {
                shard.record_ring(next)?;
                shard.observe_committed(&document);
            }
            Change::Grant { ranges, epoch, ring_epoch } => {
                shard.accept_grant(&ranges, epoch, ring_epoch)?;
            }
            Change::Fence { ranges, epoch } => drop(shard.fence(&ranges, epoch)?),
            Change::Receive { id, terms } => drop(shard.accept_receive(id, &terms)?),
            Change::Give { id, terms } => drop(shard.accept_give(id, &terms)?),
            Change::Cancel { id } => {
                shard.check_cancel(id)?;
                self.cancel(name, id);
            }
            Change::Retire { ring_epoch } => drop(shard.retire(ring_epoch)?),
            Change::Peers(peers) => {
                self.known_peers.insert(name.to_owned(), peers.addresses);
            }
        }
        Ok(())
    }

    fn shard_up(&mut self, name: &str) -> Option<&mut Decisions> {
        if self.down.contains(name) { None } else { self.shards.get_mut(name) }
    }

    /// Checks that no point is served by two shards (OneOwner), and that after bootstrap every
    /// point has an owner unless its volume was wiped.
    pub(crate) fn check_invariants(&self) {
        let mut served = RangeSet::default();
        let mut owned = RangeSet::default();
        for shard in self.shards.values() {
            let serving = shard.serving();
            assert!(served.intersection(&serving).is_empty(), "two owners");
            served = served.union(&serving);
            owned = owned.union(&shard.owned().ranges());
        }
        if self.document.phase == ring::Phase::Bootstrapped {
            assert!(
                owned.union(&self.wiped_ranges).covers(&RangeSet::full()),
                "a range without an owner"
            );
        }
    }

    pub(crate) fn ownership(&self) -> RangeMap<String> {
        View::new(&self.document, &self.observed).ownership()
    }

    pub(crate) fn n_open_handoffs(&self) -> usize {
        View::new(&self.document, &self.observed).open_handoffs.len()
    }

    /// Runs rounds without executing their `Start` actions. Calls `done` whenever a plan has one,
    /// and stops when `done` returns true.
    pub(crate) fn run_until(&mut self, mut done: impl FnMut(&mut Self) -> bool) {
        for _ in 0..200 {
            self.observe();
            let mut plan = self.plan();
            let starts = plan.actions.iter().any(|one| matches!(one, Action::Start(_)));
            if starts && done(self) {
                return;
            }
            plan.actions.retain(|one| !matches!(one, Action::Start(_)));
            self.execute(&plan);
        }
        panic!("the condition was never met");
    }

    /// Sends RECEIVE but not GIVE for one planned handoff.
    pub(crate) fn receive_only(&mut self) -> bool {
        let Some(handoff) = self.planned_start() else { return false };
        let (target, receive) = handoff.receive();
        self.send(&target, receive).is_ok()
    }

    /// Runs one planned handoff until its source is frozen.
    pub(crate) fn freeze_one(&mut self) -> bool {
        let Some(handoff) = self.planned_start() else { return false };
        for (shard, change) in [handoff.receive(), handoff.give()] {
            self.send(&shard, change).unwrap();
        }
        let source = self.shards.get_mut(&handoff.source.name).unwrap();
        let data = SourceEventData::default();
        source.source_event(handoff.id, SourceEvent::CaughtUp, &data).unwrap();
        true
    }

    fn planned_start(&mut self) -> Option<Handoff> {
        self.plan().actions.into_iter().find_map(|action| match action {
            Action::Start(handoff) => Some(handoff),
            _ => None,
        })
    }

    fn new_id(&mut self) -> u128 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns a random number below the given limit (xorshift).
    fn random_below(&mut self, limit: usize) -> usize {
        self.rng_state ^= self.rng_state << 13;
        self.rng_state ^= self.rng_state >> 7;
        self.rng_state ^= self.rng_state << 17;
        usize::try_from(self.rng_state >> 16).unwrap_or(0) % limit
    }
}
