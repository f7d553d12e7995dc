//! Shell. Drives one run: creates the hosts, injects the planned events, and checks the invariants.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use serde::Serialize;
use shard_api::ShardAddresses;
use shell::simulation;
use turmoil::Sim;

use crate::checks;
use crate::hosts::{self, HTTP_PORT, PEER_PORT, RESP_PORT};
use crate::plan::{
    COORDINATORS, Event, Host, MAX_CLOCK_OFFSET_MS, MAX_SHARDS, Plan, ROUTERS, Workload,
};
use crate::shared::{Phase, Request, Shared};
use crate::trace::Trace;

/// Time allowed for the cluster to converge after the last fault.
const CONVERGENCE_TIMEOUT_MS: u64 = 120_000;
/// Interval between convergence checks.
const POLL_INTERVAL_MS: u64 = 50;
/// Time allowed for the garbage collector after the final reads, and the interval between checks.
const GARBAGE_TIMEOUT_MS: u64 = 120_000;
const GARBAGE_POLL_INTERVAL_MS: u64 = 500;
/// Time allowed for the final reads.
const FINAL_READS_TIMEOUT_MS: u64 = 300_000;

/// The summary of one run, printed as JSON.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) operations: u64,
    pub(crate) errors: u64,
    pub(crate) scales: u64,
    pub(crate) faults: u64,
    /// Number of snapshots that were read in full and checked.
    pub(crate) snapshots: u64,
    /// Number of pages that were read as part of a collection.
    pub(crate) pages: usize,
    /// Simulated duration of the run, including the final reads.
    pub(crate) simulated_ms: u64,
    /// Time from the end of the faults until the cluster converged.
    pub(crate) rest_ms: u64,
    pub(crate) ring_epoch: u64,
    /// The hash of the trace, which must be the same in every run of a seed.
    pub(crate) trace: String,
    pub(crate) violation: Option<String>,
}

/// Runs one seed. Returns its report, and an error if it found a violation.
pub(crate) fn run(seed: u64, workload: Workload, is_shown: bool) -> (Report, anyhow::Result<()>) {
    let mut report = Report { seed, ..Report::default() };
    let outcome = attempt(seed, workload, is_shown, &mut report);
    report.violation = outcome.as_ref().err().map(|error| format!("{error:#}"));
    (report, outcome)
}

fn attempt(
    seed: u64,
    workload: Workload,
    is_shown: bool,
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut plan = Plan::of(seed);
    // Collections need hash tags, and their migration often lasts until the end of the run.
    plan.hash_tags_at_ms.take_if(|_| workload == Workload::Queues);
    simulation::seed(seed);
    simulation::set_max_disk_delay(Duration::from_micros(plan.disk_max_us));
    // Use tmpfs: the file system is not simulated, so its speed should not matter.
    let root = tempfile::Builder::new().prefix("ringkv-sim").tempdir_in("/dev/shm")?;
    let shared = Shared::new(plan, workload, Trace::new(is_shown), root.path());
    let mut world = World::new(Rc::clone(&shared), seed)?;
    let outcome = world.run_plan(report);
    let history = shared.history.borrow();
    report.operations = history.n_operations;
    report.errors = history.n_errors;
    report.snapshots = shared.n_snapshots.get();
    report.pages = shared.n_pages.get();
    report.simulated_ms = world.now_ms();
    report.trace = format!("{:016x}", shared.trace.hash());
    let document = shared.document.borrow().1.clone();
    report.ring_epoch = document.map_or(0, |document| document.epoch);
    let violations = history.violations();
    if let Some(first) = violations.first() {
        bail!("{first}{}", if violations.len() > 1 { " (and more)" } else { "" });
    }
    outcome
}

struct World<'a> {
    shared: Rc<Shared>,
    sim: Sim<'a>,
    /// Hosts that have been killed and not yet restarted.
    down: Vec<Host>,
}

impl World<'_> {
    fn new(shared: Rc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let sim = turmoil::Builder::new()
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(shared.plan.tick_ms))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(shared.plan.latency_max_ms))
            .simulation_duration(Duration::from_secs(3_600))
            .tcp_capacity(1_024)
            .build();
        let mut world = Self { shared, sim, down: Vec::new() };
        world.add_hosts()?;
        Ok(world)
    }

    fn add_hosts(&mut self) -> anyhow::Result<()> {
        let shared = Rc::clone(&self.shared);
        let hosts = all_hosts(shared.plan.clients);
        for host in &hosts {
            let address = self.sim.lookup(host.name());
            shared.addresses.borrow_mut().insert(host.name(), address);
        }
        for number in 0..shared.plan.shards {
            let name = Host::Shard(number).name();
            shared.new_disk(&name)?;
            self.publish(&name);
        }
        for host in hosts {
            let shared = Rc::clone(&shared);
            let software = move || -> std::pin::Pin<Box<dyn Future<Output = turmoil::Result>>> {
                let (shared, name) = (Rc::clone(&shared), host.name());
                match host {
                    Host::Shard(_) => Box::pin(hosts::shard::run(shared, name)),
                    Host::Router(_) => Box::pin(hosts::router::run(shared, name)),
                    Host::Coordinator(number) => Box::pin(hosts::coordinator::run(shared, number)),
                    Host::Directory => Box::pin(hosts::directory::run(shared)),
                    Host::Client(number) if shared.workload == Workload::Queues => {
                        Box::pin(hosts::queues::run(shared, number))
                    }
                    Host::Client(number) => Box::pin(hosts::client::run(shared, number)),
                    Host::Backup => Box::pin(hosts::backup::run(shared)),
                }
            };
            self.sim.host(host.name(), software);
        }
        Ok(())
    }

    fn run_plan(&mut self, report: &mut Report) -> anyhow::Result<()> {
        let events = self.shared.plan.events.clone();
        let faults_end_ms = self.shared.plan.faults_end_ms;
        for (at_ms, event) in events.into_iter().filter(|(at, _)| *at <= faults_end_ms) {
            self.run_until(at_ms)?;
            report.scales += u64::from(matches!(event, Event::Scale(_)));
            report.faults += u64::from(!matches!(event, Event::Scale(_)));
            self.inject(event)?;
        }
        self.heal_all();
        let healed_ms = self.now_ms();
        let mut next_poll_ms = healed_ms;
        let mut convergence = Err(anyhow!("convergence was never checked"));
        while self.now_ms() < healed_ms + CONVERGENCE_TIMEOUT_MS {
            self.step()?;
            if self.now_ms() >= next_poll_ms {
                next_poll_ms += POLL_INTERVAL_MS;
                self.accept_losses();
                convergence = checks::converged(&self.shared);
                if convergence.is_ok() {
                    break;
                }
            }
        }
        convergence.context("EventuallyDone")?;
        report.rest_ms = self.now_ms() - healed_ms;
        self.advance_clocks();
        self.shared.phase.set(Phase::ReadAll);
        let until_ms = self.now_ms() + FINAL_READS_TIMEOUT_MS;
        while self.shared.n_finished.get() < self.shared.plan.clients {
            self.step()?;
            if self.now_ms() > until_ms {
                bail!("the clients did not finish the final reads");
            }
        }
        checks::converged(&self.shared).context("EventuallyDone, after the last reads")?;
        self.wait_for_garbage_collection()
    }

    fn wait_for_garbage_collection(&mut self) -> anyhow::Result<()> {
        let until_ms = self.now_ms() + GARBAGE_TIMEOUT_MS;
        loop {
            let outcome = checks::no_garbage(&self.shared);
            if outcome.is_ok() || self.now_ms() > until_ms {
                return outcome;
            }
            self.run_until(self.now_ms() + GARBAGE_POLL_INTERVAL_MS)?;
        }
    }

    fn run_until(&mut self, at_ms: u64) -> anyhow::Result<()> {
        while self.now_ms() < at_ms {
            self.step()?;
        }
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.sim.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn log(&self, line: &str) {
        self.shared.trace.add(self.sim.elapsed().as_millis(), line);
    }

    fn step(&mut self) -> anyhow::Result<()> {
        self.sim.step().map_err(|error| anyhow!("a host has failed: {error}"))?;
        let requests = std::mem::take(&mut *self.shared.requests.borrow_mut());
        for request in requests {
            self.serve(request)?;
        }
        checks::one_owner(&self.shared)
    }

    /// Manages processes and volumes in place of Kubernetes or the supervisor of `ringkv local`.
    fn serve(&mut self, request: Request) -> anyhow::Result<()> {
        match request {
            Request::Start(names) => {
                for name in names {
                    if self.shared.disks.borrow().contains_key(&name) {
                        continue;
                    }
                    if self.shared.address(&name).is_none() {
                        bail!("cannot start {name}: no such host");
                    }
                    self.log(&format!("{name} gets a volume"));
                    self.shared.new_disk(&name)?;
                    self.publish(&name);
                    self.sim.bounce(name);
                }
            }
            Request::Remove(name) => {
                self.log(&format!("{name} is removed"));
                checks::last_out(&self.shared, &name)?;
                self.forget_process(&name);
                self.sim.crash(name.as_str());
                self.shared.disks.borrow_mut().remove(&name);
                self.shared.directory.send_modify(|shards| {
                    shards.remove(&name);
                });
            }
            Request::SetMaxLatency(one, other, ms) => {
                let latency = Duration::from_millis(ms);
                self.sim.set_link_max_message_latency(one.name(), other.name(), latency);
            }
        }
        Ok(())
    }

    fn publish(&self, name: &str) {
        let Some(address) = self.shared.address(name) else { return };
        let at = |port| format!("{address}:{port}");
        let addresses =
            ShardAddresses { resp: at(RESP_PORT), http: at(HTTP_PORT), peer: at(PEER_PORT) };
        self.shared.directory.send_modify(|shards| {
            shards.insert(name.to_owned(), addresses);
        });
    }

    fn forget_process(&self, name: &str) {
        self.shared.probes.borrow_mut().remove(name);
        self.shared.serving.borrow_mut().remove(name);
    }

    fn inject(&mut self, event: Event) -> anyhow::Result<()> {
        self.log(&format!("{event:?}"));
        match event {
            Event::Scale(shards) => {
                let names = (0..shards).map(|number| Host::Shard(number).name());
                self.shared.desired.send_replace(names.collect());
            }
            Event::Kill(host) => self.kill(host, |n_unsynced| n_unsynced)?,
            Event::PowerLoss(shard) => {
                let loses = self.shared.plan.syncs_always;
                self.kill(Host::Shard(shard), |n_unsynced| match loses {
                    true => simulation::next_u64() as usize % (n_unsynced + 1),
                    // With `everysec`, a power loss may lose acknowledged writes, which the history
                    // check would report. So keep them all.
                    false => n_unsynced,
                })?;
            }
            Event::LoseVolume(shard) => self.lose_volume(shard)?,
            Event::Restart(host) => self.restart(host),
            Event::Cut(one, other) if one != other => self.sim.partition(one.name(), other.name()),
            Event::CutOneWay(from, to) if from != to => {
                self.sim.partition_oneway(from.name(), to.name());
            }
            Event::Isolate(host) => {
                self.each_other(host, |sim, host, other| sim.partition(host, other));
            }
            Event::Clog(host) => self.each_other(host, |sim, host, other| sim.hold(host, other)),
            Event::Unclog(host) => {
                self.each_other(host, |sim, host, other| sim.release(host, other));
            }
            Event::Heal => self.heal(),
            Event::Failover => self.fail_over(),
            Event::StepClock(shard, offset_ms) => {
                if let Some(address) = self.shared.address(&Host::Shard(shard).name()) {
                    simulation::set_clock_offset(address, offset_ms);
                }
            }
            Event::SlowDisk(us) => simulation::set_max_disk_delay(Duration::from_micros(us)),
            Event::Cut(..) | Event::CutOneWay(..) => {}
        }
        Ok(())
    }

    fn kill(&mut self, host: Host, kept: impl FnOnce(usize) -> usize) -> anyhow::Result<()> {
        if self.down.contains(&host) || matches!(host, Host::Directory | Host::Client(_)) {
            return Ok(());
        }
        let name = host.name();
        match host {
            Host::Shard(_) => {
                let Some(disk) = self.shared.disk_after_crash(&name, kept)? else { return Ok(()) };
                self.forget_process(&name);
                self.sim.crash(name.as_str());
                self.shared.disks.borrow_mut().insert(name, disk);
            }
            Host::Coordinator(number) => {
                if self.shared.leader.get() == number {
                    self.shared.coordinator.replace(None);
                }
                self.sim.crash(name);
            }
            _ => self.sim.crash(name),
        }
        self.down.push(host);
        Ok(())
    }

    fn lose_volume(&mut self, shard: usize) -> anyhow::Result<()> {
        let name = Host::Shard(shard).name();
        let Some(disk) = self.shared.disks.borrow().get(&name).cloned() else { return Ok(()) };
        let lost = kvnode::simulated::decisions(disk.engine)?.map(|decisions| {
            let open = decisions.handoffs().values().filter(|handoff| !handoff.side.is_finished());
            open.fold(decisions.owned().ranges(), |ranges, handoff| ranges.union(&handoff.ranges))
        });
        self.kill(Host::Shard(shard), |n_unsynced| n_unsynced)?;
        self.shared.new_disk(&name)?;
        self.shared.history.borrow_mut().record_lost(&lost.unwrap_or_default());
        Ok(())
    }

    /// Accepts every data loss that the status reports, as an administrator would.
    fn accept_losses(&self) {
        let Some(coordinator) = self.shared.coordinator.borrow().clone() else { return };
        for lost in &coordinator.status().lost {
            if coordinator.accept_data_loss(lost.shard.clone()).is_ok() {
                self.log(&format!("the loss of {} is accepted", lost.shard.name));
            }
        }
    }

    fn restart(&mut self, host: Host) {
        if let Some(index) = self.down.iter().position(|down| *down == host) {
            self.down.remove(index);
            self.sim.bounce(host.name());
        }
    }

    fn fail_over(&mut self) {
        let next = (self.shared.leader.get() + 1) % COORDINATORS;
        self.shared.leader.set(next);
        self.shared.coordinator.replace(None);
        self.down.retain(|down| *down != Host::Coordinator(next));
        self.sim.bounce(Host::Coordinator(next).name());
    }

    /// Sets all clocks to the maximum offset, so that short TTLs expire whichever clock set them.
    fn advance_clocks(&self) {
        for shard in 0..MAX_SHARDS {
            if let Some(address) = self.shared.address(&Host::Shard(shard).name()) {
                simulation::set_clock_offset(address, MAX_CLOCK_OFFSET_MS.into());
            }
        }
    }

    fn each_other(&self, host: Host, act: impl Fn(&Sim<'_>, String, String)) {
        for other in all_hosts(self.shared.plan.clients) {
            if other != host {
                act(&self.sim, host.name(), other.name());
            }
        }
    }

    fn heal(&self) {
        let hosts = all_hosts(self.shared.plan.clients);
        for (index, one) in hosts.iter().enumerate() {
            for other in hosts.iter().skip(index + 1) {
                self.sim.repair(one.name(), other.name());
                self.sim.release(one.name(), other.name());
            }
        }
    }

    /// Ends the fault phase: repairs the network, restarts all hosts and restores the disk speed.
    fn heal_all(&mut self) {
        self.log("all faults healed");
        self.heal();
        for host in std::mem::take(&mut self.down) {
            self.sim.bounce(host.name());
        }
        simulation::set_max_disk_delay(Duration::from_micros(self.shared.plan.disk_max_us));
    }
}

fn all_hosts(clients: usize) -> Vec<Host> {
    let shards = (0..MAX_SHARDS).map(Host::Shard);
    let routers = (0..ROUTERS).map(Host::Router);
    let coordinators = (0..COORDINATORS).map(Host::Coordinator);
    let clients = (0..clients).map(Host::Client);
    std::iter::once(Host::Directory)
        .chain(shards)
        .chain(routers)
        .chain(coordinators)
        .chain(clients)
        .chain([Host::Backup])
        .collect()
}
