//! Pure. Coordinators: they look at the nodes, plan with the planner of `rebalance`, ask, and
//! commit ring documents once every living member has recorded them. A coordinator that was
//! replaced goes on until it notices.

use handoff::{HandoffId, Server};
use rebalance::{ClusterState, Observed, Plan, PlanInput, Wish, next_document, plan, propose};
use ring::RingDocument;
use shard_api::{Change, NodeState, Peers};

use crate::network::Request;
use crate::scenario::{Scenario, server};
use crate::world::{Coordinator, Printed, World};

/// The most coordinators that are at work at a time.
const MAX_COORDINATORS: usize = 2;

impl World {
    /// Whether people have declared lost what was on this volume.
    pub(crate) fn is_accepted(&self, server: &Server) -> bool {
        self.accepted.contains(server) || server.is_dead_in(&self.document)
    }

    /// Whether every living member has recorded what the coordinator proposes.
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

    /// What each server answers that is asked now.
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

    /// What people wish for now.
    fn wished(&self, scenario: &Scenario) -> Wish {
        let members = scenario.wishes[self.wish].iter().map(|node| server(*node, 0).name);
        Wish { members: members.collect(), accepted: self.accepted.clone(), ..Wish::default() }
    }

    /// One round of a coordinator: look, plan, and propose a document or ask what is planned.
    pub(crate) fn round(&mut self, scenario: &Scenario, coordinator: usize) {
        let document = self.coordinators[coordinator].document.clone();
        let (observed, wish) = (self.observe(scenario), self.wished(scenario));
        let (made, n_ids) = self.plan(scenario, &document);
        if made.state == ClusterState::Superseded {
            // By another coordinator, or by one that never came to be.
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

    /// What is to be done by this document, and how many handoffs have been named then.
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

    /// Compare-and-swap; whoever is outrun gives up.
    fn swap(&mut self, coordinator: usize, next: RingDocument) {
        if *self.document != self.coordinators[coordinator].document {
            self.coordinators.remove(coordinator);
            return;
        }
        self.accepted.retain(|server| !server.is_dead_in(&next));
        self.coordinators[coordinator].document = next.clone();
        self.document = Printed::new(next);
    }

    /// A new coordinator: its term is above the document's and those of the nodes that answer.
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

    /// Nobody has to be told where the others are.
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
