//! Shell. The machines, disks and network of a replicated cluster, and the effects of faults on
//! them.

use std::net::IpAddr;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, UNIX_EPOCH};

use engine::SimulatedVolume;
use kvnode::simulated::ReplicaProbe;
use kvnode::{LeaseDuration, volumes};
use shell::simulation;
use turmoil::Sim;

use super::fault::{Effect, servers};
use super::schedule::Schedule;
use crate::hosts::machine::Machine;
use crate::hosts::{self, backup, client, controller, directory, router};
use crate::plan::{Host, MACHINES, REPLICAS, Rng, StoppedClock};
use crate::shared::{Request, Shared};
use crate::violation::from_host;

/// The wall-clock time at which a run starts, so that clocks can be set back.
const START_TIME: Duration = Duration::from_secs(1_800_000_000);
/// The free space of a volume that is no longer full.
const FREE_BYTES: u64 = 1 << 40;

/// A storage machine.
pub(super) struct Node {
    pub(super) machine: Rc<Machine>,
    pub(super) address: IpAddr,
    /// The volume for each shard that the machine may get a replica of.
    volumes: Vec<SimulatedVolume>,
    /// The duration of an fsync without faults.
    sync_latency_ms: u64,
}

pub(super) struct Infrastructure {
    shared: Rc<Shared>,
    sim: Sim<'static>,
    pub(super) nodes: Vec<Node>,
    /// Effects that have yet to start, and those that have yet to end, with their times.
    pending: Vec<(Range<u64>, Effect)>,
    active: Vec<(Range<u64>, Effect)>,
    /// The source and destination of the open direction of each link that is blocked one way.
    half_open: Vec<(IpAddr, IpAddr)>,
    /// The only machine that may lose acknowledged writes. A group survives no more than that.
    lossy: Option<usize>,
}

impl Infrastructure {
    pub(super) fn new(
        shared: Rc<Shared>,
        seed: u64,
        schedule: &Schedule,
        rng: &mut Rng,
    ) -> anyhow::Result<Self> {
        let mut sim = shared.network(seed).epoch(UNIX_EPOCH + START_TIME).build();
        for host in servers(&shared.plan) {
            shared.addresses.borrow_mut().insert(host.name(), sim.lookup(host.name()));
        }
        // A tick costs more with each host, so the clients share one.
        add_host(&mut sim, &shared, Host::Client(0), run_clients);
        for number in 0..shared.plan.routers {
            let host = Host::Router(number);
            add_host(&mut sim, &shared, host, move |shared| router::run(shared, number));
        }
        let nodes = (0..MACHINES).map(|it| Node::new(&mut sim, &shared, it, schedule, rng));
        let nodes = nodes.collect::<anyhow::Result<_>>()?;
        let replace_after = schedule.replace_after;
        add_host(&mut sim, &shared, Host::Coordinator(0), move |shared| {
            controller::run(shared, replace_after)
        });
        add_host(&mut sim, &shared, Host::Directory, directory::run);
        Ok(Self {
            shared,
            sim,
            nodes,
            pending: Vec::new(),
            active: Vec::new(),
            half_open: Vec::new(),
            lossy: None,
        })
    }

    pub(super) fn now(&self) -> Duration {
        self.sim.elapsed()
    }

    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from(self.now().as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn schedule(&mut self, during_ms: Range<u64>, effects: Vec<Effect>) {
        self.pending.extend(effects.into_iter().map(|effect| (during_ms.clone(), effect)));
    }

    /// Ends all effects at the next step.
    pub(super) fn heal(&mut self) {
        self.pending.clear();
        self.active.iter_mut().for_each(|(during_ms, _)| during_ms.end = 0);
    }

    /// Starts and ends the effects that are due, and runs all hosts for one tick.
    pub(super) fn step(&mut self) -> anyhow::Result<()> {
        let now_ms = self.now_ms();
        while let Some(index) = self.pending.iter().position(|(during, _)| during.start <= now_ms) {
            let (during_ms, effect) = self.pending.remove(index);
            self.active.push((during_ms, effect.clone()));
            self.start(&effect);
        }
        while let Some(index) = self.active.iter().position(|(during, _)| during.end <= now_ms) {
            let (_, effect) = self.active.remove(index);
            if !self.is_active(&effect) {
                self.end(&effect);
            }
        }
        if !self.half_open.is_empty() {
            self.sim.links(|links| {
                for packet in links.flatten() {
                    let (from, to) = packet.pair();
                    if self.half_open.contains(&(from.ip(), to.ip())) {
                        packet.deliver();
                    }
                }
            });
        }
        self.sim.step().map_err(from_host)?;
        self.shared.sample_traffic(&self.sim);
        for request in self.shared.requests.take() {
            if let Request::SetMaxLatency(one, other, ms) = request {
                let latency = Duration::from_millis(ms);
                self.sim.set_link_max_message_latency(one.name(), other.name(), latency);
            }
        }
        Ok(())
    }

    fn is_active(&self, effect: &Effect) -> bool {
        self.active.iter().any(|(_, active)| active == effect)
    }

    fn start(&mut self, effect: &Effect) {
        match *effect {
            Effect::KillReplica(node, ref shard) => {
                self.nodes[node].replica(shard).inspect(|it| it.kill());
            }
            Effect::WipeReplica(node, ref shard) => self.wipe(node, shard),
            Effect::FreezeReplica(node, ref shard) => {
                self.nodes[node].replica(shard).inspect(|it| it.freeze());
            }
            Effect::Kill(host) => {
                match host {
                    Host::Shard(node) => self.nodes[node].machine.kill(),
                    Host::Coordinator(_) => drop(self.shared.coordinator.take()),
                    Host::Router(number) => self.shared.failed_router.set(Some(number)),
                    _ => {}
                }
                self.sim.crash(host.name());
            }
            Effect::PowerLoss(node) => {
                if self.shared.plan.syncs_always || self.may_lose_writes(node) {
                    self.nodes[node].volumes.iter().for_each(SimulatedVolume::lose_power);
                }
            }
            Effect::Restart(node) => self.nodes[node].machine.stop(),
            Effect::Freeze(node) => self.nodes[node].machine.freeze(),
            Effect::FreezeRouter(router) => self.shared.freeze_router(router),
            Effect::Block(from, to) | Effect::Drop(from, to) => self.update_link(from, to),
            Effect::SlowDisk(node, ms) => self.nodes[node].set_sync_latency(ms),
            Effect::FullDisks(ref shard) => self.set_free_bytes(shard, 0),
            Effect::Drift(node, ppm) => {
                simulation::set_clock_drift(self.nodes[node].address, ppm, self.now());
            }
            Effect::StepClock(node, ms) => {
                simulation::set_clock_offset(self.nodes[node].address, ms);
            }
        }
    }

    fn end(&mut self, effect: &Effect) {
        match *effect {
            Effect::FreezeReplica(node, ref shard) => {
                self.nodes[node].replica(shard).inspect(|it| it.thaw());
            }
            Effect::Kill(host) => self.sim.bounce(host.name()),
            Effect::Freeze(node) => self.nodes[node].machine.thaw(),
            Effect::FreezeRouter(router) => self.shared.thaw_router(router),
            Effect::Block(from, to) | Effect::Drop(from, to) => self.update_link(from, to),
            Effect::SlowDisk(node, _) => {
                self.nodes[node].set_sync_latency(self.nodes[node].sync_latency_ms);
            }
            Effect::FullDisks(ref shard) => self.set_free_bytes(shard, FREE_BYTES),
            Effect::KillReplica(..)
            | Effect::WipeReplica(..)
            | Effect::PowerLoss(_)
            | Effect::Restart(_)
            | Effect::Drift(..)
            | Effect::StepClock(..) => {}
        }
    }

    fn set_free_bytes(&self, shard: &str, n_bytes: u64) {
        if n_bytes == 0 {
            self.shared.on_full_disk();
        }
        if let Some(number) = (0..MACHINES).find(|it| Host::Shard(*it).name() == shard) {
            self.nodes.iter().for_each(|node| node.volumes[number].set_free_bytes(n_bytes));
        }
    }

    /// Kills a replica. Deletes its data too if a full group agrees on its voters, since two voters
    /// cannot do without each other.
    fn wipe(&mut self, node: usize, shard: &str) {
        let Some(replica) = self.nodes[node].replica(shard) else { return };
        let voters = replica.state().voters;
        let states = self.nodes.iter().filter_map(|it| Some(it.replica(shard)?.state()));
        let agreeing = states.filter(|it| it.voters == voters && voters.contains(&it.replica_id));
        let is_full = voters.len() == REPLICAS && agreeing.count() == REPLICAS;
        replica.kill();
        if is_full && self.may_lose_writes(node) {
            volumes::simulated(&replica.store_dir).wipe();
        }
    }

    fn may_lose_writes(&mut self, node: usize) -> bool {
        *self.lossy.get_or_insert(node) == node
    }

    /// turmoil can hold a link's packets only in both directions, so [`Self::step`] delivers those
    /// of an open direction itself.
    fn update_link(&mut self, one: Host, other: Host) {
        let directions = [(one, other), (other, one)];
        let is_held = directions.iter().any(|&(from, to)| self.is_active(&Effect::Block(from, to)));
        if is_held {
            self.sim.hold(one.name(), other.name());
        } else {
            self.sim.release(one.name(), other.name());
        }
        for (from, to) in directions {
            let addresses = (self.sim.lookup(from.name()), self.sim.lookup(to.name()));
            self.half_open.retain(|it| *it != addresses);
            if self.is_active(&Effect::Drop(from, to)) {
                self.sim.partition_oneway(from.name(), to.name());
            } else if is_held && !self.is_active(&Effect::Block(from, to)) {
                self.half_open.push(addresses);
            }
        }
    }
}

impl Node {
    fn new(
        sim: &mut Sim<'_>,
        shared: &Shared,
        number: usize,
        schedule: &Schedule,
        rng: &mut Rng,
    ) -> anyhow::Result<Self> {
        let name = Host::Shard(number).name();
        let address = sim.lookup(name.as_str());
        let mut config = hosts::shard::config(shared, &name, shared.new_dir(&name)?)?;
        // The log keeps a few memtables' worth, so a short outage can require a snapshot.
        config.store.memtable_bytes = rng.one_of(&[256, 1 << 10, 16 << 10]);
        config.lease = schedule.leases[number].and_then(LeaseDuration::from_millis);
        shared.trace.add(0, &format!("{name} has the lease {:?}", config.lease));
        let volumes = (0..MACHINES).map(|shard| {
            let copy = config.data_dir.join("copies").join(Host::Shard(shard).name());
            volumes::simulated(
                &if shard == number { &config.data_dir } else { &copy }.join("store"),
            )
        });
        let volumes = volumes.collect();
        let machine = Machine::new(config, address);
        if schedule.reads_without_lease == Some(number)
            || shared.plan.stopped_clock == Some(StoppedClock::Quorum)
        {
            machine.configure_replicas(|_, replication| replication.uses_leases = false);
        }
        let sync_latency_ms = rng.between(0, 4).into();
        let node = Self { machine: Rc::clone(&machine), address, volumes, sync_latency_ms };
        node.set_sync_latency(sync_latency_ms);
        sim.host(name, move || Rc::clone(&machine).run());
        Ok(node)
    }

    pub(super) fn replica(&self, shard: &str) -> Option<Rc<ReplicaProbe>> {
        self.machine.replicas().into_iter().find(|replica| replica.shard == shard)
    }

    fn set_sync_latency(&self, ms: u64) {
        self.volumes.iter().for_each(|it| it.set_sync_latency(Duration::from_millis(ms)));
    }
}

fn add_host<F: Future<Output = turmoil::Result> + 'static>(
    sim: &mut Sim<'_>,
    shared: &Rc<Shared>,
    host: Host,
    run: impl Fn(Rc<Shared>) -> F + 'static,
) {
    let shared = Rc::clone(shared);
    sim.host(host.name(), move || run(Rc::clone(&shared)));
}

/// Runs all clients once there is a ring, until one of them finds a violation.
async fn run_clients(shared: Rc<Shared>) -> turmoil::Result {
    drop(shared.document.subscribe().wait_for(|(_, document)| document.is_some()).await?);
    let mut clients = tokio::task::JoinSet::new();
    for number in 0..shared.plan.clients {
        clients.spawn_local(hosts::run_client(Rc::clone(&shared), number));
    }
    for router in 0..shared.plan.routers {
        clients.spawn_local(client::use_hot_key(Rc::clone(&shared), router));
    }
    clients.spawn_local(backup::run(shared));
    clients.join_next().await.ok_or("there are no clients")??
}
