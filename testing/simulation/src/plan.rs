//! Pure. Derives the plan of a run from its seed: the configuration and the schedule of faults.

mod transactions;

use judge::random::Random;

/// Maximum number of shards at any time.
pub(crate) const MAX_SHARDS: usize = 6;
/// Number of machines of a replicated cluster. One of them may be spare.
pub(crate) const MACHINES: usize = 4;
/// Number of replicas of each replicated shard.
pub(crate) const REPLICAS: usize = 3;
const MAX_ROUTERS: usize = 3;
const MAX_WORKERS: usize = 4;
/// The numbers of workers that a router may have. Each one adds a connection to every shard.
const WORKERS: [usize; 6] = [1, 1, 2, 2, 3, MAX_WORKERS];
/// Number of coordinators. One of them is the leader at a time.
pub(crate) const COORDINATORS: usize = 2;
/// Number of queues that all clients of the queue workload share.
pub(crate) const QUEUES: usize = 4;
/// Maximum offset of a shard's wall clock, in either direction.
const MAX_CLOCK_OFFSET_MS: u32 = 8_000;
/// The same in the cache workload, which can check expiry times only to within this margin.
const MAX_CACHE_CLOCK_OFFSET_MS: u32 = 100;
/// An expiry time that no run reaches, in Unix milliseconds.
pub(crate) const DISTANT_EXPIRY_MS: u64 = 1 << 42;
/// Possible tick lengths. The cost of a run depends more on its ticks than on its events.
const TICKS_MS: [u64; 3] = [1, 2, 4];
/// The earliest and the latest time at which the fault phase may end.
const FAULTS_MS: (u32, u32) = (8_000, 20_000);
/// Minimum number of scaling events per run.
const MIN_SCALES: u32 = 3;
/// In a calm run, clients contend for this long, and then a router is out for this long.
pub(crate) const CONTENTION_MS: u64 = 3_000;
pub(crate) const DEAD_ROUTER_MS: u64 = 5_500;
const VOLATILE_POLICIES: [&str; 4] =
    ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"];
const ALLKEYS_POLICIES: [&str; 3] = ["allkeys-lru", "allkeys-lfu", "allkeys-random"];

/// What the clients do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Workload {
    /// Read and write strings.
    #[default]
    Strings,
    /// Push to and pop from lists, and publish and receive messages.
    Queues,
    /// Change values of every type, in ordinary and in colocated databases, and flush those.
    Types,
    /// Run transactions, scripts and commands across shards, among plain commands on their keys.
    Transactions,
    /// Like `transactions`, but mostly with pipelines that run as units or as reads with marks.
    Pipelines,
    /// Overfill databases that evict, let hash fields expire, and replace functions.
    Cache,
    /// Create stored users, use them through every router, and revoke them.
    Users,
}

impl Workload {
    /// Whether its requests often need transactions or units.
    pub(crate) const fn spans_shards(self) -> bool {
        matches!(self, Self::Transactions | Self::Pipelines)
    }
}

/// A fault that destroys acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Power failures under `everysec`.
    Unsynced,
    Volume,
}

/// How leaders confirm reads in a run whose only fault is that their clocks stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum StoppedClock {
    /// By leases, which assume a running clock. The run may find a stale read.
    Leases,
    /// By leases, but every router hears of the new term.
    Terms,
    /// By a quorum, as with `--leases false`.
    Quorum,
}

/// The configuration and event schedule of one run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) is_replicated: bool,
    /// Whether the only fault is the outage of one router, so that waiting times can be checked.
    pub(crate) is_calm: bool,
    /// The shard whose outage is the only fault, so that the others must keep serving.
    pub(crate) absent_shard: Option<usize>,
    pub(crate) stopped_clock: Option<StoppedClock>,
    /// What the pipeline workload may lose.
    pub(crate) loss: Option<Loss>,
    /// Whether all clients of the transaction workload keep using one log, which gets a nominee.
    pub(crate) has_hot_log: bool,
    /// Whether the transaction workload's outages freeze routers, instead of killing them.
    pub(crate) freezes_routers: bool,
    /// Whether the queue workload also uses keyspace notifications and client tracking.
    pub(crate) has_observers: bool,
    /// Whether the routers keep the order of pipelines only for each key, instead of the default.
    pub(crate) orders_per_key: bool,
    /// Whether the transaction workload's clocks differ only as much as its guarantees tolerate.
    pub(crate) has_close_clocks: bool,
    /// Whether an archiver's restore points take the place of snapshots.
    pub(crate) has_archiver: bool,
    /// Whether the run waits for the last markers of units, which can take half a minute.
    pub(crate) awaits_markers: bool,
    /// Initial number of shards.
    pub(crate) shards: usize,
    pub(crate) routers: usize,
    /// Number of workers of each router.
    pub(crate) workers: [usize; MAX_ROUTERS],
    /// The eviction policies of the cache workload, and the size that each shard stays below.
    pub(crate) volatile_policy: &'static str,
    pub(crate) allkeys_policy: &'static str,
    pub(crate) eviction_bytes: u64,
    /// Maximum offset of a shard's wall clock, in either direction.
    pub(crate) max_clock_offset_ms: u32,
    /// Number of clients, each with one connection.
    pub(crate) clients: usize,
    /// Multiplies the time that clients wait between operations.
    pub(crate) think_factor: u64,
    /// Number of keys that all clients read and write.
    pub(crate) shared_keys: u32,
    /// Number of keys loaded at the start.
    pub(crate) bulk_keys: u32,
    /// Size of a chunk of a handoff stream.
    pub(crate) chunk_bytes: usize,
    /// Writers are blocked while a handoff's captured writes exceed this size.
    pub(crate) capture_bytes: usize,
    /// Number of tokens per shard.
    pub(crate) virtual_nodes: u16,
    /// Whether writes are acknowledged only after their fsync.
    pub(crate) syncs_always: bool,
    /// Maximum network latency.
    pub(crate) latency_max_ms: u64,
    /// Maximum simulated delay before and after each piece of blocking work.
    pub(crate) disk_max_us: u64,
    /// Tick length. Each host runs for one tick in turn, and messages are delivered between ticks.
    pub(crate) tick_ms: u64,
    /// When the fault phase ends.
    pub(crate) faults_end_ms: u64,
    /// The events with their times in milliseconds, in chronological order.
    pub(crate) events: Vec<(u64, Event)>,
}

/// A machine in the simulated network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Host {
    Shard(usize),
    Router(usize),
    Coordinator(usize),
    Directory,
    Client(usize),
    Backup,
}

impl Host {
    pub(crate) fn name(self) -> String {
        match self {
            Self::Shard(number) => format!("kv-{number}"),
            Self::Router(number) => format!("router-{number}"),
            Self::Coordinator(number) => format!("coordinator-{number}"),
            Self::Directory => "directory".to_owned(),
            Self::Client(number) => format!("client-{number}"),
            Self::Backup => "backup".to_owned(),
        }
    }
}

/// A scheduled fault, recovery or scaling event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// Sets the desired number of shards.
    Scale(usize),
    /// Kills the process. Everything that it wrote survives.
    Kill(Host),
    /// Cuts a shard's power. Only a prefix of its unsynced write batches survives.
    PowerLoss(usize),
    /// Kills a shard and replaces its volume with an empty one.
    LoseVolume(usize),
    /// Restarts a host that is down.
    Restart(Host),
    /// Stops or resumes a router. Its clocks advance, and its sockets stay open.
    Freeze(usize),
    Thaw(usize),
    /// Drops the messages between two hosts.
    Cut(Host, Host),
    /// Drops the messages from the first host to the second.
    CutOneWay(Host, Host),
    /// Drops all messages to and from the host.
    Isolate(Host),
    /// Holds back all messages to and from the host.
    Clog(Host),
    /// Releases the host's held messages.
    Unclog(Host),
    /// Repairs all links and releases all held messages.
    Heal,
    /// Makes the other coordinator the leader, although the current one may still be running.
    Failover,
    /// Sets the offset of a shard's wall clock, in milliseconds.
    StepClock(usize, i64),
    /// Sets the maximum delay of blocking work, in microseconds.
    SlowDisk(u64),
    /// Sets whether a shard's disk is full.
    FullDisk(usize, bool),
    /// Holds back the messages between two hosts.
    Delay(Host, Host),
}

impl Plan {
    pub(crate) fn of(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let faults_end_ms = rng.between(FAULTS_MS.0, FAULTS_MS.1).into();
        // These settings have their own sequence, so that adding one changes no seed's faults.
        let mut settings = Rng::new(seed.rotate_left(16));
        let routers = 1 + settings.below(MAX_ROUTERS);
        let mut plan = Self {
            is_replicated: false,
            is_calm: false,
            absent_shard: None,
            stopped_clock: None,
            loss: None,
            has_hot_log: matches!(seed % 10, 1 | 4 | 7),
            freezes_routers: seed % 4 < 2,
            orders_per_key: seed % 13 < 2,
            has_close_clocks: false,
            has_observers: !seed.is_multiple_of(5),
            // No workload or schedule has this period, so the archiver meets them all.
            has_archiver: matches!(seed % 11, 1 | 4 | 9),
            awaits_markers: seed % 17 < 4,
            shards: rng.between(1, 4) as usize,
            routers,
            workers: std::array::from_fn(|_| settings.one_of(&WORKERS)),
            volatile_policy: settings.one_of(&VOLATILE_POLICIES),
            allkeys_policy: settings.one_of(&ALLKEYS_POLICIES),
            eviction_bytes: settings.between(4_000, 12_000).into(),
            max_clock_offset_ms: MAX_CLOCK_OFFSET_MS,
            clients: rng.between(2, 4) as usize,
            think_factor: 1,
            shared_keys: rng.between(4, 40),
            bulk_keys: rng.between(0, 400),
            chunk_bytes: rng.between(100, 6_000) as usize,
            capture_bytes: rng.between(200, 20_000) as usize,
            virtual_nodes: u16::try_from(rng.between(1, 12)).unwrap_or(1),
            syncs_always: rng.chance(80),
            latency_max_ms: rng.between(1, 12).into(),
            disk_max_us: u64::from(rng.between(0, 20)).pow(3) * 3,
            tick_ms: 1,
            faults_end_ms,
            events: Vec::new(),
        };
        plan.add_scales(&mut rng);
        let n_faults = rng.between(0, 14);
        for _ in 0..n_faults {
            plan.add_fault(&mut rng);
        }
        if rng.chance(15) {
            let (at, shard) = (plan.some_fault_time(&mut rng), rng.below(plan.shards + 1));
            let back = at + u64::from(rng.between(50, 2_000));
            let restart = Event::Restart(Host::Shard(shard));
            plan.events.extend([(at, Event::LoseVolume(shard)), (back, restart)]);
        }
        plan.events.sort_by_key(|(at, _)| *at);
        plan.tick_ms = TICKS_MS[rng.below(TICKS_MS.len())];
        plan
    }

    /// The configuration of a replicated run, whose events have a schedule of their own.
    pub(crate) fn replicated(seed: u64) -> Self {
        let plan = Self::of(seed);
        Self {
            is_replicated: true,
            // A partition can leave one router with the old leader, and one with the new.
            routers: plan.routers.max(2),
            shards: REPLICAS + plan.shards % 2,
            // A replicated write costs several times as much CPU time.
            think_factor: 4,
            bulk_keys: plan.bulk_keys / 4,
            disk_max_us: plan.disk_max_us / 8,
            tick_ms: plan.tick_ms + 3,
            events: Vec::new(),
            ..plan
        }
    }

    /// Leaves out the events that a workload cannot be checked under, and adds those that it needs.
    pub(crate) fn adapted_to(mut self, workload: Workload, seed: u64) -> Self {
        if !matches!(workload, Workload::Strings | Workload::Queues) {
            self.events.retain(|(_, event)| !matches!(event, Event::LoseVolume(_)));
        }
        // The setting for notifications could be lost with the only volume.
        self.has_observers &= !self.events.iter().any(|(_, it)| matches!(it, Event::LoseVolume(_)));
        if workload == Workload::Cache {
            // A scan that takes no time could run forever within one tick.
            self.disk_max_us = self.disk_max_us.max(100);
            self.max_clock_offset_ms = MAX_CACHE_CLOCK_OFFSET_MS;
            for (_, event) in &mut self.events {
                if let Event::StepClock(_, offset_ms) = event {
                    *offset_ms %= i64::from(MAX_CACHE_CLOCK_OFFSET_MS);
                }
            }
        }
        if workload.spans_shards() {
            // Another router must finish the commits of one that has died.
            self.routers = self.routers.max(2);
            if self.has_hot_log {
                self.workers[0] = MAX_WORKERS;
            }
            self.is_calm = seed % 10 == 7;
            self.shards = self.shards.max(2);
            // A transaction holds its keys for many steps, so slow disks would let few of them run.
            self.disk_max_us = self.disk_max_us.min(2_000);
            if !self.is_replicated {
                self.add_transaction_faults(&mut Rng::new(!seed));
                self.has_close_clocks =
                    !self.events.iter().any(|(_, event)| matches!(event, Event::StepClock(..)));
            }
            if seed % 6 == 2 {
                self.let_clocks_drift(&mut Rng::new(seed));
            }
        }
        if workload == Workload::Pipelines {
            self.think_factor = 1;
            if !self.is_replicated {
                self.add_unit_faults(seed, &mut Rng::new(seed.rotate_left(32)));
            }
        }
        self
    }

    fn add_scales(&mut self, rng: &mut Rng) {
        let n_scales = rng.between(MIN_SCALES, 7);
        let mut before = self.shards;
        for _ in 0..n_scales {
            let mut shards = rng.between(1, 5) as usize;
            if shards == before {
                shards = shards % MAX_SHARDS + 1;
            }
            before = shards;
            let at = self.some_time(rng);
            self.events.push((at, Event::Scale(shards)));
            // Sometimes scale again before this change has finished.
            if rng.chance(30) {
                let soon = at + u64::from(rng.between(10, 800));
                self.events.push((soon, Event::Scale(rng.between(1, 5) as usize)));
            }
        }
    }

    fn add_fault(&mut self, rng: &mut Rng) {
        let at = self.some_fault_time(rng);
        let length = u64::from(rng.between(50, 4_000));
        let (host, other) = (self.some_host(rng), self.some_host(rng));
        let shard = rng.below(MAX_SHARDS);
        let events = match rng.between(0, 11) {
            0 | 1 => vec![(at, Event::Kill(host)), (at + length, Event::Restart(host))],
            2 => vec![
                (at, Event::PowerLoss(shard)),
                (at + length, Event::Restart(Host::Shard(shard))),
            ],
            3 => vec![(at, Event::Cut(host, other)), (at + length, Event::Heal)],
            4 => vec![(at, Event::CutOneWay(host, other)), (at + length, Event::Heal)],
            5 => vec![(at, Event::Isolate(host)), (at + length, Event::Heal)],
            6 => vec![(at, Event::Clog(host)), (at + length, Event::Unclog(host))],
            7 => self.swizzle(at, length, rng),
            8 => {
                vec![(at, Event::Failover)]
            }
            9 => {
                let by = i64::from(rng.between(0, 2 * MAX_CLOCK_OFFSET_MS))
                    - i64::from(MAX_CLOCK_OFFSET_MS);
                vec![(at, Event::StepClock(shard, by))]
            }
            10 => vec![
                (at, Event::SlowDisk(u64::from(rng.between(5_000, 300_000)))),
                (at + length, Event::SlowDisk(self.disk_max_us)),
            ],
            // All shards lose power at once, as if they shared a machine.
            _ => (0..MAX_SHARDS)
                .flat_map(|one| {
                    let back = at + length + one as u64 * 20;
                    [(at, Event::PowerLoss(one)), (back, Event::Restart(Host::Shard(one)))]
                })
                .collect(),
        };
        self.events.extend(events);
    }

    /// Clogs several hosts one by one, then unclogs them in random order.
    fn swizzle(&self, at: u64, length: u64, rng: &mut Rng) -> Vec<(u64, Event)> {
        let hosts: Vec<Host> = (0..rng.between(2, 5)).map(|_| self.some_host(rng)).collect();
        let step = length / (hosts.len() as u64 * 2);
        let mut released = hosts.clone();
        for index in (1..released.len()).rev() {
            released.swap(index, rng.below(index + 1));
        }
        let clogs = hosts.into_iter().map(Event::Clog);
        let all = clogs.chain(released.into_iter().map(Event::Unclog));
        all.enumerate().map(|(index, event)| (at + step * index as u64, event)).collect()
    }

    fn some_time(&self, rng: &mut Rng) -> u64 {
        // Leave time for the cluster to bootstrap.
        1_500 + u64::from(rng.between(0, u32::try_from(self.faults_end_ms).unwrap_or(0) - 1_500))
    }

    /// Picks a time for a fault, usually during a rebalance.
    fn some_fault_time(&self, rng: &mut Rng) -> u64 {
        let scales = self.events.iter().filter(|(_, event)| matches!(event, Event::Scale(_)));
        let scales: Vec<u64> = scales.map(|(at, _)| *at).collect();
        match scales.get(rng.below(scales.len())) {
            Some(at) if rng.chance(70) => at + u64::from(rng.between(0, 1_200)),
            _ => self.some_time(rng),
        }
    }

    fn some_host(&self, rng: &mut Rng) -> Host {
        match rng.between(0, 9) {
            0..=6 => Host::Shard(rng.below(MAX_SHARDS)),
            7 => Host::Router(rng.below(self.routers)),
            8 => Host::Coordinator(rng.below(COORDINATORS)),
            _ => Host::Directory,
        }
    }
}

/// The source of the plan's random choices.
pub(crate) struct Rng(Random);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Random::new(seed))
    }

    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        *self.0.one_of(choices)
    }

    /// A random number in `low..=high`.
    pub(crate) fn between(&mut self, low: u32, high: u32) -> u32 {
        low + self.0.below(high - low + 1)
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.0.below(u32::try_from(limit).unwrap_or(u32::MAX)) as usize
    }

    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        self.0.below(100) < percent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_deterministic_and_scale_often_enough() {
        for seed in 0..1_000 {
            let plan = Plan::of(seed);
            assert_eq!(plan.events, Plan::of(seed).events);
            let scales = plan.events.iter().filter(|(_, event)| matches!(event, Event::Scale(_)));
            assert!(scales.count() >= MIN_SCALES as usize, "seed {seed}");
            assert!(plan.events.iter().all(|(at, _)| *at >= 1_500), "seed {seed}");
        }
    }
}
