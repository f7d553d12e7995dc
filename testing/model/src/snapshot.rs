//! Pure. A model of the snapshot barrier that runs the real rules of `barrier`. A client counts up
//! on two keys in turn, which start on different shards, while a router takes one snapshot.
//!
//! Handoffs and failovers are reduced to what the barrier sees of them. A response reaches the
//! router at once, which hides no behaviour because the router's next request can be delayed.

mod world;

use handoff::invariants::Violation;
use stateright::{Model, Property};

use crate::exhaustive::CheckedModel;
use world::{Action, Budget, World};

/// A scenario: the events that may happen around one barrier. Holds may lapse in every scenario.
#[derive(Clone, Debug)]
pub(crate) struct Snapshots {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    budget: Budget,
}

/// Returns all snapshot scenarios. The last one is by far the largest.
pub(crate) fn scenarios() -> Vec<Snapshots> {
    let none = Budget::default();
    let scenarios = [
        (
            "barrier-faults",
            "requests are lost, the router dies, and another router competes",
            Budget { faults: 1, rival_holds: 1, ..none },
        ),
        (
            "barrier-handoff",
            "a range moves to the other shard and back",
            Budget { handoffs: 2, ..none },
        ),
        (
            "barrier-failover",
            "a deposed leader still answers the router",
            Budget { failovers: 1, ..none },
        ),
        (
            "barrier-regrant",
            "a running shard is declared lost, and its range is granted again",
            Budget { regrants: 1, ..none },
        ),
        (
            "barrier-combined",
            "a handoff, a failover and a fault together",
            Budget { handoffs: 1, failovers: 1, faults: 1, ..none },
        ),
    ];
    scenarios.map(|(name, description, budget)| Snapshots { name, description, budget }).into()
}

impl CheckedModel for Snapshots {
    fn check(&self, world: &World) -> Result<(), Violation> {
        world.check()
    }
}

impl Model for Snapshots {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self.budget)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.add_actions(actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        world.apply(action)?;
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("OneInstant and BoundedHold", |_, world: &World| {
                world.check().is_ok()
            }),
            Property::sometimes(
                "a snapshot is accepted after all writes, handoffs and failovers",
                |_, world: &World| world.is_accepted_after_all_changes(),
            ),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exhaustive::search;

    #[test]
    fn accepted_snapshots_are_one_instant_and_holds_are_bounded() {
        for scenario in scenarios().into_iter().filter(|one| one.name != "barrier-combined") {
            let name = scenario.name;
            let found = search(scenario, None);
            assert!(found.is_exhausted, "{name}: {:?} {:?}", found.counterexample, found.unreached);
        }
    }
}
