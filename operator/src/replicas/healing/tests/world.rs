//! The simulated environment of the operator: nodes, a scheduler, volumes, and replicas.

use std::collections::{BTreeMap, BTreeSet};

use capacity::{MemoryUsage, Volume};
use handoff::Incarnation;
use k8s_openapi::api::core::v1::Taint;
use shard_api::{
    DesiredMembership, Host, HostCommand, HostOperation, HostedReplica, Hosts, ReplicaState,
    SyncState,
};

use crate::observed::{NodeHealth, ObservedVolume, ZONE};
use crate::plan::{PodReplacement, Step};
use crate::tests::{Case, HOSTNAME, pod_name, stable_cluster, volume_on};

/// Ticks until Kubernetes notices that a node is off.
pub(super) const NOTICED_AFTER: u64 = 3;
/// Ticks that a snapshot transfer takes.
const SNAPSHOT_TICKS: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Power {
    On,
    OffSince(u64),
    /// The node is off, and its Node object has been deleted. It will return with its disks.
    Unregistered,
    /// The node is gone, with its disks and its Node object.
    Deleted,
}

/// A storage pod and its PVC.
#[derive(Debug, Default)]
pub(super) struct Slot {
    pub(super) node: Option<usize>,
    /// The node on which its volume was created.
    pub(super) home: Option<usize>,
    /// Its container does not start, as with a mistyped image.
    pub(super) is_broken: bool,
    is_pod_terminating: bool,
    /// Its pod has been deleted by force, and the StatefulSet has yet to create the next one.
    is_pod_missing: bool,
    is_pvc_terminating: bool,
    pvc_uid: u64,
    /// By shard.
    pub(super) replicas: BTreeMap<String, Replica>,
}

#[derive(Debug, Default)]
pub(super) struct Replica {
    id: u64,
    ticks_to_sync: u64,
    desired: DesiredMembership,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) tick: u64,
    pub(super) is_node_bound: bool,
    /// The nodes are assigned to this many zones in turn, and volumes are bound to their zone.
    pub(super) n_zones: Option<usize>,
    pub(super) has_memory_limit: bool,
    /// Whether the operator may read Nodes and PersistentVolumes.
    pub(super) are_nodes_readable: bool,
    pub(super) nodes: Vec<Power>,
    /// The nodes with the taint `out-of-service`, whose pods Kubernetes removes.
    pub(super) out_of_service: BTreeSet<usize>,
    pub(super) slots: BTreeMap<String, Slot>,
    /// The IDs of the voters, by shard.
    voters: BTreeMap<String, Vec<u64>>,
    last_id: u64,
}

impl World {
    pub(super) fn new(n_pods: i32, n_nodes: usize, is_node_bound: bool) -> Self {
        let (nodes, voters) = (vec![Power::On; n_nodes], BTreeMap::new());
        let slots = (0..n_pods).map(|number| (pod_name(number), Slot::default())).collect();
        let mut world = Self {
            tick: 0,
            is_node_bound,
            n_zones: None,
            has_memory_limit: false,
            are_nodes_readable: true,
            nodes,
            out_of_service: BTreeSet::new(),
            slots,
            voters,
            last_id: 0,
        };
        for (shard, next) in (0..n_pods).flat_map(|shard| (0..3).map(move |next| (shard, next))) {
            let id = world.add_replica(&pod_name((shard + next) % n_pods), &pod_name(shard), 0);
            world.voters.entry(pod_name(shard)).or_default().push(id);
        }
        world
    }

    fn add_replica(&mut self, pod: &str, shard: &str, ticks_to_sync: u64) -> u64 {
        self.last_id += 1;
        let replica = Replica { id: self.last_id, ticks_to_sync, ..Replica::default() };
        self.slots.get_mut(pod).unwrap().replicas.insert(shard.to_owned(), replica);
        self.last_id
    }

    pub(super) fn runs(&self, pod: &str) -> bool {
        let slot = &self.slots[pod];
        !slot.is_broken && slot.node.is_some_and(|node| self.nodes[node] == Power::On)
    }

    pub(super) fn zone(&self, node: usize) -> Option<usize> {
        self.n_zones.map(|n_zones| node % n_zones)
    }

    /// The node that the scheduler prefers for a pod whose volume was created on `home`.
    fn emptiest_node(&self, home: Option<usize>) -> Option<usize> {
        let in_zone = |node: usize| {
            let nodes = self.slots.values().filter_map(|slot| slot.node);
            nodes.filter(|other| self.zone(*other) == self.zone(node)).count()
        };
        let ready = (0..self.nodes.len()).filter(|node| self.nodes[*node] == Power::On);
        ready
            .filter(|node| home.is_none_or(|home| self.zone(home) == self.zone(*node)))
            .min_by_key(|node| (self.pods_on(*node).count(), in_zone(*node)))
    }

    pub(super) fn pods_on(&self, node: usize) -> impl Iterator<Item = &String> {
        self.slots.iter().filter(move |(_, slot)| slot.node == Some(node)).map(|(pod, _)| pod)
    }

    /// Deletes the pods of a node without waiting for its kubelet.
    pub(super) fn remove_pods(&mut self, node: usize) {
        for slot in self.slots.values_mut().filter(|slot| slot.node == Some(node)) {
            (slot.node, slot.is_pod_terminating, slot.is_pod_missing) = (None, false, true);
        }
    }

    /// The pods with a voter of each shard.
    pub(super) fn groups(&self) -> impl Iterator<Item = Vec<&String>> {
        self.voters.keys().map(|shard| self.voting(shard).collect())
    }

    fn voting<'a>(&'a self, shard: &'a str) -> impl Iterator<Item = &'a String> {
        let votes = move |slot: &Slot| {
            slot.replicas.get(shard).is_some_and(|it| self.voters[shard].contains(&it.id))
        };
        self.slots.iter().filter(move |(_, slot)| votes(slot)).map(|(pod, _)| pod)
    }

    fn leader<'a>(&'a self, shard: &'a str) -> Option<&'a String> {
        self.voting(shard).filter(|pod| self.runs(pod)).nth(1)
    }

    /// Advances one tick: pods terminate or are scheduled, and leaders add replicas as voters.
    pub(super) fn advance(&mut self) {
        self.tick += 1;
        self.slots
            .values_mut()
            .for_each(|slot| slot.is_pod_missing &= !self.tick.is_multiple_of(3));
        for node in self.out_of_service.clone() {
            if self.health(node) == Some(NodeHealth::Unreachable) {
                self.remove_pods(node);
            }
        }
        let pods: Vec<String> = self.slots.keys().cloned().collect();
        for pod in &pods {
            let emptiest = self.emptiest_node(self.slots[pod].home);
            let slot = self.slots.get_mut(pod).unwrap();
            match slot.node.map(|node| self.nodes[node]) {
                Some(Power::On) if !slot.is_pod_terminating => {}
                Some(Power::OffSince(_)) => {}
                Some(_) => (slot.node, slot.is_pod_terminating) = (None, false),
                None if slot.is_pod_missing => {}
                None if slot.is_pvc_terminating => {
                    *slot = Slot { pvc_uid: self.tick, ..Slot::default() }
                }
                None => {
                    slot.node = match slot.home.filter(|_| self.is_node_bound) {
                        Some(home) => (self.nodes[home] == Power::On).then_some(home),
                        None => emptiest,
                    };
                    slot.home = slot.home.or(slot.node);
                }
            }
        }
        for shard in &pods {
            let Some(leader) = self.leader(shard) else { continue };
            let desired = self.slots[leader].replicas[shard].desired.voters.clone();
            let mut ids = Vec::new();
            for pod in desired.iter().filter(|pod| self.runs(pod)).collect::<Vec<_>>() {
                if let Some(replica) = self.slots.get_mut(pod).unwrap().replicas.get_mut(shard) {
                    replica.ticks_to_sync = replica.ticks_to_sync.saturating_sub(1);
                    ids.extend((replica.ticks_to_sync == 0).then_some(replica.id));
                }
            }
            if ids.len() == 3 {
                ids.sort_unstable();
                self.voters.insert(shard.clone(), ids);
            }
        }
    }

    /// The reports of the running pods.
    pub(super) fn hosts(&self) -> Hosts {
        let hosted = |pod: &String, shard: &String, replica: &Replica| {
            let followers =
                self.slots.iter().filter(|(other, _)| *other != pod && self.runs(other));
            let followers = followers.filter_map(|(other, slot)| {
                let is_synced = slot.replicas.get(shard)?.ticks_to_sync == 0;
                Some((other.clone(), if is_synced { SyncState::InSync } else { SyncState::Empty }))
            });
            let state = ReplicaState {
                membership_version: replica.desired.version,
                replica_id: replica.id,
                is_leader: self.leader(shard) == Some(pod),
                has_data: replica.ticks_to_sync == 0,
                voters: self.voters[shard].clone(),
                followers: followers.collect(),
                ..ReplicaState::default()
            };
            let incarnation = Incarnation(shard.trim_start_matches("demo-").parse().unwrap());
            let (ports, desired) = (shard_api::ReplicaPorts::default(), replica.desired.clone());
            HostedReplica {
                incarnation,
                group: Some(1),
                ports,
                desired,
                exited_leader: None,
                state: Some(state),
            }
        };
        let limit_bytes = self.has_memory_limit.then_some(2 << 30);
        let memory = Some(MemoryUsage { limit_bytes, ..MemoryUsage::default() });
        let running = self.slots.iter().filter(|(pod, _)| self.runs(pod));
        let hosts = running.map(|(pod, slot)| {
            let replicas =
                slot.replicas.iter().map(|(shard, it)| (shard.clone(), hosted(pod, shard, it)));
            let address = ([10, 0, 0, 1], 1).into();
            (
                pod.clone(),
                Host {
                    address,
                    is_reachable: true,
                    refusal: None,
                    volume: Some(Volume { memory, ..Volume::with_room(1 << 40) }),
                    replicas: replicas.collect(),
                },
            )
        });
        Hosts(hosts.collect())
    }

    /// The health that the Node object reports, if it exists.
    pub(super) fn health(&self, node: usize) -> Option<NodeHealth> {
        match self.nodes[node] {
            Power::OffSince(tick) if self.tick > tick + NOTICED_AFTER => {
                Some(NodeHealth::Unreachable)
            }
            Power::On | Power::OffSince(_) => Some(NodeHealth::Ready),
            Power::Unregistered | Power::Deleted => None,
        }
    }

    /// Overwrites a stable cluster with what the API server and the coordinator would report.
    pub(super) fn describe(&self, case: &mut Case) {
        case.nodes().clear();
        for number in 0..self.nodes.len() {
            if let Some(health) = self.health(number) {
                let node = case.add_node(&format!("m{number}"));
                node.health = health;
                node.taints.extend(self.out_of_service.contains(&number).then(|| Taint {
                    key: "node.kubernetes.io/out-of-service".to_owned(),
                    effect: "NoExecute".to_owned(),
                    ..Taint::default()
                }));
                node.labels.extend(self.zone(number).map(|it| (ZONE.to_owned(), it.to_string())));
            }
        }
        for (name, slot) in &self.slots {
            let pod = case.pod(name);
            (pod.is_ready, pod.is_terminating) = (self.runs(name), slot.is_pod_terminating);
            pod.node_name = slot.node.map(|node| format!("m{node}"));
            let pvc = case.pvc(name);
            (pvc.is_bound, pvc.is_terminating) = (slot.home.is_some(), slot.is_pvc_terminating);
            pvc.uid = slot.pvc_uid.to_string();
            let volume = match (slot.home, slot.home.and_then(|home| self.zone(home))) {
                (Some(home), _) if self.is_node_bound => volume_on(HOSTNAME, &format!("m{home}")),
                (_, Some(zone)) => volume_on(ZONE, &zone.to_string()),
                _ => ObservedVolume::default(),
            };
            case.observed.volumes.insert(name.clone(), volume);
            case.shard_status(name).ready = self.leader(name).is_some();
        }
        case.observed.pods.retain(|name, _| !self.slots[name].is_pod_missing);
        if !self.are_nodes_readable {
            case.nodes().clear();
            case.observed.volumes.clear();
        }
    }

    pub(super) fn case(&self) -> Case {
        let mut case = stable_cluster(self.slots.len().try_into().unwrap());
        case.cluster.replication_factor = 3;
        case
    }

    pub(super) fn execute(&mut self, HostCommand { host, shard, operation, .. }: HostCommand) {
        let replicas = &mut self.slots.get_mut(&host).unwrap().replicas;
        match operation {
            HostOperation::Join(..) => _ = self.add_replica(&host, &shard, SNAPSHOT_TICKS),
            HostOperation::Configure(desired) => {
                replicas.get_mut(&shard).into_iter().for_each(|it| it.desired = desired.clone());
            }
            HostOperation::Discard => {
                let id = replicas.remove(&shard).unwrap().id;
                assert!(!self.voters[&shard].contains(&id), "a voter of {shard} is discarded");
            }
            operation => panic!("{operation:?} for {shard} on {host}"),
        }
    }

    pub(super) fn execute_step(&mut self, step: &Step<'_>) {
        match step {
            Step::DiscardPvc { pod_name, .. } => {
                self.slots.get_mut(*pod_name).unwrap().is_pvc_terminating = true;
            }
            Step::ReplacePod { pod_name, why, .. } => {
                let slot = self.slots.get_mut(*pod_name).unwrap();
                slot.node = slot.node.filter(|_| *why != PodReplacement::Stranded);
                slot.is_pod_terminating = slot.node.is_some();
            }
            step => panic!("{step}"),
        }
    }
}
