//! Shell. The exhaustive search, in which `stateright` visits every reachable state.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, PoisonError};
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use handoff::invariants::Violation;
use planted::Bug;
use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};

use crate::action::Action;
use crate::scenario::Scenario;
use crate::shell::CheckResult;
use crate::world::World;

/// More steps than any state needs to converge.
const MAX_STEPS: usize = 2_000;

/// Adapts a scenario to `stateright`'s [`Model`].
pub(crate) struct Exploration {
    scenario: Scenario,
    /// Fingerprints of states that are known to converge once faults stop.
    converges: Mutex<HashSet<u64>>,
}

/// The result of a search.
pub(crate) struct SearchResult {
    /// The number of states generated, including duplicates.
    pub(crate) n_states: usize,
    /// The number of distinct states.
    pub(crate) n_unique: usize,
    /// The maximum depth of the breadth-first search.
    pub(crate) depth: usize,
    pub(crate) took: Duration,
    /// Whether every state was visited without a violation, and no required state is missing.
    pub(crate) is_exhausted: bool,
    /// The violation found, and the actions that lead to it.
    pub(crate) counterexample: Option<(Violation, Vec<String>)>,
    /// A `sometimes` property that no visited state has. These guard against a vacuous pass.
    pub(crate) unreached: Option<&'static str>,
}

/// A model that can report which invariant a state violates.
pub(crate) trait CheckedModel: Model {
    /// Checks every invariant.
    fn check(&self, world: &Self::State) -> CheckResult;
}

/// Visits every reachable state, stopping early at a violation or after `limit`.
pub(crate) fn search<M>(model: M, limit: Option<Duration>) -> SearchResult
where
    M: CheckedModel + Send + Sync + 'static,
    M::State: Clone + PartialEq + Hash + Send + Sync + 'static,
    M::Action: Clone + PartialEq + Debug,
{
    let start = Instant::now();
    // With a single thread, `stateright` would not honour the timeout.
    let n_threads = available_parallelism().map_or(2, |number| number.get().max(2));
    // Several threads would race to find a planted bug, possibly through different invariants.
    let has_bug = Bug::ALL.iter().copied().any(planted::is);
    let n_threads = if has_bug && limit.is_none() { 1 } else { n_threads };
    let mut search = model.checker().threads(n_threads).finish_when(HasDiscoveries::AnyFailures);
    if let Some(limit) = limit {
        search = search.timeout(limit);
    }
    let done = search.spawn_bfs().join();
    let took = start.elapsed();
    let discoveries = done.discoveries();
    let unreached = done.model().properties().into_iter().find_map(|property| {
        let is_required = property.expectation == Expectation::Sometimes;
        (is_required && !discoveries.contains_key(property.name)).then_some(property.name)
    });
    let counterexample = discoveries.into_values().find_map(|path| {
        let violation = done.model().check(path.last_state()).err()?;
        Some((violation, path.into_actions().iter().map(|action| format!("{action:?}")).collect()))
    });
    SearchResult {
        n_states: done.state_count(),
        n_unique: done.unique_state_count(),
        depth: done.max_depth(),
        took,
        is_exhausted: counterexample.is_none()
            && unreached.is_none()
            && limit.is_none_or(|limit| took < limit),
        counterexample,
        unreached,
    }
}

impl CheckedModel for Exploration {
    fn check(&self, world: &World) -> CheckResult {
        match &world.violation {
            Some(violation) => Err(violation.clone()),
            None if self.scenario.must_settle => self.check_convergence(world),
            None => Ok(()),
        }
    }
}

impl Exploration {
    pub(crate) fn new(scenario: Scenario) -> Self {
        Self { scenario, converges: Mutex::default() }
    }

    /// Checks EventuallyDone: the state converges once faults stop.
    fn check_convergence(&self, world: &World) -> CheckResult {
        let mut passed = Vec::new();
        let mut next = Some(world.without_faults(&self.scenario));
        while let Some(now) = next {
            let fingerprint = hash_of(&now);
            if self.converges.lock().unwrap_or_else(PoisonError::into_inner).contains(&fingerprint)
            {
                break;
            }
            passed.push(fingerprint);
            if passed.len() > MAX_STEPS {
                let detail = format!("no convergence within {MAX_STEPS} steps");
                return Err(Violation { invariant: "EventuallyDone", detail });
            }
            next = now.settled_further(&self.scenario)?;
        }
        self.converges.lock().unwrap_or_else(PoisonError::into_inner).extend(passed);
        Ok(())
    }
}

fn hash_of(world: &World) -> u64 {
    let mut hasher = DefaultHasher::new();
    world.hash(&mut hasher);
    hasher.finish()
}

impl Model for Exploration {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(&self.scenario)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        *actions = world.actions(&self.scenario);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.after(&self.scenario, &action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("every invariant holds", |model: &Self, world| {
            model.check(world).is_ok()
        })]
    }
}
