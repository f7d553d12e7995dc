//! Pure. The model's coordinators. They poll the shards, plan with `rebalance`, send requests, and
//! commit a ring document once every live member has recorded it. A replaced coordinator keeps
//! running until it notices.

use handoff::{HandoffId, Server};
use rebalance::{ClusterState, Observed, Plan, PlanInput, Wish, next_document, plan, propose};
use ring::RingDocument;
use shard_api::{Change, NodeState, Peers};

use crate::network::Request;
use crate::scenario::{Scenario, server};
use crate::world::{Coordinator, Printed, World};

/// The maximum number of coordinators running at once.
const MAX_COORDINATORS: usize = 2;

impl World {
    /// Whether the user has accepted the loss of this volume.
    pub(crate) fn is_accepted(&self, server: &Server) -> bool {
        self.accepted.contains(server) || server.is_dead_in(&self.document)
    }

    /// Whether every live member has recorded the coordinator's proposal.
    pub(crate) fn is_recorded(&self, coordinator: usize) -> bool {
        let Some((next, recorders)) = &self.coordinators[coordinator].proposal else {
            return false;
        };
        recorders.iter().all(|server| {
            self.nodes.iter().any(|node| {
                node.decisions.server() == server && node.decisions.ring() == Some(next)
            })
        })
    }

    /// Polls the state of every shard.
    fn observe(&self, scenario: &Scenario) -> Observed {
        let mut observed = Observed::default();
        for node in self.nodes.iter().take(scenario.n_nodes) {
            let name = node.decisions.server().name.clone();
            if node.up {
                observed.states.insert(name, NodeState::of(&node.decisions, node.admitted));
            } else {
                observed.silent.insert(name, "it is down".to_owned());
            }
        }
        observed
    }

    /// The current desired state.
    fn wished(&self, scenario: &Scenario) -> Wish {
        let members = scenario.wishes[self.wish].iter().map(|node| server(*node, 0).name);
        Wish { members: members.collect(), accepted: self.accepted.clone(), ..Wish::default() }
    }

    /// Runs one coordinator round: polls, plans, and either proposes a document or sends requests.
    pub(crate) fn round(&mut self, scenario: &Scenario, coordinator: usize) {
        let document = self.coordinators[coordinator].document.clone();
        let (observed, wish) = (self.observe(scenario), self.wished(scenario));
        let (made, n_ids) = self.plan(scenario, &document);
        if made.state == ClusterState::Superseded {
            // The higher term belongs to another coordinator, or was never committed.
            if self.document.term == document.term {
                self.swap(coordinator, RingDocument { term: made.seen_term + 1, ..document });
            } else {
                self.coordinators.remove(coordinator);
            }
            return;
        }
        let next = next_document(&document, &made, &wish, &observed).unwrap_or(None);
        let term = document.term;
        let proposal = next.and_then(|next| propose(Some(&document), next, term, &observed).ok());
        if let Some((next, recorders)) = &proposal {
            for server in recorders {
                let change = Change::Ring(next.clone());
                self.add_request(Request::new(term, (server.clone(), change)));
            }
        } else {
            self.n_ids = n_ids;
            for action in &made.actions {
                self.request(term, action);
            }
        }
        self.coordinators[coordinator].proposal = proposal;
    }

    /// Returns the plan for `document`, and the number of handoff ids allocated after planning.
    pub(crate) fn plan(&self, scenario: &Scenario, document: &RingDocument) -> (Plan, u8) {
        let input = PlanInput {
            document,
            assignment: &scenario.assignment(document),
            term: document.term,
            observed: &self.observe(scenario),
            wish: &self.wished(scenario),
            peers: &Peers::default(),
            parallel_handoffs: usize::MAX,
        };
        let mut n_ids = self.n_ids;
        let made = plan(&input, &mut || {
            n_ids += 1;
            HandoffId(u128::from(n_ids))
        });
        (made, n_ids)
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
        self.accepted.retain(|server| !server.is_dead_in(&next));
        self.coordinators[coordinator].document = next.clone();
        self.document = Printed::new(next);
    }

    /// Starts a coordinator with a term above that of the document and of every reachable shard.
    pub(crate) fn take_over(&mut self, scenario: &Scenario) {
        let nodes = self.nodes.iter().take(scenario.n_nodes).filter(|node| node.up);
        let seen = nodes.map(|node| node.decisions.term()).max().unwrap_or(0);
        let term = 1 + self.document.term.max(seen);
        let document = RingDocument { term, ..RingDocument::clone(&self.document) };
        if self.coordinators.len() == MAX_COORDINATORS {
            self.coordinators.remove(0);
        }
        self.coordinators.push(Coordinator { document: document.clone(), proposal: None });
        self.document = Printed::new(document);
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
