//! Pure. The model's coordinators. They poll the shards, plan with `rebalance`, send requests, and
//! commit a ring document once every live member has persisted it. A replaced coordinator keeps
//! running until it sees a higher term or loses the compare-and-swap.

use handoff::{HandoffId, Shard};
use rebalance::{
    ClusterState, DesiredState, Observed, Plan, PlanInput, next_document, plan, propose,
};
use ring::RingDocument;
use shard_api::{Change, Peers, ShardState};

use crate::network::Request;
use crate::scenario::{Scenario, shard_id};
use crate::world::{Coordinator, Hashed, World};

/// The maximum number of coordinators running at once.
const MAX_COORDINATORS: usize = 2;

impl World {
    /// Whether the user has accepted the loss of this volume.
    pub(crate) fn is_accepted(&self, shard_id: &Shard) -> bool {
        self.accepted.contains(shard_id) || shard_id.is_dead_in(&self.document)
    }

    /// Whether every live member has recorded the coordinator's proposal.
    pub(crate) fn is_recorded(&self, coordinator: usize) -> bool {
        let Some((next, recorders)) = &self.coordinators[coordinator].proposal else {
            return false;
        };
        recorders.iter().all(|shard_id| {
            self.shards.iter().any(|shard| {
                shard.decisions.shard() == shard_id && shard.decisions.ring() == Some(next)
            })
        })
    }

    /// Polls the state of every shard.
    fn observe(&self, scenario: &Scenario) -> Observed {
        let mut observed = Observed::default();
        for shard in self.shards.iter().take(scenario.n_shards) {
            let name = shard.decisions.shard().name.clone();
            if shard.up {
                observed.states.insert(name, ShardState::of(&shard.decisions, shard.admitted));
            } else {
                observed.unreachable.insert(name, "the shard is down".to_owned());
            }
        }
        observed
    }

    /// The current desired state.
    fn desired(&self, scenario: &Scenario) -> DesiredState {
        let members =
            scenario.memberships[self.membership].iter().map(|shard| shard_id(*shard, 0).name);
        DesiredState {
            members: members.collect(),
            accepted_losses: self.accepted.clone(),
            ..DesiredState::default()
        }
    }

    /// Runs one coordinator round: polls, plans, and either proposes a document or sends requests.
    pub(crate) fn round(&mut self, scenario: &Scenario, coordinator: usize) {
        let document = self.coordinators[coordinator].document.clone();
        let (observed, desired) = (self.observe(scenario), self.desired(scenario));
        let (planned, n_ids) = self.plan(scenario, &document);
        if planned.state == ClusterState::Superseded {
            // A shard has seen a higher term. If the committed document still has this
            // coordinator's term, move to a term above the shard's. Otherwise stop.
            if self.document.term == document.term {
                self.swap(coordinator, RingDocument { term: planned.highest_term + 1, ..document });
            } else {
                self.coordinators.remove(coordinator);
            }
            return;
        }
        let next = next_document(&document, &planned, &desired, &observed).unwrap_or(None);
        let next = next.or_else(|| scenario.balance(self.membership, &document));
        let term = document.term;
        let proposal = next.and_then(|next| propose(Some(&document), next, term, &observed).ok());
        if let Some((next, recorders)) = &proposal {
            for shard_id in recorders {
                let change = Change::Ring(next.clone());
                self.add_request(Request::new(term, (shard_id.clone(), change)));
            }
        } else {
            self.n_ids = n_ids;
            for action in &planned.actions {
                self.request(term, action);
            }
        }
        self.coordinators[coordinator].proposal = proposal;
    }

    /// Returns the plan for `document`, and the value of `n_ids` that includes the plan's new
    /// handoffs.
    pub(crate) fn plan(&self, scenario: &Scenario, document: &RingDocument) -> (Plan, u8) {
        let input = PlanInput {
            document,
            assignment: &scenario.assignment(document),
            term: document.term,
            observed: &self.observe(scenario),
            desired: &self.desired(scenario),
            peers: &Peers::default(),
            parallel_handoffs: usize::MAX,
        };
        let mut n_ids = self.n_ids;
        let planned = plan(&input, &mut || {
            n_ids += 1;
            HandoffId(u128::from(n_ids))
        });
        (planned, n_ids)
    }

    pub(crate) fn commit(&mut self, coordinator: usize) {
        if let Some((next, _)) = self.coordinators[coordinator].proposal.take() {
            self.swap(coordinator, next);
        }
    }

    /// Commits `next` by compare-and-swap. A coordinator that loses the race stops.
    fn swap(&mut self, coordinator: usize, next: RingDocument) {
        if *self.document != self.coordinators[coordinator].document {
            self.coordinators.remove(coordinator);
            return;
        }
        self.accepted.retain(|shard_id| !shard_id.is_dead_in(&next));
        self.coordinators[coordinator].document = next.clone();
        self.document = Hashed::new(next);
    }

    /// Starts a coordinator with a term above that of the document and of every reachable shard.
    pub(crate) fn take_over(&mut self, scenario: &Scenario) {
        let shards = self.shards.iter().take(scenario.n_shards).filter(|shard| shard.up);
        let seen = shards.map(|shard| shard.decisions.term()).max().unwrap_or(0);
        let term = 1 + self.document.term.max(seen);
        let document = RingDocument { term, ..RingDocument::clone(&self.document) };
        if self.coordinators.len() == MAX_COORDINATORS {
            self.coordinators.remove(0);
        }
        self.coordinators.push(Coordinator { document: document.clone(), proposal: None });
        self.document = Hashed::new(document);
    }

    /// Sends the request for `action`. The model has no addresses, so peer updates are skipped.
    fn request(&mut self, term: u64, action: &rebalance::Action) {
        let mut request = Request::new(term, action.request());
        if matches!(request.change, Change::Peers(_)) {
            return;
        }
        if let rebalance::Action::Start(handoff) = action {
            request.and_then = Some(Box::new(Request::new(term, handoff.give())));
        }
        self.add_request(request);
    }
}
