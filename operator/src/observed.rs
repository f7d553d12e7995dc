//! Pure. The observed state of one cluster: its pods, PVCs, StatefulSet, nodes, replicas and Jobs.

mod access;
mod jobs;
mod nodes;
mod peers;
mod replication;
mod rollout;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use crd::names::{
    CLUSTER_ID_LABEL, Component, STORAGE_HTTP_PORT, STORAGE_PEER_PORT, STORAGE_RESP_PORT,
};
use crd::{ExitReport, PodSettings};
use handoff::ClusterId;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt;
use rebalance::Upgrade;
use ring::ClusterVersion;
use shard_api::ShardAddresses;
use shard_api::health::Findings;

pub(crate) use self::access::{ALLOW_ANONYMOUS, ObservedAccess};
pub(crate) use self::jobs::{
    JobPod, JobState, LingeringPod, ObservedArchiver, ObservedCronJob, ObservedJob, ObservedJobs,
    SECRETS_HASH, SPEC_HASH, STORAGE_TAG, URL_OPTION, http_address,
};
pub(crate) use self::nodes::{NodeHealth, ObservedNode, ZONE};
pub(crate) use self::peers::{Activity, Peer};
pub(crate) use self::replication::{ObservedGroup, ObservedReplication};
pub(crate) use self::rollout::{ObservedRollout, is_rolled_out};
pub(crate) use self::volumes::{KeepReason, ObservedVolume, ReplacementCause, VolumeDecision};
use crate::factor::FactorDelay;
use crate::pvc_metadata::PvcMetadata;
use crate::quantity::bytes;
use crate::quota::Demand;
use crate::verdict::Verdict;

/// The annotation on the PVC of a retired shard, which has left the ring and holds no data.
/// Its value is the shard's incarnation (the ID of its volume), or `unused` if the shard never
/// joined. Other PVCs are deleted only by the rule in [`crate::replicas::healing`].
pub(crate) const RETIRED: &str = "ringkv.dev/retired";

/// The annotation with the operator's last expansion of a PVC, as `<size>@<Unix seconds>`.
pub(crate) const EXPANSION: &str = "ringkv.dev/expansion";

/// The annotation that `kubectl rollout restart` sets on a pod template.
pub(crate) const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";

/// The annotation of the StatefulSet with the newest ring format that its image reads. The
/// operators of 0.5.0 and earlier do not write it, and remove it after a rollback.
pub(crate) const RING_FORMAT: &str = "ringkv.dev/ring-format";

/// A container counts as crash-looping after this many restarts.
const CRASH_LOOP_RESTARTS: i32 = 2;

/// Exit codes that indicate a node reboot or shutdown rather than a crash.
const EXTERNAL_EXIT_CODES: [i32; 3] = [0, 137, 255];
/// The finalizer that Kubernetes removes from a PVC once no pod uses it.
const PVC_PROTECTION: &str = "kubernetes.io/pvc-protection";

/// The kubelet replaces the API token of a pod within this many seconds.
const TOKEN_LIFETIME: i64 = 3_600;

const REVISION_LABEL: &str = "controller-revision-hash";

/// The observed state of one cluster, apart from the KvCluster itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedState {
    pub(crate) stateful_set: Option<ObservedStatefulSet>,
    /// Storage pods by name.
    pub(crate) pods: BTreeMap<String, ObservedPod>,
    /// PVCs by pod name.
    pub(crate) pvcs: BTreeMap<String, ObservedPvc>,
    pub(crate) routers_available: i32,
    /// The HTTP addresses of the routers that receive clients, by pod name.
    pub(crate) routers: BTreeMap<String, SocketAddr>,
    /// The problems that those routers report. They appear in the status, but affect no plan.
    pub(crate) findings: Findings,
    /// Whether the routers' Deployment has finished its rollout.
    pub(crate) are_routers_current: bool,
    /// The number of available pods that hold nodes during hibernation, if their Deployment exists.
    pub(crate) placeholders: Option<i32>,
    /// The images of all storage pods and routers, including terminating ones.
    pub(crate) images: BTreeSet<String>,
    pub(crate) rollout: ObservedRollout,
    pub(crate) access: ObservedAccess,
    /// The outcome of the check before a rollout.
    pub(crate) verdict: Verdict,
    /// The decision of the rollback window, once there is a ring.
    pub(crate) upgrade: Option<Upgrade>,
    /// The components that have a pod whose API token has been revoked.
    pub(crate) revoked_tokens: Vec<Component>,
    /// Nodes by name. Empty if the operator may not read them.
    pub(crate) nodes: Arc<BTreeMap<String, ObservedNode>>,
    /// PersistentVolumes by pod name. Empty if the operator may not read them.
    pub(crate) volumes: BTreeMap<String, ObservedVolume>,
    /// Whether each StorageClass allows expansion. `None` if they cannot be read.
    pub(crate) storage_classes: Option<Arc<BTreeMap<String, bool>>>,
    /// Whether the stored status has a `pendingStorageClass`.
    pub(crate) is_changing_class: bool,
    /// The pod of the stored operation.
    pub(crate) replaced_pod: Option<String>,
    /// Why the replication factor is not yet the one that the spec asks for.
    pub(crate) factor_delay: Option<FactorDelay>,
    /// The size in bytes to which the volumes must grow, because one has been short of space.
    pub(crate) growth: Option<u128>,
    /// Whether the nodes and volumes may be outdated or incomplete because a watch is failing. If
    /// so, they must not be used to move a pod or to delete a PVC.
    pub(crate) is_infrastructure_stale: bool,
    /// The nodes that were found to have room for another storage pod.
    pub(crate) nodes_with_room: BTreeSet<String>,
    /// The state of the replicas, as the storage pods report it.
    pub(crate) replication: ObservedReplication,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedStatefulSet {
    pub(crate) uid: String,
    pub(crate) resource_version: Option<String>,
    pub(crate) replicas: i32,
    /// The revision of the current pod template, once the StatefulSet controller has observed it.
    pub(crate) update_revision: Option<String>,
    /// The image in that template.
    pub(crate) image: Option<String>,
    /// The newest cluster version that the image supports, according to [`RING_FORMAT`].
    pub(crate) supported_version: Option<ClusterVersion>,
    /// What a quota would charge for a pod from that template.
    pub(crate) demand: Demand,
    /// The node selector, affinity and tolerations of that template.
    pub(crate) scheduling: PodSettings,
    /// The size in the PVC template, which is immutable.
    pub(crate) pvc_size: Option<String>,
    /// The storage class in that template.
    pub(crate) pvc_class: Option<String>,
    pub(crate) pvc_metadata: PvcMetadata,
    /// The value of [`RESTARTED_AT`] in the pod template.
    pub(crate) restarted_at: Option<String>,
    pub(crate) is_terminating: bool,
}

/// The observed state of a storage pod.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedPod {
    pub(crate) uid: String,
    pub(crate) revision: String,
    pub(crate) image: Option<String>,
    pub(crate) demand: Demand,
    pub(crate) is_ready: bool,
    pub(crate) is_terminating: bool,
    /// When it was created or, if it is terminating, is due to end, in Unix seconds.
    pub(crate) changed_at: i64,
    pub(crate) address: Option<String>,
    /// Whether the storage container is running.
    pub(crate) is_running: bool,
    /// Whether the startup probe has passed, which means that recovery has finished.
    pub(crate) is_started: bool,
    /// Whether it watches a KvCluster in another namespace, because it was restored from there.
    pub(crate) is_foreign: bool,
    /// Why the pod cannot run: it is unschedulable, cannot pull its image, or keeps crashing.
    pub(crate) failure: Option<String>,
    /// The other cluster that its volume belongs to, if that is why it has exited.
    pub(crate) volume_cluster_id: Option<ClusterId>,
    pub(crate) node_name: Option<String>,
    /// The pod's zone, if Kubernetes labels pods with it.
    pub(crate) zone: Option<String>,
    /// The value of [`RESTARTED_AT`].
    pub(crate) restarted_at: Option<String>,
}

/// The observed state of a storage pod's PVC.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ObservedPvc {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    pub(crate) is_terminating: bool,
    /// Whether it has ever been bound to a volume.
    pub(crate) is_bound: bool,
    /// Whether it asks for existing data: a snapshot, a clone, or a volume with certain labels.
    pub(crate) has_source: bool,
    /// The value of the [`RETIRED`] annotation.
    pub(crate) retired_annotation: Option<String>,
    /// The name of its storage class.
    pub(crate) class: Option<String>,
    /// The requested size.
    pub(crate) size: String,
    /// The actual size of its volume.
    pub(crate) capacity: String,
    /// The storage driver's error for the last expansion, if that failed.
    pub(crate) resize_error: Option<String>,
    /// The state of an unfinished expansion, and its start in Unix seconds.
    pub(crate) pending_resize: Option<(String, i64)>,
    /// The ID of the cluster that it was created for.
    pub(crate) cluster_id: Option<String>,
    /// The name of its PersistentVolume.
    pub(crate) volume: Option<String>,
    /// Whether Kubernetes reports that its PersistentVolume no longer exists.
    pub(crate) is_lost: bool,
    /// The finalizers of other controllers, which delay its deletion.
    pub(crate) finalizers: Vec<String>,
    /// The UIDs of its owners.
    pub(crate) owners: Vec<String>,
    pub(crate) metadata: PvcMetadata,
}

impl ObservedStatefulSet {
    pub(crate) fn of(set: &StatefulSet) -> Self {
        let (metadata, spec) = (&set.metadata, set.spec.as_ref());
        let status = set.status.as_ref();
        let status = status.filter(|status| status.observed_generation == metadata.generation);
        let pvc = spec.and_then(|spec| spec.volume_claim_templates.as_ref()?.first());
        let template = spec.and_then(|spec| spec.template.spec.as_ref());
        let annotations = spec.and_then(|it| it.template.metadata.as_ref()?.annotations.as_ref());
        let format = set.annotations().get(RING_FORMAT).and_then(|it| it.parse().ok());
        Self {
            uid: set.uid().unwrap_or_default(),
            resource_version: metadata.resource_version.clone(),
            replicas: spec.and_then(|spec| spec.replicas).unwrap_or(0),
            update_revision: status.and_then(|status| status.update_revision.clone()),
            image: template.and_then(|spec| rollout::image(spec, Component::Storage)),
            supported_version: format.map(ClusterVersion::from_number),
            demand: template.map(Demand::of).unwrap_or_default(),
            scheduling: template.map(rollout::scheduling).unwrap_or_default(),
            pvc_size: pvc.map(requested_size),
            pvc_class: pvc.and_then(storage_class),
            pvc_metadata: pvc.map(|pvc| PvcMetadata::of(&pvc.metadata)).unwrap_or_default(),
            restarted_at: annotations.and_then(|all| all.get(RESTARTED_AT)).cloned(),
            is_terminating: metadata.deletion_timestamp.is_some(),
        }
    }
}

impl ObservedPod {
    pub(crate) fn of(pod: &Pod) -> Self {
        let none = PodStatus::default();
        let status = pod.status.as_ref().unwrap_or(&none);
        let mut conditions = status.conditions.iter().flatten();
        let is_ready = conditions.any(|one| one.type_ == "Ready" && one.status == "True");
        let has_ended = matches!(status.phase.as_deref(), Some("Failed" | "Succeeded"));
        // Ignore sidecars.
        let mut containers = status.container_statuses.iter().flatten();
        let container = containers.find(|one| one.name == Component::Storage.as_str());
        let exit = container.filter(|one| one.started != Some(true)).and_then(exit_report);
        let runs = |one: &ContainerStatus| one.state.as_ref()?.running.as_ref().map(drop);
        let ObjectMeta { creation_timestamp, deletion_timestamp, .. } = &pod.metadata;
        let changed_at = deletion_timestamp.as_ref().or(creation_timestamp.as_ref());
        Self {
            uid: pod.uid().unwrap_or_default(),
            revision: pod.labels().get(REVISION_LABEL).cloned().unwrap_or_default(),
            image: pod.spec.as_ref().and_then(|spec| rollout::image(spec, Component::Storage)),
            demand: pod.spec.as_ref().map(Demand::of).unwrap_or_default(),
            is_ready,
            is_terminating: deletion_timestamp.is_some(),
            changed_at: changed_at.map_or(0, |time| time.0.as_second()),
            address: status.pod_ip.clone().filter(|_| !has_ended),
            is_running: container.and_then(runs).is_some(),
            is_started: container.is_some_and(|one| one.started == Some(true)),
            is_foreign: rollout::is_foreign(pod),
            failure: pod_failure(status).filter(|_| !is_ready),
            volume_cluster_id: exit.and_then(|report| report.volume_cluster_id),
            node_name: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
            zone: pod.labels().get(ZONE).cloned(),
            restarted_at: pod.annotations().get(RESTARTED_AT).cloned(),
        }
    }
}

/// Returns the name and HTTP address of a pod, if it is a router that receives clients.
pub(crate) fn serving_router(pod: &Pod) -> Option<(String, SocketAddr)> {
    let peer = Peer::of(pod).filter(|it| it.component == Component::Router)?;
    let Activity::Serving(address) = peer.activity else { return None };
    (peer.deadline.is_none() && ObservedPod::of(pod).is_ready).then_some((peer.name, address))
}

/// Whether a pod may still have the token of an earlier ServiceAccount with the name of this one.
/// `now` is in Unix seconds.
pub(crate) fn has_revoked_token(pod: &Pod, account: &ObjectMeta, now: i64) -> bool {
    let created = &account.creation_timestamp;
    pod.spec.as_ref().is_some_and(|spec| spec.service_account_name == account.name)
        && pod.metadata.deletion_timestamp.is_none()
        && pod.metadata.creation_timestamp < *created
        && created.as_ref().is_some_and(|time| now < time.0.as_second() + TOKEN_LIFETIME)
}

/// Returns why a pod cannot run, as the scheduler or kubelet reports it. Ignores transient states.
fn pod_failure(status: &PodStatus) -> Option<String> {
    let unscheduled = status.conditions.iter().flatten().find(|one| {
        one.type_ == "PodScheduled"
            && one.status == "False"
            && one.reason.as_deref() == Some("Unschedulable")
    });
    if let Some(condition) = unscheduled {
        let why = condition.message.as_deref().unwrap_or("no reason given");
        return Some(format!("it cannot be scheduled: {why}"));
    }
    status.container_statuses.iter().flatten().find_map(container_failure)
}

fn container_failure(container: &ContainerStatus) -> Option<String> {
    let waiting = container.state.as_ref().and_then(|state| state.waiting.as_ref());
    let backs_off = waiting.and_then(|it| it.reason.as_deref()) == Some("CrashLoopBackOff");
    let ended = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let crash = ended.filter(|ended| {
        backs_off
            || !EXTERNAL_EXIT_CODES.contains(&ended.exit_code)
            || ended.reason.as_deref() == Some("OOMKilled")
    });
    if let Some(ended) = crash.filter(|_| container.restart_count >= CRASH_LOOP_RESTARTS) {
        let code = ended.exit_code;
        return Some(match exit_report(container) {
            Some(report) => format!("it keeps exiting with code {code}: {}", report.error),
            None => format!("it keeps exiting with code {code}; see kubectl logs --previous"),
        });
    }
    let waiting = waiting?;
    let reason = waiting.reason.as_deref().filter(|reason| {
        !matches!(*reason, "ContainerCreating" | "PodInitializing" | "CrashLoopBackOff")
    })?;
    Some(match &waiting.message {
        Some(message) => format!("{reason}: {message}"),
        None => reason.to_owned(),
    })
}

/// Returns what a storage container reported when it last exited. Older images report nothing.
fn exit_report(container: &ContainerStatus) -> Option<ExitReport> {
    let mut states = container.state.iter().chain(&container.last_state);
    let ended = states.find_map(|state| state.terminated.as_ref())?;
    serde_json::from_str(ended.message.as_ref()?).ok()
}

impl ObservedPvc {
    /// Whether it has a volume, or waits for one that is not empty.
    pub(crate) const fn may_hold_data(&self) -> bool {
        self.is_bound || self.has_source
    }

    pub(crate) fn of(pvc: &PersistentVolumeClaim) -> Self {
        let status = pvc.status.as_ref();
        let capacity = status.and_then(|status| status.capacity.as_ref()?.get("storage"));
        let volume = pvc.spec.as_ref().and_then(|spec| spec.volume_name.clone());
        let finalizers = pvc.finalizers().iter().filter(|it| *it != PVC_PROTECTION);
        Self {
            name: pvc.name_any(),
            uid: pvc.uid().unwrap_or_default(),
            resource_version: pvc.resource_version().unwrap_or_default(),
            is_terminating: pvc.metadata.deletion_timestamp.is_some(),
            is_bound: volume.is_some(),
            has_source: pvc.spec.as_ref().is_some_and(|it| {
                it.data_source.is_some() || it.data_source_ref.is_some() || it.selector.is_some()
            }),
            retired_annotation: pvc.annotations().get(RETIRED).cloned(),
            class: storage_class(pvc),
            size: requested_size(pvc),
            capacity: capacity.map(|size| size.0.clone()).unwrap_or_default(),
            resize_error: resize_error(pvc),
            pending_resize: pending_resize(pvc).or_else(|| unanswered_resize(pvc, &capacity?.0)),
            cluster_id: pvc.labels().get(CLUSTER_ID_LABEL).cloned(),
            volume,
            is_lost: status.and_then(|status| status.phase.as_deref()) == Some("Lost"),
            finalizers: finalizers.cloned().collect(),
            owners: pvc.owner_references().iter().map(|owner| owner.uid.clone()).collect(),
            metadata: PvcMetadata::of(&pvc.metadata),
        }
    }
}

fn storage_class(pvc: &PersistentVolumeClaim) -> Option<String> {
    pvc.spec.as_ref()?.storage_class_name.clone()
}

fn requested_size(pvc: &PersistentVolumeClaim) -> String {
    let resources = pvc.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let size = resources.and_then(|resources| resources.requests.as_ref()?.get("storage"));
    size.map(|size| size.0.clone()).unwrap_or_default()
}

fn pending_resize(pvc: &PersistentVolumeClaim) -> Option<(String, i64)> {
    let conditions = || pvc.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let find = |kind| conditions().find(|one| one.status == "True" && one.type_ == kind);
    let pending = find("FileSystemResizePending").or_else(|| find("Resizing"))?;
    let since = pending.last_transition_time.as_ref().map_or(0, |time| time.0.as_second());
    Some((pending.type_.clone(), since))
}

/// An expansion that no driver has taken up leaves no condition.
fn unanswered_resize(pvc: &PersistentVolumeClaim, capacity: &str) -> Option<(String, i64)> {
    let (size, since) = pvc.annotations().get(EXPANSION)?.split_once('@')?;
    let is_pending = bytes(size) == bytes(&requested_size(pvc)) && bytes(capacity) < bytes(size);
    is_pending.then_some(("no driver has responded".to_owned(), since.parse().ok()?))
}

fn resize_error(pvc: &PersistentVolumeClaim) -> Option<String> {
    let mut conditions = pvc.status.as_ref()?.conditions.iter().flatten();
    let error = conditions.find(|one| {
        one.status == "True" && matches!(&*one.type_, "ControllerResizeError" | "NodeResizeError")
    })?;
    Some(error.message.as_ref().unwrap_or(&error.type_).clone())
}

impl ObservedState {
    /// The names of the pods whose PVC may hold data and is not terminating.
    pub(crate) fn pods_with_volume(&self) -> impl Iterator<Item = &String> {
        let stays = |pvc: &ObservedPvc| pvc.may_hold_data() && !pvc.is_terminating;
        self.pvcs.iter().filter(move |(_, pvc)| stays(pvc)).map(|(pod_name, _)| pod_name)
    }

    /// Whether any pod is new or still recovering its data. A pod that cannot run does not count.
    pub(crate) fn is_any_starting(&self) -> bool {
        self.pods.values().any(|pod| {
            !pod.is_ready && !pod.is_started && (pod.is_running || pod.failure.is_none())
        })
    }

    /// Whether all running storage pods and routers have the image of the StatefulSet. An admission
    /// webhook may rewrite their images, so the same revision counts as well.
    pub(crate) fn has_one_image(&self) -> bool {
        let Some(set) = &self.stateful_set else { return false };
        let is_current = |pod: &ObservedPod| {
            pod.image == set.image || set.update_revision.as_ref() == Some(&pod.revision)
        };
        self.images.len() == 1 && self.pods.values().all(is_current)
    }

    /// The names of the terminating storage pods.
    pub(crate) fn terminating_pods(&self) -> impl Iterator<Item = &str> {
        self.pods.iter().filter(|(_, pod)| pod.is_terminating).map(|(name, _)| name.as_str())
    }

    /// Whether replica placement may have work to do once a timer expires or a node is added.
    pub(crate) fn is_placement_pending(&self) -> bool {
        let is_any_unreachable =
            self.pods_with_volume().any(|it| self.is_unreachable(it) && self.pods.contains_key(it));
        !self.replication.groups.is_empty()
            && (is_any_unreachable
                || self.is_infrastructure_stale
                || !self.replication.is_settled()
                || self.replication.shortage().is_some()
                || self.are_zones_lopsided())
    }

    /// Whether a storage pod does not respond to the operator, or does not exist.
    pub(crate) fn is_unreachable(&self, pod: &str) -> bool {
        !self.replication.reachable.contains_key(pod)
    }

    /// The capacity of the smallest volume of these pods, as its PVC reports it.
    pub(crate) fn smallest_volume(&self, pods: &[String]) -> Option<&str> {
        let pvcs = pods.iter().filter_map(|pod| self.pvcs.get(pod));
        let pvcs = pvcs.filter(|one| !one.is_terminating);
        let sizes = pvcs.filter_map(|one| Some((bytes(&one.capacity)?, &*one.capacity)));
        sizes.min().map(|(_, size)| size)
    }

    /// The largest size that a PVC of these pods has both requested and received, in bytes.
    pub(crate) fn largest_volume(&self, pods: &[String]) -> u128 {
        let pvcs = pods.iter().filter_map(|pod| self.pvcs.get(pod));
        pvcs.filter_map(|one| bytes(&one.size).min(bytes(&one.capacity))).max().unwrap_or(0)
    }

    /// Whether the pod of every volume has an address. Without a ring document, nothing may be
    /// decided until then: any volume may hold data, or the latest ring document.
    pub(crate) fn all_volumes_have_address(&self) -> bool {
        let has_address =
            |pod_name| self.pods.get(pod_name).is_some_and(|pod| pod.address.is_some());
        self.pods_with_volume().all(has_address)
    }

    /// The listen addresses of each storage pod that has an IP address.
    pub(crate) fn addresses(&self) -> BTreeMap<String, ShardAddresses> {
        let reached = self.pods.iter().filter_map(|(name, pod)| {
            let ip = pod.address.as_ref()?;
            let host = if ip.contains(':') { format!("[{ip}]") } else { ip.clone() };
            let at = |port: u16| format!("{host}:{port}");
            let (resp, http, peer) =
                (at(STORAGE_RESP_PORT), at(STORAGE_HTTP_PORT), at(STORAGE_PEER_PORT));
            Some((name.clone(), ShardAddresses { resp, http, peer }))
        });
        reached.collect()
    }
}

#[cfg(test)]
mod tests;
