//! Pure. The shards, the routers and the network between them, and what can happen to each.

mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use commands::Growth;
use handoff::invariants::Violation;
use planted::Bug;
use shell::rng::SplitMix64;
use transactions::forwarding::RETENTION;
use transactions::{
    ABANDONED_AFTER, Abandoned, Commit, Failure, LockMode, Priority, Request, Ticket,
    TransactionId, Wake,
};

use super::history::{Cell, Cells, History, N_KEYS, Operation, live};
use super::router::{Letter, QUERY_INTERVAL, Router};
use super::shard::{Disk, N_SLOTS, Shard, millis, point, slot_number};
use super::task::{Owners, Reply, Task, Transaction};

const N_SHARDS: usize = 3;
const N_ROUTERS: usize = 3;
const MAX_CLIENTS: u64 = 5;
/// Longer than a reservation. Some keys expire after one or two ticks.
const TICK: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Transaction,
    /// A transaction that its router sends to another one.
    Forward,
    /// A router asks to have a forwarded transaction back.
    Withdraw,
    /// A plain read or write of one key.
    Command,
    Deliver,
    /// A shard's log becomes durable.
    Sync,
    /// A backup or a restore point.
    Snapshot,
    /// A router gives up on a request, which may still arrive.
    Lose,
    Delay,
    /// The delay of a message ends.
    Arrive,
    /// The messages between routers that are in flight will arrive a second time.
    Repeat,
    /// A router restarts, under a new ID.
    KillRouter,
    /// A router freezes, or resumes.
    FreezeRouter,
    Failover,
    Handoff,
    Tick,
    /// Enough time passes for some tickets to expire.
    Stall,
    /// Enough time passes for the origins to query their runs.
    Query,
    /// Enough time passes for the nominees to forget their origins.
    Forget,
    /// A shard deletes an expired key.
    Sweep,
    Flush,
    /// A disk fills up, or gets room again.
    FillDisk,
    /// Recovery starts, although the routers may be alive.
    Recover,
}

/// A task, and the position of a request in its round. `None` if nobody awaits the reply.
type Caller = Option<(u64, usize)>;

enum Message {
    Request {
        caller: Caller,
        shard: usize,
        id: TransactionId,
        request: Request,
    },
    Reply(Caller, Reply),
    /// The reply to a plain command.
    Acknowledgement(u64),
    Wake(u64, Wake),
    Letter(Letter),
}

pub(super) struct World {
    pub(super) history: History,
    rng: SplitMix64,
    now: Duration,
    last_id: u64,
    n_clients: usize,
    n_retries: usize,
    /// When the shards next report their abandoned transactions, once the faults have stopped.
    recover_at: Duration,
    routers: [Router; N_ROUTERS],
    owners: Owners,
    shards: [Shard; N_SHARDS],
    /// The replies that wait for each shard's log.
    unsent: [Vec<Message>; N_SHARDS],
    network: Vec<Message>,
    delayed: Vec<Message>,
    tasks: BTreeMap<u64, Task>,
    /// The key of each plain command that waits for a wake-up.
    refused: BTreeMap<u64, usize>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = SplitMix64::new(seed);
        Self {
            history: History::default(),
            n_clients: 1 + rng.below(MAX_CLIENTS) as usize,
            rng,
            now: Duration::ZERO,
            last_id: N_ROUTERS as u64,
            n_retries: 0,
            recover_at: Duration::ZERO,
            routers: std::array::from_fn(|index| Router::new(index as u64)),
            owners: std::array::from_fn(|slot| slot % N_SHARDS),
            shards: std::array::from_fn(|_| Shard::new(Disk::default(), Duration::ZERO)),
            unsent: Default::default(),
            network: Vec::new(),
            delayed: Vec::new(),
            tasks: BTreeMap::new(),
            refused: BTreeMap::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.below(bound as u64) as usize
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn apply(&mut self, event: Event) -> Result<(), Violation> {
        let shard = self.below(N_SHARDS);
        let router = self.below(N_ROUTERS);
        let key = self.below(N_KEYS);
        let id = self.next_id();
        match event {
            Event::Transaction | Event::Forward if self.requests().count() >= self.n_clients => {}
            Event::Transaction => self.start_transaction(),
            Event::Forward => self.forward(router),
            Event::Withdraw => self.routers[router].withdraw(self.now),
            Event::Command => self.command(id, key),
            Event::Deliver => self.deliver()?,
            Event::Sync => self.sync(shard),
            Event::Snapshot => self.check_snapshot()?,
            Event::Lose => self.lose(),
            Event::Delay => self.delayed.extend(take_any(&mut self.network, &mut self.rng)),
            Event::Arrive => self.network.extend(take_any(&mut self.delayed, &mut self.rng)),
            Event::Repeat => self.repeat_letters(),
            Event::KillRouter => {
                self.routers[router] = Router::new(id);
                self.tasks.retain(|_, task| task.router != router);
            }
            Event::FreezeRouter => self.routers[router].is_frozen ^= true,
            Event::Failover => self.fail_over(shard),
            Event::Handoff => self.hand_off(key % N_SLOTS, shard),
            Event::Tick => self.now += TICK,
            Event::Stall => self.now += transactions::TICKET_LIFETIME / 2,
            Event::Query => self.now += QUERY_INTERVAL,
            Event::Forget => self.now += RETENTION,
            Event::Sweep => self.sweep(id, key),
            Event::Flush => self.flush(id, shard),
            Event::FillDisk => self.shards[shard].is_full ^= true,
            Event::Recover => self.recover(shard, self.now + ABANDONED_AFTER),
        }
        self.poll();
        Ok(())
    }

    /// Lets the shards and the routers act on what has happened.
    fn poll(&mut self) {
        for Shard { participant, .. } in &mut self.shards {
            let is_due = participant.next_deadline().is_some_and(|deadline| deadline <= self.now);
            if is_due || participant.needs_poll() {
                let wakes = participant.poll(self.now).into_iter();
                self.network.extend(wakes.map(|(waiter, wake)| Message::Wake(waiter, wake)));
            }
        }
        for index in 0..N_ROUTERS {
            for transaction in self.routers[index].poll(&mut self.history, self.now) {
                let id = self.next_id();
                self.tasks.insert(id, Task::attempt(id, index, transaction));
            }
        }
        self.poll_tasks();
        for router in &mut self.routers {
            self.network.extend(router.outbox.drain(..).map(Message::Letter));
        }
    }

    fn poll_tasks(&mut self) {
        self.tasks.retain(|number, task| {
            let router = &mut self.routers[task.router];
            if router.is_frozen {
                return true;
            }
            let may_commit = |it: &Transaction| router.may_commit(it, self.now);
            let Some(round) = task.poll(self.owners, may_commit, &mut self.history, self.now)
            else {
                return true;
            };
            if let Some(transaction) = task.retry.take() {
                self.n_retries += 1;
                router.queue.push(transaction.escalated());
            }
            if let Some(run) = task.finished_run.take() {
                router.complete(run, Some(Bytes::new()), self.now);
            }
            for (shard, request) in round {
                let caller = Some((*number, task.replies.len()));
                let id = TransactionId(task.id);
                self.network.push(Message::Request { caller, shard, id, request });
                task.replies.push(None);
            }
            // A task that ends without a verdict stays, and so counts as a lack of progress.
            !task.replies.is_empty() || task.transaction.is_some()
        });
    }

    /// The requests that clients wait for.
    fn requests(&self) -> impl Iterator<Item = &Transaction> {
        let running = self.tasks.values().filter_map(|task| task.transaction.as_ref());
        running.chain(self.routers.iter().flat_map(Router::requests)).filter(|it| it.run.is_none())
    }

    fn start_transaction(&mut self) {
        let transaction = self.random_transaction();
        self.submit(transaction);
    }

    fn submit(&mut self, transaction: Transaction) {
        let router = self.below(N_ROUTERS);
        self.routers[router].queue.push(transaction);
    }

    fn forward(&mut self, origin: usize) {
        let nominee = (origin + 1 + self.below(N_ROUTERS - 1)) % N_ROUTERS;
        let nominee = self.routers[nominee].id;
        let transaction = self.random_transaction();
        self.routers[origin].forward(transaction, nominee, self.now);
    }

    fn random_transaction(&mut self) -> Transaction {
        let id = self.next_id();
        let n_keys = 2 + self.below(2);
        let mut unused = (0..N_KEYS).collect();
        let keys: Vec<usize> =
            (0..n_keys).filter_map(|_| take_any(&mut unused, &mut self.rng)).collect();
        let written = keys[self.below(n_keys + 1)..].to_vec();
        // A router's prediction of the writes can be wrong either way.
        let shared = keys
            .iter()
            .copied()
            .filter(|key| written.contains(key) == (self.below(3) == 0))
            .collect();
        Transaction {
            request: id,
            run: None,
            n_failures: 0,
            shared,
            // The routers' clocks differ.
            priority: Priority { started_micros: id + self.rng.below(50), nonce: id },
            mode: if written.is_empty() { LockMode::Soft } else { LockMode::Exclusive },
            keys,
            n_declared: 1 + self.below(n_keys),
            written,
            expiry_ms: self.random_expiry_ms(),
        }
    }

    fn random_expiry_ms(&mut self) -> Option<u64> {
        [None, None, Some(TICK), Some(2 * TICK)][self.below(4)].map(|ttl| millis(self.now + ttl))
    }

    fn command(&mut self, id: u64, key: usize) {
        let is_write = self.below(2) == 0;
        let cell = Cell { writer: id, expiry_ms: self.random_expiry_ms() };
        let owner = self.owners[key % N_SLOTS];
        let shard = &mut self.shards[owner];
        let bug = if is_write { Bug::WritesPassLocks } else { Bug::ReadsPassIntents };
        let is_locked = shard.participant.is_locked(point(key));
        if is_locked && !is_write && shard.participant.allows_reads(point(key)) {
            self.history.reached.insert("a read beside a shared lock");
        } else if is_locked && !planted::is(bug) {
            shard.participant.note_refused(point(key), id);
            self.refused.insert(id, key);
            self.history.reached.insert("a refused command");
            return;
        }
        shard.participant.note_served(point(key), id);
        let reads = Cells::from([(key, live(shard.disk.values[key], millis(self.now)))]);
        let mut writes = Cells::new();
        if is_write {
            writes.insert(key, Some(cell));
            shard.write(&writes, Some(id));
        }
        let batch = shard.written_in[key];
        self.record(id, reads, writes);
        self.send_after(owner, batch, Message::Acknowledgement(id));
    }

    fn sweep(&mut self, id: u64, key: usize) {
        let shard = &mut self.shards[self.owners[key % N_SLOTS]];
        let cell = shard.disk.values[key];
        let is_locked =
            shard.participant.is_locked(point(key)) && !planted::is(Bug::ExpiryIgnoresLocks);
        if cell != live(cell, millis(self.now)) && !is_locked {
            let removal = Cells::from([(key, None)]);
            shard.write(&removal, Some(id));
            self.record(id, Cells::new(), removal);
        }
    }

    fn flush(&mut self, id: u64, shard: usize) {
        let keys = (0..N_KEYS).filter(|key| self.owners[key % N_SLOTS] == shard);
        let removals = keys.map(|key| (key, None)).collect();
        self.shards[shard].flush(id, &removals);
        self.record(id, Cells::new(), removals);
        self.send_after(shard, self.shards[shard].last_batch, Message::Acknowledgement(id));
    }

    fn record(&mut self, id: u64, reads: Cells, writes: Cells) {
        let at_ms = millis(self.now);
        self.history.operations.push(Operation { id, request: id, at_ms, reads, writes });
    }

    fn send_after(&mut self, shard: usize, batch: u64, reply: Message) {
        if self.shards[shard].is_durable(batch) {
            self.network.push(reply);
        } else {
            self.unsent[shard].push(reply);
        }
    }

    fn deliver(&mut self) -> Result<(), Violation> {
        match take_any(&mut self.network, &mut self.rng) {
            Some(Message::Request { caller, shard, id, request }) => {
                let is_owner = request.points().all(|it| self.owners[slot_number(it)] == shard);
                if !is_owner || self.shards[shard].is_full && request.growth() != Growth::None {
                    self.network.push(Message::Reply(caller, Err(Failure::Refused(()))));
                    return Ok(());
                }
                let fresh = Ticket(self.next_id());
                let served = self.shards[shard].serve(id, request, fresh, self.now);
                let (response, batch) = served.map_err(|error| Violation {
                    invariant: "ValidSteps",
                    detail: error.to_string(),
                })?;
                self.send_after(shard, batch, Message::Reply(caller, Ok(response)));
            }
            Some(Message::Reply(Some((task, index)), reply)) => {
                self.tasks.entry(task).and_modify(|task| task.replies[index] = Some(reply));
            }
            Some(Message::Acknowledgement(id)) => self.history.acknowledged.extend([id]),
            Some(Message::Wake(task, Wake::Attempt(_))) => {
                self.tasks.entry(task).and_modify(|task| task.poll_at = Duration::ZERO);
            }
            Some(Message::Wake(id, Wake::Key(_))) => {
                if let Some(key) = self.refused.remove(&id) {
                    self.command(id, key);
                }
            }
            Some(Message::Letter(letter)) => {
                if let Some(router) = self.routers.iter_mut().find(|it| it.id == letter.to) {
                    router.inbox.push(letter);
                }
            }
            Some(Message::Reply(None, _)) | None => {}
        }
        Ok(())
    }

    fn repeat_letters(&mut self) {
        for message in &self.network {
            if let Message::Letter(letter) = message {
                self.delayed.push(Message::Letter(letter.clone()));
            }
        }
    }

    fn lose(&mut self) {
        if let Some(mut message) = take_any(&mut self.network, &mut self.rng) {
            self.time_out(&mut message);
            if self.below(2) == 0 {
                self.delayed.push(message);
            }
        }
    }

    /// Has the receiver of a reply or a wake-up stop waiting for it.
    fn time_out(&mut self, message: &mut Message) {
        match message {
            Message::Request { caller, .. } | Message::Reply(caller, _) => {
                let timeout = Message::Reply(caller.take(), Err(Failure::Unknown(())));
                let is_late = self.below(2) == 0;
                if is_late { &mut self.delayed } else { &mut self.network }.push(timeout);
            }
            Message::Wake(id, _) | Message::Acknowledgement(id) => {
                self.refused.remove(id);
            }
            Message::Letter(_) => {}
        }
    }

    fn sync(&mut self, shard: usize) {
        self.shards[shard].sync();
        self.network.append(&mut self.unsent[shard]);
    }

    fn fail_over(&mut self, shard: usize) {
        let n_kept = self.below(3);
        self.shards[shard].fail_over(n_kept, self.now);
        self.refused.retain(|_, key| self.owners[*key % N_SLOTS] != shard);
        for mut reply in mem::take(&mut self.unsent[shard]) {
            self.time_out(&mut reply);
        }
    }

    fn hand_off(&mut self, slot: usize, target: usize) {
        let source = mem::replace(&mut self.owners[slot], target);
        self.sync(source);
        self.sync(target);
        if let Ok([source, target]) = self.shards.get_disjoint_mut([source, target]) {
            source.hand_off(slot, target, self.now);
        }
    }

    fn recover(&mut self, shard: usize, now: Duration) {
        for Abandoned { id, home, slots } in self.shards[shard].participant.abandoned(now) {
            let number = self.next_id();
            let router = self.below(N_ROUTERS);
            self.tasks.insert(number, Task::recovery(id, router, Commit::recover(home, slots)));
        }
    }

    /// A snapshot has the stored values, and the intents for which any shard reports a decision.
    fn check_snapshot(&mut self) -> Result<(), Violation> {
        let decided: BTreeSet<u64> =
            self.shards.iter().flat_map(|shard| shard.participant.decisions()).collect();
        let mut values: [Option<Cell>; N_KEYS] =
            std::array::from_fn(|key| self.shards[self.owners[key % N_SLOTS]].disk.values[key]);
        for (id, writes) in self.shards.iter().flat_map(|shard| shard.disk.intents()) {
            if decided.contains(&id) {
                writes.into_iter().for_each(|(key, cell)| values[key] = cell);
                self.history.reached.insert("a snapshot that applies an intent");
            } else {
                self.history.reached.insert("a snapshot that omits an intent");
            }
        }
        let is_committed = |id| self.shards.iter().any(|shard| shard.disk.committed.contains(&id));
        self.history.check(values, is_committed, millis(self.now))
    }
}

fn take_any<T>(items: &mut Vec<T>, rng: &mut SplitMix64) -> Option<T> {
    (!items.is_empty()).then(|| items.swap_remove(rng.below(items.len() as u64) as usize))
}
