//! Pure. What the operator has seen of one cluster: pods, volume claims, the StatefulSet.

mod copies;
mod machines;

use std::collections::{BTreeMap, BTreeSet};

use crd::names::{CLUSTER_ID_LABEL, NODE_HTTP_PORT, NODE_PEER_PORT, NODE_RESP_PORT};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod, PodStatus};
use kube::ResourceExt;
use node_api::ServerAddresses;

pub(crate) use self::copies::{CopyFacts, GroupFacts};
pub(crate) use self::machines::{MachineFacts, ZONE};
use crate::quantity::bytes;

/// On the claim of a server that retired: `<incarnation>`; `unused` if it never joined. No other
/// claim that ever had a volume is deleted.
pub(crate) const RETIRED: &str = "ringkv.dev/retired";

/// A server that is killed comes back; one that ends so often does not by itself.
const CRASHES_TOLERATED: i32 = 2;

const REVISION_LABEL: &str = "controller-revision-hash";

/// What is there of one cluster, the custom resource aside.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Facts {
    pub(crate) stateful_set: Option<SetFacts>,
    /// Server pods by name.
    pub(crate) pods: BTreeMap<String, PodFacts>,
    /// Volume claims by the name of the server.
    pub(crate) claims: BTreeMap<String, ClaimFacts>,
    /// Routers that answer clients.
    pub(crate) routers_available: i32,
    /// Those of all servers and routers, also of pods that end.
    pub(crate) images: BTreeSet<String>,
    /// The nodes of Kubernetes by name, where the operator may see them.
    pub(crate) machines: BTreeMap<String, MachineFacts>,
    /// What the pods say themselves.
    pub(crate) copies: CopyFacts,
}

/// The StatefulSet of the servers.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SetFacts {
    pub(crate) resource_version: Option<String>,
    pub(crate) replicas: i32,
    /// The revision of the present template, once the StatefulSet controller has seen it.
    pub(crate) update_revision: Option<String>,
    /// What its claim template asks for; it cannot be changed.
    pub(crate) claim_size: Option<String>,
}

/// The pod of a server.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PodFacts {
    pub(crate) uid: String,
    pub(crate) revision: String,
    pub(crate) is_ready: bool,
    pub(crate) is_terminating: bool,
    pub(crate) address: Option<String>,
    /// Whether its process runs at this moment.
    pub(crate) is_running: bool,
    /// Whether its process has read what its volume holds: from then on it answers probes.
    pub(crate) is_started: bool,
    /// Why it does not run: not scheduled, no image, crashes.
    pub(crate) trouble: Option<String>,
    /// Whether it is not ready in a way that a new volume on another machine could mend.
    pub(crate) is_stuck: bool,
    pub(crate) machine: Option<String>,
    /// Where Kubernetes labels pods with it.
    pub(crate) zone: Option<String>,
}

/// The volume claim of a server.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClaimFacts {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    pub(crate) is_terminating: bool,
    /// Whether it ever had a volume.
    pub(crate) is_bound: bool,
    /// The incarnation that retired on it.
    pub(crate) retired: Option<String>,
    /// The size that is asked for.
    pub(crate) size: String,
    /// The size that its volume has.
    pub(crate) capacity: String,
    /// Why the volume does not get the size that was asked for last, by its driver.
    pub(crate) resize_error: Option<String>,
    /// The cluster whose volume it is.
    pub(crate) cluster_id: Option<String>,
    /// The machine for which it was made.
    pub(crate) machine: Option<String>,
    /// The UIDs of those with whom it goes.
    pub(crate) owners: Vec<String>,
}

impl SetFacts {
    pub(crate) fn of(set: &StatefulSet) -> Self {
        let (metadata, spec) = (&set.metadata, set.spec.as_ref());
        let status = set.status.as_ref();
        let status = status.filter(|status| status.observed_generation == metadata.generation);
        let claim = spec.and_then(|spec| spec.volume_claim_templates.as_ref()?.first());
        Self {
            resource_version: metadata.resource_version.clone(),
            replicas: spec.and_then(|spec| spec.replicas).unwrap_or(0),
            update_revision: status.and_then(|status| status.update_revision.clone()),
            claim_size: claim.map(requested_size),
        }
    }
}

impl PodFacts {
    pub(crate) fn of(pod: &Pod) -> Self {
        let none = PodStatus::default();
        let status = pod.status.as_ref().unwrap_or(&none);
        let mut conditions = status.conditions.iter().flatten();
        let is_ready = conditions.any(|one| one.type_ == "Ready" && one.status == "True");
        let has_ended = matches!(status.phase.as_deref(), Some("Failed" | "Succeeded"));
        let containers = || status.container_statuses.iter().flatten();
        let runs = |one: &ContainerStatus| one.state.as_ref()?.running.as_ref().map(drop);
        Self {
            uid: pod.uid().unwrap_or_default(),
            revision: pod.labels().get(REVISION_LABEL).cloned().unwrap_or_default(),
            is_ready,
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            address: status.pod_ip.clone().filter(|_| !has_ended),
            is_running: containers().any(|one| runs(one).is_some()),
            is_started: containers().any(|one| one.started == Some(true)),
            trouble: trouble(status).filter(|_| !is_ready),
            is_stuck: !is_ready && (pod.metadata.deletion_timestamp.is_some() || is_stuck(status)),
            machine: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
            zone: pod.labels().get(ZONE).cloned(),
        }
    }
}

/// Whether no machine can have its volume, that is not attached, or its own machine has told
/// nothing since it ran.
fn is_stuck(status: &PodStatus) -> bool {
    let unscheduled = trouble(status).unwrap_or_default().to_lowercase();
    let mut conditions = status.conditions.iter().flatten();
    let is_mounted =
        conditions.any(|one| one.type_ == "PodReadyToStartContainers" && one.status == "True");
    let waits = |one: &ContainerStatus| one.state.as_ref()?.waiting.as_ref()?.reason.clone();
    let is_unattached = |one| !is_mounted && waits(one).as_deref() == Some("ContainerCreating");
    let mut containers = status.container_statuses.iter().flatten();
    ["volume node affinity", "volume's node affinity"].iter().any(|it| unscheduled.contains(it))
        || containers.any(|one| is_unattached(one) || one.started == Some(true))
}

/// What keeps a pod from running, in the words of scheduler or kubelet; not what passes by itself.
fn trouble(status: &PodStatus) -> Option<String> {
    let unscheduled = status.conditions.iter().flatten().find(|one| {
        one.type_ == "PodScheduled"
            && one.status == "False"
            && one.reason.as_deref() == Some("Unschedulable")
    });
    if let Some(condition) = unscheduled {
        let why = condition.message.as_deref().unwrap_or("no reason given");
        return Some(format!("it is not scheduled: {why}"));
    }
    status.container_statuses.iter().flatten().find_map(container_trouble)
}

fn container_trouble(container: &ContainerStatus) -> Option<String> {
    let ended = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    if let Some(ended) = ended.filter(|_| container.restart_count >= CRASHES_TOLERATED) {
        let code = ended.exit_code;
        return Some(format!(
            "it keeps ending, with code {code}; kubectl logs --previous says why"
        ));
    }
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.as_deref().filter(|reason| {
        !matches!(*reason, "ContainerCreating" | "PodInitializing" | "CrashLoopBackOff")
    })?;
    Some(match &waiting.message {
        Some(message) => format!("{reason}: {message}"),
        None => reason.to_owned(),
    })
}

impl ClaimFacts {
    pub(crate) fn of(claim: &PersistentVolumeClaim) -> Self {
        let status = claim.status.as_ref();
        let capacity = status.and_then(|status| status.capacity.as_ref()?.get("storage"));
        Self {
            name: claim.name_any(),
            uid: claim.uid().unwrap_or_default(),
            resource_version: claim.resource_version().unwrap_or_default(),
            is_terminating: claim.metadata.deletion_timestamp.is_some(),
            is_bound: claim.spec.as_ref().is_some_and(|spec| spec.volume_name.is_some()),
            retired: claim.annotations().get(RETIRED).cloned(),
            size: requested_size(claim),
            capacity: capacity.map(|size| size.0.clone()).unwrap_or_default(),
            resize_error: resize_error(claim),
            cluster_id: claim.labels().get(CLUSTER_ID_LABEL).cloned(),
            machine: claim.annotations().get("volume.kubernetes.io/selected-node").cloned(),
            owners: claim.owner_references().iter().map(|owner| owner.uid.clone()).collect(),
        }
    }
}

fn requested_size(claim: &PersistentVolumeClaim) -> String {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let size = resources.and_then(|resources| resources.requests.as_ref()?.get("storage"));
    size.map(|size| size.0.clone()).unwrap_or_default()
}

fn resize_error(claim: &PersistentVolumeClaim) -> Option<String> {
    let mut conditions = claim.status.as_ref()?.conditions.iter().flatten();
    let error = conditions.find(|one| {
        one.status == "True" && matches!(&*one.type_, "ControllerResizeError" | "NodeResizeError")
    })?;
    Some(error.message.as_ref().unwrap_or(&error.type_).clone())
}

impl Facts {
    /// The servers with a volume that stays.
    pub(crate) fn with_volume(&self) -> impl Iterator<Item = &String> {
        let stays = |claim: &ClaimFacts| claim.is_bound && !claim.is_terminating;
        self.claims.iter().filter(move |(_, claim)| stays(claim)).map(|(server, _)| server)
    }

    /// Whether a server is on its way to where it can answer: its pod is new, or its process reads
    /// what its volume holds. One that does not get to run is on no way.
    pub(crate) fn is_any_starting(&self) -> bool {
        self.pods.values().any(|pod| {
            !pod.is_ready && !pod.is_started && (pod.is_running || pod.trouble.is_none())
        })
    }

    /// The server pods that are being deleted.
    pub(crate) fn ending(&self) -> impl Iterator<Item = &str> {
        self.pods.iter().filter(|(_, pod)| pod.is_terminating).map(|(name, _)| name.as_str())
    }

    /// Whether time, or a machine that is added, may make something due for copies.
    pub(crate) fn wait_for_copies(&self) -> bool {
        let is_any_stuck = self.pods.values().any(|pod| pod.is_stuck);
        self.copies.are_in_use
            && (is_any_stuck || !self.copies.are_settled() || !self.crowded().is_empty())
    }

    /// The size of the largest volume, as its claim has it.
    pub(crate) fn largest_volume(&self) -> Option<&str> {
        let sizes = self.claims.values().filter(|one| !one.is_terminating);
        let sizes = sizes.filter_map(|one| Some((bytes(&one.capacity)?, &*one.capacity)));
        sizes.max().map(|(_, size)| size)
    }

    /// Whether the server of every volume has an address. Without a ring document nothing may be
    /// concluded before: any volume may have the latest, and any may have data.
    pub(crate) fn all_volumes_answer(&self) -> bool {
        let has_address = |server| self.pods.get(server).is_some_and(|pod| pod.address.is_some());
        self.with_volume().all(has_address)
    }

    /// Where each server is reached whose pod has an address.
    pub(crate) fn addresses(&self) -> BTreeMap<String, ServerAddresses> {
        let reached = self.pods.iter().filter_map(|(name, pod)| {
            let ip = pod.address.as_ref()?;
            let host = if ip.contains(':') { format!("[{ip}]") } else { ip.clone() };
            let at = |port: u16| format!("{host}:{port}");
            let (resp, http, peer) = (at(NODE_RESP_PORT), at(NODE_HTTP_PORT), at(NODE_PEER_PORT));
            Some((name.clone(), ServerAddresses { resp, http, peer }))
        });
        reached.collect()
    }
}

#[cfg(test)]
mod tests;
