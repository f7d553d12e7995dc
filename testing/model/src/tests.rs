//! Random walks through the scenarios, and an exhaustive search of the smallest one.

use proptest::prelude::*;
use ring::Point;

use crate::exhaustive::{CheckedModel as _, Exploration, search};
use crate::scenario::{Limits, Scenario, ranges};
use crate::scenarios::small;
use crate::world::World;

/// Number of walks through each scenario, unless `RINGKV_MODEL_WALKS` sets it.
const WALKS: u32 = 48;

/// Takes one random step per choice, and then checks that the state converges.
fn walk(scenario: Scenario, choices: &[usize]) {
    let mut world = World::new(&scenario);
    for choice in choices {
        let actions = world.actions(&scenario);
        let Some(action) = actions.get(choice % actions.len().max(1)) else { break };
        let Some(next) = world.after(&scenario, action) else { continue };
        assert!(next.violation.is_none(), "{:?} after {action:?}", next.violation);
        world = next;
    }
    Exploration::new(scenario).check(&world).unwrap();
}

/// A scenario too large to search: many arbitrary handoffs under repeated faults.
fn storm() -> Scenario {
    let range = |start| ranges(start, start + 1);
    Scenario {
        owned: (0..3).map(|shard| (ranges(4 * shard, 4 * shard + 3), shard as usize)).collect(),
        keys: (0..12).map(Point).collect(),
        movable: (0..12).step_by(2).map(range).chain([ranges(0, 3), ranges(4, 11)]).collect(),
        n_clients: 3,
        n_operations: 50,
        chunk: 1,
        stale: 1,
        reads_ahead: true,
        freeze_lags: true,
        limits: Limits {
            handoffs: 12,
            power_losses: 3,
            breaks: 20,
            cancels: 3,
            pauses: 3,
            ..Limits::default()
        },
        ..Scenario::empty("storm", "everything at once")
    }
}

fn config() -> ProptestConfig {
    let walks = std::env::var("RINGKV_MODEL_WALKS").map_or(WALKS, |text| text.parse().unwrap());
    ProptestConfig::with_cases(walks)
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn random_walks_violate_no_invariant(choices in prop::collection::vec(0..1_000_usize, 150)) {
        for scenario in small() {
            walk(scenario, &choices);
        }
    }

    #[test]
    fn fault_storms_violate_no_invariant(choices in prop::collection::vec(0..1_000_usize, 600)) {
        walk(storm(), &choices);
    }
}

#[test]
fn the_smallest_scenario_passes_an_exhaustive_search() {
    let scenario = small().into_iter().find(|one| one.name == "loss").unwrap();
    let found = search(Exploration::new(scenario), None);
    assert!(found.is_exhausted, "{:?}", found.counterexample);
    assert!(found.n_unique > 1_000, "{}", found.n_unique);
}

#[test]
fn sampled_transactions_violate_no_invariant() {
    for scenario in crate::transaction::SCENARIOS {
        assert_eq!(scenario.sample((scenario.n_runs / 10).min(100)), Ok(()), "{}", scenario.name);
    }
}
