//! Pure. The states and transitions of the snapshot model.

use std::time::Duration;

use barrier::{Cut, Gate, MIN_HOLD_INTERVAL, PendingCommit, Released, Step};
use handoff::invariants::Violation;
use ring::{Point, RangeSet, RingRange};

/// The number of shards and of keys. Each key has a range of its own. Only key 0 changes owner.
const SHARDS: usize = 2;
/// With three writes, a write on either shard follows one on the other.
const WRITES: u8 = 3;
/// Long enough that a shard accepts another hold as soon as one has lapsed.
const MAX_PAUSE: Duration = MIN_HOLD_INTERVAL;
const BARRIER_ID: u128 = 1;
const RIVAL_ID: u128 = 2;

/// The value of each key: the number of its last write, or 0.
type Values = [u8; SHARDS];
/// For each key that a shard serves, the epoch of its ownership.
type Claims = [Option<u8>; SHARDS];

/// The remaining budget for each kind of event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget {
    pub(super) handoffs: u8,
    pub(super) failovers: u8,
    /// Grants of a range whose owner was declared lost but is still running.
    pub(super) regrants: u8,
    /// Timeouts and router crashes.
    pub(super) faults: u8,
    /// Holds for another router, which never releases them.
    pub(super) rival_holds: u8,
}

/// One transition. Integers are indexes into [`World::replicas`], where a shard's number is the
/// index of its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The owner of the next key executes the client's write.
    Write,
    /// The pending write is committed and acknowledged.
    Commit(usize),
    StartBarrier,
    /// The replica receives the router's request to its shard.
    Receive(usize),
    CheckLease(usize),
    Confirm(usize),
    /// The replica's clock passes the deadline of its hold, far enough to allow another hold.
    Lapse(usize),
    /// The router gives up on a shard. Its request may still arrive.
    TimeOut(usize),
    KillRouter,
    RivalHold(usize),
    Freeze,
    CommitHandoff,
    RefuseHandoff,
    /// A new leader takes over without the pending write. The old one does not notice.
    Failover(usize),
    Regrant,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    shard: usize,
    gate: Gate<Claims>,
    now: Duration,
    /// When the latest hold began.
    held_at: Duration,
    claims: Claims,
    committed: Values,
    /// A write's number is also the number of its batch.
    last_batch: u8,
    committed_batch: u8,
    stage: Stage,
    snapshot: Snapshot,
}

/// A replica's progress in the router's barrier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Idle,
    Holding,
    AwaitingLease(Released<Claims>),
    /// It was the leader after the release, and confirms these claims once it has its snapshot.
    AwaitingSnapshot(Claims),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Snapshot {
    #[default]
    None,
    Pending(PendingCommit),
    Taken(Values),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    Hold,
    Release,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Router {
    Idle,
    Running(Barrier),
    Accepted(Barrier),
    /// The barrier has failed, or the router has died.
    Gone,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Barrier {
    cut: Cut,
    /// The shards that are holding and have not been sent a release.
    unreleased: [bool; SHARDS],
    /// What each shard has confirmed: the values of the keys that it claims.
    parts: [[Option<u8>; SHARDS]; SHARDS],
    /// Every state that the cluster has had since the barrier began.
    instants: Vec<Values>,
}

/// One state of the snapshot model.
#[derive(Clone, Debug, PartialEq, Hash)]
pub(crate) struct World {
    /// The leader of each shard, followed by the deposed leaders.
    replicas: Vec<Replica>,
    router: Router,
    /// The router's undelivered request to each shard.
    requests: [Option<Request>; SHARDS],
    /// The owner of each key.
    owners: [usize; SHARDS],
    /// The epoch of key 0's ownership.
    epoch: u8,
    n_acknowledged: u8,
    budget: Budget,
}

/// Returns the key that the write with this number sets.
fn key_of(write: u8) -> usize {
    usize::from(write - 1) % SHARDS
}

fn ranges_of(claims: Claims) -> RangeSet {
    let first: RangeSet = RingRange::new(Point::MIN, Point(1)).into_iter().collect();
    let ranges = [first.clone(), first.complement()];
    let claimed = ranges.iter().zip(claims).filter(|(_, epoch)| epoch.is_some());
    claimed.fold(RangeSet::default(), |all, (range, _)| all.union(range))
}

impl Replica {
    fn has_pending_write(&self) -> bool {
        self.last_batch > self.committed_batch
    }

    fn is_holding_at(&self, time: Duration) -> bool {
        self.gate.clone().held_until(|| time).is_some()
    }

    fn hold(&mut self, id: u128) -> Option<PendingCommit> {
        let held = self.gate.hold(id, self.claims, self.last_batch.into(), self.now, MAX_PAUSE);
        let pending = held.ok()?;
        self.held_at = self.now;
        Some(pending)
    }

    /// The store does this as a part of the hold, and of each commit.
    fn take_due_snapshot(&mut self) {
        if let Snapshot::Pending(pending) = self.snapshot
            && pending.last_batch() <= self.committed_batch.into()
        {
            self.snapshot = Snapshot::Taken(self.committed);
        }
    }
}

impl Barrier {
    /// Checks OneInstant for an accepted barrier.
    fn check(&self) -> Result<(), String> {
        let mut snapshot = Values::default();
        for (key, value) in snapshot.iter_mut().enumerate() {
            let found: Vec<u8> = self.parts.iter().filter_map(|part| part[key]).collect();
            let [only] = found[..] else {
                return Err(format!("key {key} is in the snapshots of {} shards", found.len()));
            };
            *value = only;
        }
        if self.instants.contains(&snapshot) {
            return Ok(());
        }
        Err(format!("the snapshot has {snapshot:?}, but the cluster had {:?}", self.instants))
    }
}

impl World {
    pub(super) fn new(budget: Budget) -> Self {
        let leader = |shard| {
            let claims = std::array::from_fn(|key| (key == shard).then_some(1));
            Replica { shard, claims, ..Replica::default() }
        };
        Self {
            replicas: (0..SHARDS).map(leader).collect(),
            router: Router::Idle,
            requests: [None; SHARDS],
            owners: [0, 1],
            epoch: 1,
            n_acknowledged: 0,
            budget,
        }
    }

    /// Checks OneInstant and BoundedHold.
    pub(super) fn check(&self) -> Result<(), Violation> {
        if let Router::Accepted(barrier) = &self.router {
            barrier.check().map_err(|detail| Violation { invariant: "OneInstant", detail })?;
        }
        let is_overdue = |replica: &&Replica| replica.is_holding_at(replica.held_at + MAX_PAUSE);
        self.replicas.iter().find(is_overdue).map_or(Ok(()), |replica| {
            let detail = format!("without a release, shard {} holds for too long", replica.shard);
            Err(Violation { invariant: "BoundedHold", detail })
        })
    }

    pub(super) fn is_accepted_after_all_changes(&self) -> bool {
        let Budget { handoffs, failovers, regrants, .. } = self.budget;
        matches!(self.router, Router::Accepted(_))
            && self.n_acknowledged == WRITES
            && handoffs + failovers + regrants == 0
    }

    /// Adds the actions that may be possible. [`World::apply`] rejects those that must wait.
    pub(super) fn add_actions(&self, actions: &mut Vec<Action>) {
        let mut add = |is_enabled: bool, action| actions.extend(is_enabled.then_some(action));
        let Budget { handoffs, failovers, regrants, faults, rival_holds } = self.budget;
        for (index, replica) in self.replicas.iter().enumerate() {
            add(self.requests[replica.shard].is_some(), Action::Receive(index));
            add(replica.is_holding_at(replica.now), Action::Lapse(index));
        }
        // Once the outcome is known, only late requests can still affect an invariant.
        let is_running = match self.router {
            Router::Idle => false,
            Router::Running(_) => true,
            Router::Accepted(_) | Router::Gone => return,
        };
        add(!is_running, Action::StartBarrier);
        add(is_running && faults > 0, Action::KillRouter);
        for (index, replica) in self.replicas.iter().enumerate() {
            add(matches!(replica.stage, Stage::AwaitingSnapshot(_)), Action::Confirm(index));
            add(matches!(replica.stage, Stage::AwaitingLease(..)), Action::CheckLease(index));
        }
        let leaders = &self.replicas[..SHARDS];
        for (shard, leader) in leaders.iter().enumerate() {
            add(leader.has_pending_write(), Action::Commit(shard));
            add(is_running && faults > 0, Action::TimeOut(shard));
            add(is_running && rival_holds > 0, Action::RivalHold(shard));
            add(failovers > 0, Action::Failover(shard));
        }
        let is_client_waiting = leaders.iter().any(Replica::has_pending_write);
        add(!is_client_waiting && self.n_acknowledged < WRITES, Action::Write);
        let source = &leaders[self.owners[0]];
        let is_frozen = source.claims[0].is_none();
        add(!is_frozen && handoffs > 0, Action::Freeze);
        add(is_frozen && !source.has_pending_write(), Action::CommitHandoff);
        add(is_frozen, Action::RefuseHandoff);
        add(regrants > 0 && !source.has_pending_write(), Action::Regrant);
    }

    /// Applies an action. Returns `None` if it must wait.
    pub(super) fn apply(&mut self, action: Action) -> Option<()> {
        match action {
            Action::Write => self.write()?,
            Action::Commit(shard) => {
                let leader = &mut self.replicas[shard];
                let write = leader.last_batch;
                (leader.committed[key_of(write)], leader.committed_batch) = (write, write);
                leader.take_due_snapshot();
                self.n_acknowledged = write;
            }
            Action::StartBarrier => {
                self.requests = [Some(Request::Hold); SHARDS];
                self.router = Router::Running(Barrier {
                    cut: Cut::new(SHARDS),
                    unreleased: [false; SHARDS],
                    parts: Default::default(),
                    instants: Vec::new(),
                });
            }
            Action::Receive(index) => self.receive(index)?,
            Action::Confirm(index) => self.confirm(index)?,
            Action::CheckLease(index) => self.check_lease(index)?,
            Action::Lapse(index) => self.replicas[index].now += MAX_PAUSE + MIN_HOLD_INTERVAL,
            Action::TimeOut(shard) => {
                self.budget.faults -= 1;
                self.respond(|barrier| barrier.cut.on_failed(shard));
            }
            Action::KillRouter => {
                self.budget.faults -= 1;
                self.router = Router::Gone;
            }
            Action::RivalHold(shard) => {
                self.budget.rival_holds -= 1;
                let _ = self.replicas[shard].hold(RIVAL_ID)?;
            }
            Action::Freeze => {
                self.budget.handoffs -= 1;
                self.replicas[self.owners[0]].claims[0] = None;
            }
            Action::CommitHandoff => {
                let value = std::mem::take(&mut self.replicas[self.owners[0]].committed[0]);
                self.change_owner(value);
            }
            Action::RefuseHandoff => self.replicas[self.owners[0]].claims[0] = Some(self.epoch),
            Action::Failover(shard) => self.fail_over(shard),
            Action::Regrant => {
                self.budget.regrants -= 1;
                // A pending write is concurrent with the loss, so it may take effect before it.
                let mut executed = self.committed_values();
                for leader in self.replicas[..SHARDS].iter().filter(|it| it.has_pending_write()) {
                    executed[key_of(leader.last_batch)] = leader.last_batch;
                }
                self.record_instant(executed);
                self.change_owner(0);
            }
        }
        self.record_instant(self.committed_values());
        Some(())
    }

    fn committed_values(&self) -> Values {
        std::array::from_fn(|key| self.replicas[self.owners[key]].committed[key])
    }

    fn record_instant(&mut self, now: Values) {
        if let Router::Running(Barrier { instants, .. }) = &mut self.router
            && instants.last() != Some(&now)
        {
            instants.push(now);
        }
    }

    fn write(&mut self) -> Option<()> {
        let write = self.n_acknowledged + 1;
        let owner = &mut self.replicas[self.owners[key_of(write)]];
        let is_held = owner.gate.held_until(|| owner.now).is_some();
        (!is_held && owner.claims[key_of(write)].is_some()).then(|| owner.last_batch = write)
    }

    /// Makes the other shard the owner of key 0, which has this value there.
    fn change_owner(&mut self, value: u8) {
        self.owners[0] = 1 - self.owners[0];
        self.epoch += 1;
        let target = &mut self.replicas[self.owners[0]];
        (target.claims[0], target.committed[0]) = (Some(self.epoch), value);
    }

    fn fail_over(&mut self, shard: usize) {
        self.budget.failovers -= 1;
        let Replica { claims, committed, .. } = self.replicas[shard];
        let leader = Replica { shard, claims, committed, ..Replica::default() };
        let deposed = std::mem::replace(&mut self.replicas[shard], leader);
        self.replicas.push(deposed);
    }

    fn receive(&mut self, index: usize) -> Option<()> {
        let replica = &mut self.replicas[index];
        let shard = replica.shard;
        match self.requests[shard].take()? {
            Request::Hold if let Some(pending) = replica.hold(BARRIER_ID) => {
                (replica.stage, replica.snapshot) = (Stage::Holding, Snapshot::Pending(pending));
                replica.take_due_snapshot();
                self.respond(|barrier| {
                    barrier.cut.on_held(shard);
                    barrier.unreleased[shard] = true;
                });
            }
            Request::Release
                if let Ok(released) =
                    replica.gate.release(BARRIER_ID, &replica.claims, replica.now) =>
            {
                replica.stage = Stage::AwaitingLease(released);
            }
            _ => self.respond(|barrier| barrier.cut.on_failed(shard)),
        }
        Some(())
    }

    fn check_lease(&mut self, index: usize) -> Option<()> {
        let Replica { shard, ref mut stage, .. } = self.replicas[index];
        let Stage::AwaitingLease(released) = std::mem::take(stage) else { return None };
        match released.confirm(index == shard) {
            Ok((claims, _)) => *stage = Stage::AwaitingSnapshot(claims),
            Err(_) => self.respond(|barrier| barrier.cut.on_failed(shard)),
        }
        Some(())
    }

    fn confirm(&mut self, index: usize) -> Option<()> {
        let Replica { shard, ref mut stage, snapshot, .. } = self.replicas[index];
        let (Stage::AwaitingSnapshot(claims), Snapshot::Taken(values)) =
            (std::mem::take(stage), snapshot)
        else {
            return None;
        };
        self.respond(|barrier| {
            barrier.cut.on_confirmed(shard, ranges_of(claims));
            barrier.parts[shard] = std::array::from_fn(|key| claims[key].map(|_| values[key]));
        });
        Some(())
    }

    /// Lets the router, if it is still running, record a response and act on it.
    fn respond(&mut self, record: impl FnOnce(&mut Barrier)) {
        let Router::Running(barrier) = &mut self.router else { return };
        record(barrier);
        let step = barrier.cut.step();
        for (request, unreleased) in self.requests.iter_mut().zip(&mut barrier.unreleased) {
            if step != Step::Wait && std::mem::take(unreleased) {
                *request = Some(Request::Release);
            }
        }
        if barrier.cut.accept().is_ok() {
            self.router = Router::Accepted(barrier.clone());
        } else if step == Step::Abort {
            self.router = Router::Gone;
        }
    }
}
