//! Shell. Injects faults into a cluster and heals them.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Context;
use tokio::process::{Child, Command};

use super::plan::{Fault, Victim};
use super::upgrade::Upgrade;
use crate::cluster::LocalCluster;
use crate::disk::Disk;
use crate::network::{Network, Party, Rule, Rules};
use crate::outage;
use crate::process::{Signal, children_of, send};

/// The size of the disk while no full-disk fault is active.
pub(super) const DISK_SIZE: &str = "6G";

pub(super) struct Injector {
    pub(super) network: Arc<Network>,
    pub(super) disk: Option<Disk>,
    pub(super) upgrade: Option<Upgrade>,
    /// The active faults, by index.
    pub(super) active: BTreeMap<usize, Active>,
}

pub(super) enum Active {
    Over,
    Paused(Vec<u32>),
    Broken(Vec<Rule>),
    Full,
    /// The fault lasts until the tracer is dropped.
    Traced {
        _tracer: Child,
    },
}

impl Injector {
    /// Injects a fault, choosing its victims among the given processes. Returns a description and
    /// the components that clients may find unavailable.
    pub(super) async fn inject(
        &mut self,
        cluster: &mut LocalCluster,
        number: usize,
        fault: Fault,
        shards: &[String],
    ) -> anyhow::Result<(String, Vec<outage::Victim>)> {
        if shards.is_empty() {
            // Every shard is restarting, so there is nothing to inject a fault into.
            return Ok(("skipped: no shard is running".to_owned(), vec![]));
        }
        let (active, text, victims) = match fault {
            Fault::Kill(Victim::Coordinator) | Fault::KillAll => {
                self.resume_all();
                let text = match fault {
                    Fault::KillAll => cluster.kill_all().await.map(|()| "everything")?,
                    _ => cluster.kill_supervisor().await.map(|()| "the supervisor")?,
                };
                self.launch(cluster)?;
                (Active::Over, format!("kill -9 of {text}"), vec![outage::Victim::Everything])
            }
            Fault::Kill(Victim::ExtraRouter(index)) | Fault::Pause(Victim::ExtraRouter(index)) => {
                let index = index as usize % cluster.extra_routers.len().max(1);
                let router = cluster.extra_routers.get_mut(index).context("no extra router")?;
                let active = if matches!(fault, Fault::Kill(_)) {
                    router.kill_and_restart()?;
                    self.network.add_router(router.id());
                    Active::Over
                } else {
                    send(router.id(), Signal::STOP)?;
                    Active::Paused(vec![router.id()])
                };
                // The clients whose errors need an explanation use only the supervised router.
                (active, format!("{:?} of extra router {index}", fault.nemesis()), vec![])
            }
            Fault::Kill(victim) | Fault::Stop(victim) | Fault::Pause(victim) => {
                let party = party(victim, shards);
                let signal = match fault {
                    Fault::Kill(_) => Signal::KILL,
                    Fault::Stop(_) => Signal::TERM,
                    _ => Signal::STOP,
                };
                let id = cluster.process_of(&party);
                // A process that is restarting counts as killed.
                let id = id.and_then(|id| send(id, signal).map(|()| id)).ok();
                let missed = if id.is_some() { "" } else { " (not running)" };
                let active = id.filter(|_| signal == Signal::STOP).map_or(Active::Over, |id| {
                    // A host's replicas are its children. Those of the supervisor keep running.
                    let is_host = matches!(party, Party::Host(_));
                    let replicas = if is_host { children_of(id) } else { Vec::new() };
                    let replicas = replicas.iter().map(|replica| replica.id);
                    let paused = replicas.filter(|id| send(*id, Signal::STOP).is_ok());
                    Active::Paused(paused.chain([id]).collect())
                });
                (active, format!("{signal:?} of {party}{missed}"), victims_of(&party, shards))
            }
            Fault::Link { from, to, is_mutual, effect } => {
                let [from, to] = [from, to].map(|end| end.map(|victim| party(victim, shards)));
                let victims = victims_of_link(&from, &to);
                let text = format!("{effect:?} from {from:?} to {to:?}, mutual: {is_mutual}");
                let back = Rule { from: to.clone(), to: from.clone(), effect };
                let there = [Rule { from, to, effect }];
                let rules = there.into_iter().chain(is_mutual.then_some(back)).collect();
                (Active::Broken(rules), text, victims)
            }
            Fault::SlowDisk { victim, delay_ms } => {
                let party = party(victim, shards);
                let active = match cluster.process_of(&party) {
                    Ok(id) => Active::Traced { _tracer: delay_fsyncs(id, delay_ms)? },
                    Err(_) => Active::Over,
                };
                (
                    active,
                    format!("fsyncs of {party} take {delay_ms} ms"),
                    victims_of(&party, shards),
                )
            }
            Fault::FullDisk { left } => {
                self.disk.as_ref().context("there is no small disk")?.leave(left)?;
                let victims = vec![outage::Victim::Everything, outage::Victim::Disk];
                (Active::Full, format!("a disk with {left} bytes left"), victims)
            }
        };
        self.active.insert(number, active);
        self.set_rules();
        Ok((text, victims))
    }

    /// Heals an active fault.
    pub(super) fn heal(&mut self, number: usize) -> anyhow::Result<()> {
        match self.active.remove(&number) {
            Some(Active::Paused(ids)) => resume(&ids),
            Some(Active::Full) if !self.active.values().any(|it| matches!(it, Active::Full)) => {
                self.disk.as_ref().context("there is no small disk")?.resize(DISK_SIZE)?;
            }
            _ => {}
        }
        self.set_rules();
        Ok(())
    }

    /// Starts the cluster and registers its supervisor with the proxy.
    pub(super) fn launch(&self, cluster: &mut LocalCluster) -> anyhow::Result<()> {
        cluster.launch()?;
        self.network.set_supervisor(cluster.process_of(&Party::Coordinator)?);
        Ok(())
    }

    /// Resumes all paused processes, so that they can exit.
    fn resume_all(&self) {
        for active in self.active.values() {
            if let Active::Paused(ids) = active {
                resume(ids);
            }
        }
    }

    fn set_rules(&self) {
        let rules = self.active.values().filter_map(|active| match active {
            Active::Broken(rules) => Some(rules.clone()),
            _ => None,
        });
        self.network.set_rules(Rules(rules.flatten().collect()));
    }
}

fn resume(processes: &[u32]) {
    for id in processes {
        // The process may have been killed in the meantime.
        let _ = send(*id, Signal::CONT);
    }
}

fn delay_fsyncs(process: u32, delay_ms: u32) -> anyhow::Result<Child> {
    let mut strace = Command::new("strace");
    strace.args(["-qqf", "-o/dev/null", "-etrace=fsync,fdatasync", &format!("-p{process}")]);
    strace.arg(format!("-einject=fsync,fdatasync:delay_exit={delay_ms}ms"));
    strace.kill_on_drop(true).spawn().context("the slow-disk nemesis requires strace")
}

fn party(victim: Victim, shards: &[String]) -> Party {
    match victim {
        Victim::Router | Victim::ExtraRouter(_) => Party::Router,
        Victim::Coordinator => Party::Coordinator,
        Victim::Shard(number) => {
            let name = shards.get(number as usize % shards.len().max(1));
            Party::Shard(name.cloned().unwrap_or_default())
        }
        Victim::Host(number) if shards.iter().all(|name| !name.contains('@')) => {
            party(Victim::Shard(number), shards)
        }
        Victim::Host(number) => {
            let name = shards.get(number as usize % shards.len());
            Party::Host(name.map_or("", |name| host_of(name)).to_owned())
        }
    }
}

fn host_of(replica: &str) -> &str {
    replica.rsplit('@').next().unwrap_or(replica)
}

/// Like [`victim_of`], but includes a host's replicas, which exit when the host does.
fn victims_of(party: &Party, shards: &[String]) -> Vec<outage::Victim> {
    let Party::Host(host) = party else { return Vec::from_iter(victim_of(party)) };
    let replicas = shards.iter().filter(|name| host_of(name) == host);
    replicas.filter_map(|name| victim_of(&Party::Shard(name.clone()))).collect()
}

/// The component that is unavailable while a process is paused or dead. Clients do not depend on
/// the coordinator.
fn victim_of(party: &Party) -> Option<outage::Victim> {
    match party {
        // Replicas are named `shard@host`.
        Party::Shard(name) => {
            let shard = name.split('@').next().unwrap_or(name);
            Some(outage::Victim::Shard(shard.to_owned()))
        }
        Party::Router => Some(outage::Victim::Router),
        Party::Host(_) | Party::Coordinator => None,
    }
}

/// The components that are unavailable while a link is faulty. `None` stands for all processes.
fn victims_of_link(from: &Option<Party>, to: &Option<Party>) -> Vec<outage::Victim> {
    match (from, to) {
        (Some(Party::Coordinator), _) | (_, Some(Party::Coordinator)) => vec![],
        (Some(Party::Router), None) | (None, Some(Party::Router)) => {
            vec![outage::Victim::Everything]
        }
        both => {
            let shards = [both.0, both.1].into_iter().flatten().filter(|it| **it != Party::Router);
            shards.filter_map(victim_of).collect()
        }
    }
}
