//! Shell. An unreplicated cluster: creates its hosts, and injects the planned events.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use shard_api::ShardAddresses;
use shell::simulation;
use turmoil::Sim;

use crate::checks::{self, Stores};
use crate::driver::{Cluster, Report};
use crate::hosts::{self, HTTP_PORT, PEER_PORT, RESP_PORT};
use crate::plan::{COORDINATORS, Event, Host, MAX_SHARDS, Plan};
use crate::shared::{Request, Shared};
use crate::violation::from_host;

/// An unreplicated cluster.
pub(crate) struct World<'a> {
    shared: Rc<Shared>,
    sim: Sim<'a>,
    /// Hosts that have been killed and not yet restarted.
    down: Vec<Host>,
}

impl Cluster for World<'_> {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.sim.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn step(&mut self) -> anyhow::Result<()> {
        self.sim.step().map_err(from_host)?;
        self.shared.sample_traffic(&self.sim);
        let requests = std::mem::take(&mut *self.shared.requests.borrow_mut());
        for request in requests {
            self.serve(request)?;
        }
        checks::one_owner(&self.shared)
    }

    fn run_faults(&mut self, report: &mut Report) -> anyhow::Result<()> {
        let events = self.shared.plan.events.clone();
        let faults_end_ms = self.shared.plan.faults_end_ms;
        for (at_ms, event) in events.into_iter().filter(|(at, _)| *at <= faults_end_ms) {
            self.run_until(at_ms)?;
            report.scales += u64::from(matches!(event, Event::Scale(_)));
            report.faults += u64::from(!matches!(event, Event::Scale(_)));
            if let Event::Kill(Host::Router(_)) | Event::Clog(Host::Router(_)) | Event::Freeze(_) =
                event
            {
                self.ambush_commit(&Rc::clone(&self.shared))?;
            }
            self.inject(event)?;
        }
        self.heal_all();
        Ok(())
    }

    fn converged(&mut self) -> anyhow::Result<()> {
        self.accept_losses();
        checks::converged(&self.shared, &self.stores(), &self.shared.serving.borrow())
    }

    fn stores(&self) -> Stores {
        let disks = self.shared.disks.borrow();
        disks.iter().map(|(name, disk)| (name.clone(), Arc::clone(&disk.engine) as _)).collect()
    }
}

impl World<'_> {
    pub(crate) fn new(shared: Rc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let sim = shared.network(seed).build();
        let mut world = Self { shared, sim, down: Vec::new() };
        world.add_hosts()?;
        Ok(world)
    }

    fn add_hosts(&mut self) -> anyhow::Result<()> {
        let shared = Rc::clone(&self.shared);
        let hosts = all_hosts(&shared.plan);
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
                    Host::Router(number) => Box::pin(hosts::router::run(shared, number)),
                    Host::Coordinator(number) => Box::pin(hosts::coordinator::run(shared, number)),
                    Host::Directory => Box::pin(hosts::directory::run(shared)),
                    Host::Client(number) => Box::pin(hosts::run_client(shared, number)),
                    Host::Backup => Box::pin(hosts::backup::run(shared)),
                }
            };
            self.sim.host(host.name(), software);
        }
        Ok(())
    }

    fn log(&self, line: &str) {
        self.shared.trace.add(self.sim.elapsed().as_millis(), line);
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
                let loses = self.shared.plan.syncs_always || self.shared.plan.loss.is_some();
                self.kill(Host::Shard(shard), |n_unsynced| match loses {
                    true => simulation::next_u64() as usize % (n_unsynced + 1),
                    // With `everysec`, a power loss may lose acknowledged writes, which this run
                    // does not expect. So keep them all.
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
            Event::Freeze(router) => self.shared.freeze_router(router),
            Event::Thaw(router) => self.shared.thaw_router(router),
            Event::Heal => self.heal(),
            Event::Failover => self.fail_over(),
            Event::StepClock(shard, offset_ms) => {
                if let Some(address) = self.shared.address(&Host::Shard(shard).name()) {
                    simulation::set_clock_offset(address, offset_ms);
                }
            }
            Event::SlowDisk(us) => simulation::set_max_disk_delay(Duration::from_micros(us)),
            Event::FullDisk(shard, is_full) => {
                self.shared.on_full_disk();
                if let Some(disk) = self.shared.disks.borrow().get(&Host::Shard(shard).name()) {
                    disk.engine.faults().free_bytes = is_full.then_some(0);
                }
            }
            Event::Delay(one, other) => self.sim.hold(one.name(), other.name()),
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
            Host::Router(number) => {
                self.shared.failed_router.set(Some(number));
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

    fn each_other(&self, host: Host, act: impl Fn(&Sim<'_>, String, String)) {
        for other in all_hosts(&self.shared.plan) {
            if other != host {
                act(&self.sim, host.name(), other.name());
            }
        }
    }

    fn heal(&self) {
        let hosts = all_hosts(&self.shared.plan);
        for (index, one) in hosts.iter().enumerate() {
            for other in hosts.iter().skip(index + 1) {
                self.sim.repair(one.name(), other.name());
                self.sim.release(one.name(), other.name());
            }
        }
    }

    /// Ends the fault phase: repairs the network, restarts all hosts and restores the disks.
    fn heal_all(&mut self) {
        self.log("all faults healed");
        self.heal();
        (0..self.shared.plan.routers).for_each(|router| self.shared.thaw_router(router));
        for disk in self.shared.disks.borrow().values() {
            disk.engine.faults().free_bytes = None;
        }
        for host in std::mem::take(&mut self.down) {
            self.sim.bounce(host.name());
        }
        simulation::set_max_disk_delay(Duration::from_micros(self.shared.plan.disk_max_us));
    }
}

fn all_hosts(plan: &Plan) -> Vec<Host> {
    let shards = (0..MAX_SHARDS).map(Host::Shard);
    let routers = (0..plan.routers).map(Host::Router);
    let coordinators = (0..COORDINATORS).map(Host::Coordinator);
    let clients = (0..plan.clients).map(Host::Client);
    std::iter::once(Host::Directory)
        .chain(shards)
        .chain(routers)
        .chain(coordinators)
        .chain(clients)
        .chain([Host::Backup])
        .collect()
}
