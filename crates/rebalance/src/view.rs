//! Pure. What all the nodes together say: who owns what, and which handoffs are open.
//!
//! The nodes are not asked at one instant. Between OWNED at a target and GIVEN at its source both
//! claim the ranges, and the higher epoch is right; where the source was asked after and the target
//! before, nobody claims them, and the target's open handoff tells where they are.

use std::collections::BTreeMap;

use handoff::{Epoch, HandoffId, Server};
use ring::{RangeMap, RangeSet, RingDocument};
use shard_api::{NodeState, Phase, Role};

use crate::action::Handoff;

/// What one look at every server gave, by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    /// What those said that answered.
    pub states: BTreeMap<String, NodeState>,
    /// Why the others did not.
    pub silent: BTreeMap<String, String>,
}

/// What is known of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// Its server answers.
    Present,
    /// Its server does not answer, so it may still own anything.
    Away,
    /// The server of that name answers with another volume.
    Gone,
}

/// A handoff that is not finished on both sides, as both sides see it.
#[derive(Clone, Debug)]
pub(crate) struct OpenHandoff {
    pub(crate) handoff: Handoff,
    /// What the source says, if it knows the handoff at all.
    pub(crate) at_source: Option<Phase>,
    /// What the target says, if it knows the handoff at all.
    pub(crate) at_target: Option<Phase>,
}

impl OpenHandoff {
    /// Whether the target is known to own the ranges.
    pub(crate) fn is_decided(&self) -> bool {
        self.at_target == Some(Phase::Owned) || self.at_source == Some(Phase::Given)
    }
}

/// The nodes that answered, put together.
pub(crate) struct View<'a> {
    pub(crate) document: &'a RingDocument,
    /// Those that answered, in the order of their names.
    pub(crate) nodes: Vec<&'a NodeState>,
    /// Who owns what, and since when: of two claims the higher epoch is the later, so the right
    /// one.
    pub(crate) claims: RangeMap<(Epoch, &'a Server)>,
    /// Handoffs that at least one side has not finished.
    pub(crate) open: BTreeMap<HandoffId, OpenHandoff>,
}

impl<'a> View<'a> {
    pub(crate) fn new(document: &'a RingDocument, observed: &'a Observed) -> Self {
        let alive = observed.states.values().filter(|state| !state.server.is_dead_in(document));
        let nodes: Vec<&NodeState> = alive.collect();
        let claims = nodes.iter().flat_map(|state| {
            state.owned.iter().map(|(range, epoch)| (range, (*epoch, &state.server)))
        });
        let claims = RangeMap::of_greatest(claims.collect());
        let open = open_handoffs(&nodes);
        Self { document, nodes, claims, open }
    }

    /// The node of that name, on whatever volume.
    pub(crate) fn node(&self, name: &str) -> Option<&'a NodeState> {
        self.nodes.iter().copied().find(|state| state.server.name == name)
    }

    pub(crate) fn presence(&self, server: &Server) -> Presence {
        match self.node(&server.name) {
            None => Presence::Away,
            Some(state) if state.server == *server => Presence::Present,
            Some(_) => Presence::Gone,
        }
    }

    /// Whether a loss has been accepted and not yet been made good.
    pub(crate) fn has_unsettled_dead(&self) -> bool {
        self.document.dead.iter().any(|dead| !dead.settled)
    }

    /// The owner of every owned point, by name.
    pub(crate) fn ownership(&self) -> RangeMap<String> {
        self.claims.iter().map(|(range, (_, owner))| (range, owner.name.clone())).collect()
    }

    /// What this server owns.
    pub(crate) fn owned_by(&self, server: &Server) -> RangeSet {
        self.claims.ranges_where(|(_, owner)| *owner == server)
    }

    /// Whether the source of a handoff would still take it up. A RECEIVE that came late may name an
    /// epoch that the source has since used for another handoff of these ranges; that it refuses.
    pub(crate) fn may_give(&self, handoff: &Handoff) -> bool {
        let Some(source) = self.node(&handoff.source.name) else { return false };
        let mut later = source.handoffs.iter().filter(|one| one.epoch >= handoff.epoch);
        source.owned.greatest_in(&handoff.ranges).is_none_or(|epoch| epoch < handoff.epoch)
            && later.all(|one| !one.ranges.overlaps(&handoff.ranges))
    }

    /// Ranges under an open handoff, whoever owns them. One that its source has dropped binds only
    /// its target.
    pub(crate) fn busy(&self) -> RangeSet {
        let binding = self.open.values().filter(|one| {
            one.at_source != Some(Phase::Dropped)
                || matches!(one.at_target, Some(Phase::Receiving | Phase::Owned))
        });
        binding.flat_map(|one| one.handoff.ranges.iter()).collect()
    }

    /// Points that no node that answered owns, and that are not on their way to one either.
    pub(crate) fn unowned(&self) -> RangeSet {
        let on_their_way = self.open.values().filter(|one| {
            self.presence(&one.handoff.source) != Presence::Gone
                && self.presence(&one.handoff.target) == Presence::Present
                && one.at_target.is_some()
        });
        let covered = on_their_way.flat_map(|one| one.handoff.ranges.iter()).collect();
        self.claims.ranges().union(&covered).complement()
    }

    /// Where each of these points went last by the records of those who gave them.
    pub(crate) fn last_given(&self, ranges: &RangeSet) -> RangeMap<(Epoch, &'a Server)> {
        let given = self.nodes.iter().flat_map(|state| state.given.iter());
        let given = given.map(|(range, given)| (range, (given.epoch, &given.target)));
        RangeMap::of_greatest(given.collect()).restrict(ranges)
    }

    /// An epoch above every one that any node has told of. Where there is none, nodes refuse it.
    pub(crate) fn next_epoch(&self) -> Epoch {
        let highest = self.nodes.iter().map(|state| state.highest_epoch).max().unwrap_or(0);
        highest.max(self.document.epoch).saturating_add(1)
    }
}

/// What to do about a volume that is in an earlier state of itself: a member has recorded every
/// ring before it was committed. What this one owns may have gone to others since, so it is not
/// made to look up to date.
pub(crate) fn gone_back(document: &RingDocument, state: &NodeState) -> Option<String> {
    let has_gone_back = document.phase == ring::Phase::Bootstrapped
        && state.ring_epoch < document.epoch
        && state.server.is_member_of(document);
    has_gone_back.then(|| {
        format!(
            "the volume of {} has recorded ring epoch {} before and has forgotten it: bring \
             back its latest state, or start {} with an empty volume and accept the loss of {}",
            state.server.name, document.epoch, state.server.name, state.server.incarnation
        )
    })
}

fn open_handoffs(nodes: &[&NodeState]) -> BTreeMap<HandoffId, OpenHandoff> {
    let told = || {
        nodes.iter().flat_map(|state| state.handoffs.iter().map(move |one| (&state.server, one)))
    };
    let unfinished = told().filter(|(_, status)| !status.finished).map(|(server, status)| {
        let handoff = Handoff::told_by(server, status);
        (status.id, OpenHandoff { handoff, at_source: None, at_target: None })
    });
    let mut open: BTreeMap<HandoffId, OpenHandoff> = unfinished.collect();
    for (_, status) in told() {
        let Some(one) = open.get_mut(&status.id) else { continue };
        match status.role {
            Role::Source => one.at_source = Some(status.phase),
            Role::Target => one.at_target = Some(status.phase),
        }
    }
    open
}
