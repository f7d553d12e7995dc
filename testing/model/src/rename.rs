//! Pure. A model of RENAME across shards that runs the real rules of `renaming`. Clients rename,
//! write and delete a few keys while requests fail or arrive late and routers crash.
//!
//! The model treats a key and its intents as one linearizable object, which the ownership protocol
//! guarantees. A shard's crash, failover or handoff therefore appears as a request that is refused
//! or has an unknown outcome.

use bytes::Bytes;
use handoff::invariants::Violation;
use renaming::{
    Attempt, Content, CurrentRecord, Effect, Intents, Part, Rename, RenameOutcome, Request,
    StepError, StepReply,
};
use stateright::{Model, Property};

use crate::exhaustive::CheckedModel;

const KEYS: usize = 3;
/// The initial value of key 1 stands for a collection that is copied in two parts.
const LARGE: u8 = 1;
/// More recovery rounds than any state needs.
const MAX_RECOVERIES: usize = 10;

/// A scenario: two renames, as pairs of key indexes, and a fault budget.
#[derive(Clone, Debug)]
pub(crate) struct Renames {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    renames: [(u8, u8); 2],
    limits: Limits,
}

/// The remaining budget for each kind of event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Limits {
    /// Failed requests and router crashes.
    faults: u8,
    /// Recoveries that routers start, whether or not the rename is abandoned.
    recoveries: u8,
    /// Writes and deletions by other clients.
    writes: u8,
}

/// Returns all rename scenarios. Keys 0 and 1 exist initially.
pub(crate) fn scenarios() -> Vec<Renames> {
    let limits = Limits { faults: 2, recoveries: 1, writes: 1 };
    let scenario = |(name, description, renames)| Renames { name, description, renames, limits };
    let scenarios = [
        ("rename-twice", "two clients send the same RENAME", [(0, 1), (0, 1)]),
        ("rename-apart", "two clients give one key different names", [(0, 1), (0, 2)]),
        ("rename-crossed", "each RENAME needs the other's source", [(0, 1), (1, 0)]),
        ("rename-chain", "the target of one RENAME is the source of another", [(0, 1), (1, 2)]),
    ];
    scenarios.map(scenario).into()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Key {
    value: Option<u8>,
    intents: Intents,
}

/// One state of the rename model.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct World {
    keys: [Key; KEYS],
    /// What a single Redis server would hold if it applied each RENAME at its commit point.
    expected: [Option<u8>; KEYS],
    /// For each attempt, whether it has committed and the outcome reported to its client.
    attempts: [(bool, Option<RenameOutcome>); 2],
    /// The attempt that each router drives: first the clients', in id order, then recoveries.
    /// `None` once the attempt has finished or its router has crashed.
    routers: Vec<Option<Attempt>>,
    /// Requests that their router has given up on, and that may still arrive.
    late: Vec<Request>,
    budget: Limits,
    violation: Option<&'static str>,
}

/// One transition of the model. Integers are indexes into the lists of [`World`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Respond(usize),
    Refuse(usize),
    LoseConnection(usize),
    KillRouter(usize),
    ArriveLate(usize),
    Recover(usize),
    Write(usize, Option<u8>),
}

fn key_index(name: &[u8]) -> usize {
    usize::from(name[0])
}

impl World {
    /// Applies a request on the shard of its key. Returns `None` if the request must wait.
    fn apply(&mut self, request: &Request) -> Option<StepReply> {
        let key = &mut self.keys[key_index(request.keys()[0])];
        let record = key.value.map(|value| match value {
            LARGE => Content::Large,
            _ => Content::Whole(vec![value].into()),
        });
        match key.intents.apply(request, CurrentRecord { record, version: 0 }, 0) {
            Effect::Wait => return None,
            Effect::Reply(reply) => return Some(reply),
            Effect::Delete => key.value = None,
            Effect::Read(offset) => {
                let record = Vec::from_iter(key.value).into();
                return Some(StepReply::Part { record, next: (offset == 0).then_some(1) });
            }
            Effect::Stage(_) => {}
            Effect::Write(record) | Effect::Install(Part { record, .. }) => {
                key.value = record.first().copied();
                let Rename { id, source, target, .. } = &request.rename;
                self.attempts[*id as usize].0 = true;
                self.expected[key_index(target)] = self.expected[key_index(source)].take();
            }
        }
        Some(StepReply::Yes)
    }

    fn advance(&mut self, router: usize, result: Result<StepReply, StepError>) {
        let attempt = self.routers[router].take().map(|attempt| attempt.advance(result));
        if let Some((_, reported)) = self.attempts.get_mut(router) {
            *reported = attempt.as_ref().and_then(Attempt::outcome).cloned();
        }
        self.routers[router] = attempt.filter(|attempt| attempt.request().is_some());
    }

    fn respond(&mut self, router: usize) -> Option<()> {
        let request = self.routers[router].as_ref()?.request()?;
        let reply = self.apply(&request)?;
        if reply == StepReply::Missing && self.expected[key_index(&request.rename.source)].is_some()
        {
            self.violation = Some("a key that exists is reported as missing");
        }
        self.advance(router, Ok(reply));
        Some(())
    }

    fn is_locked(&self, key: usize) -> bool {
        self.keys[key].intents.locked_databases().next().is_some()
    }

    fn unfinished(&self) -> impl Iterator<Item = &Rename> {
        self.keys.iter().flat_map(|key| key.intents.abandoned(u64::MAX))
    }

    /// Checks that every readable key has the expected value and every reported outcome is correct.
    fn check(&self) -> Result<(), &'static str> {
        self.violation.map_or(Ok(()), Err)?;
        if (0..KEYS).any(|key| !self.is_locked(key) && self.keys[key].value != self.expected[key]) {
            return Err("a readable key differs from a single Redis server's");
        }
        let is_true = |(has_committed, reported): &(bool, Option<RenameOutcome>)| match reported {
            None | Some(RenameOutcome::Failed(StepError::Unknown(_))) => true,
            Some(outcome) => *has_committed == (*outcome == RenameOutcome::Renamed),
        };
        if self.attempts.iter().all(is_true) { Ok(()) } else { Err("a client got a wrong reply") }
    }

    /// Checks that if all routers crash now, recovery leaves the expected values and no intents.
    fn check_recovery(mut self) -> Result<(), &'static str> {
        for _ in 0..MAX_RECOVERIES {
            let Some(rename) = self.unfinished().next().cloned() else { return self.check() };
            self.routers.push(Some(Attempt::recover(rename)));
            while self.respond(self.routers.len() - 1).is_some() {}
        }
        Err("recovery does not finish")
    }
}

impl Renames {
    fn rename(&self, id: usize) -> Rename {
        let (source, target) = self.renames[id];
        Rename { id: id as u64, database: 0, source: vec![source], target: vec![target] }
    }
}

impl CheckedModel for Renames {
    fn check(&self, world: &World) -> Result<(), Violation> {
        let result = world.check().and_then(|()| world.clone().check_recovery());
        result.map_err(|detail| Violation { invariant: "AtomicRename", detail: detail.to_owned() })
    }
}

impl Model for Renames {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let expected = [Some(0), Some(LARGE), None];
        // Skip `Step::Try`, whose reply is always No because the keys are on different shards.
        let started = |id| Some(Attempt::new(self.rename(id)).advance(Ok(StepReply::No)));
        vec![World {
            keys: expected.map(|value| Key { value, ..Key::default() }),
            expected,
            attempts: Default::default(),
            routers: (0..self.renames.len()).map(started).collect(),
            late: Vec::new(),
            budget: self.limits,
            violation: None,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for router in (0..world.routers.len()).filter(|router| world.routers[*router].is_some()) {
            actions.push(Action::Respond(router));
            if world.budget.faults > 0 {
                let faults = [Action::Refuse, Action::LoseConnection, Action::KillRouter];
                actions.extend(faults.map(|fault| fault(router)));
            }
        }
        actions.extend((0..world.late.len()).map(Action::ArriveLate));
        if world.budget.recoveries > 0 {
            actions.extend(world.unfinished().map(|rename| Action::Recover(rename.id as usize)));
        }
        for key in (0..2).filter(|key| world.budget.writes > 0 && !world.is_locked(*key)) {
            actions.extend([Action::Write(key, Some(9)), Action::Write(key, None)]);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut world = world.clone();
        match action {
            Action::Respond(router) => world.respond(router)?,
            Action::Refuse(router) => {
                world.budget.faults -= 1;
                world.advance(router, Err(StepError::Refused(Bytes::new())));
            }
            Action::LoseConnection(router) => {
                world.budget.faults -= 1;
                world.late.extend(world.routers[router].as_ref()?.request());
                world.advance(router, Err(StepError::Unknown(Bytes::new())));
            }
            Action::KillRouter(router) => {
                world.budget.faults -= 1;
                world.late.extend(world.routers[router].take()?.request());
            }
            Action::ArriveLate(request) => {
                let request = world.late.remove(request);
                world.apply(&request)?;
            }
            Action::Recover(id) => {
                world.budget.recoveries -= 1;
                world.routers.push(Some(Attempt::recover(self.rename(id))));
            }
            Action::Write(key, value) => {
                world.budget.writes -= 1;
                (world.keys[key].value, world.expected[key]) = (value, value);
            }
        }
        world.late.sort_unstable();
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("AtomicRename", |model: &Self, world| model.check(world).is_ok())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exhaustive::search;

    #[test]
    fn renames_are_atomic_with_one_fault() {
        for scenario in scenarios() {
            let limits = Limits { faults: 1, recoveries: 1, writes: 0 };
            let found = search(Renames { limits, ..scenario }, None);
            assert!(found.is_exhausted, "{:?}", found.counterexample);
            assert!(found.n_unique > 1_000, "{}", found.n_unique);
        }
    }
}
