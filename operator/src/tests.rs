//! Fixtures that the tests of several modules share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crd::{FailedJob, KvClusterStatus, SucceededJob};
use handoff::ClusterId;
use http::{Request, Response};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::client::Body;
use rebalance::{ClusterState, ReplicationStatus, ShardRole, ShardStatus, Status};
use ring::{Placement, RingDocument};
use serde_json::{Value, json};
use shard_api::SyncState;

use crate::observed::{
    JobState, ObservedGroup, ObservedJob, ObservedNode, ObservedPod, ObservedPvc, ObservedState,
    ObservedStatefulSet, ObservedVolume,
};
use crate::status::{Pending, Reporter};
use crate::validate::ValidCluster;
use crate::validate::tests::{cluster, valid};
use crate::view::ClusterView;

/// Returns a client whose fake API server maps a method, path and body to a status and a body.
pub(crate) fn client(
    response: impl Fn(&str, &str, Value) -> (u16, Value) + Clone + Send + 'static,
) -> Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let response = response.clone();
        async move {
            let (head, body) = request.into_parts();
            let sent = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
            let (status, response) = response(head.method.as_str(), head.uri.path(), sent);
            let response = Body::from(response.to_string().into_bytes());
            Ok::<_, kube::Error>(Response::builder().status(status).body(response).unwrap())
        }
    });
    Client::new(service, "default")
}

/// Returns a client whose fake API server stores the KvCluster `demo` with this ring document, and
/// applies merge patches to it.
pub(crate) fn api_with_ring(document: Value) -> Client {
    let mut resource = json!(cluster("demo", &json!({})));
    resource["status"]["ring"] = document;
    let resource = Arc::new(Mutex::new(resource));
    client(move |method, _, patch| {
        let mut resource = resource.lock().unwrap();
        if method == "PATCH" {
            merge(&mut resource, patch);
        }
        (200, resource.clone())
    })
}

/// Applies a JSON merge patch (RFC 7386).
pub(crate) fn merge(target: &mut Value, patch: Value) {
    let Value::Object(fields) = patch else { return *target = patch };
    for (name, value) in fields {
        match (target.as_object_mut(), value) {
            (Some(known), Value::Null) => drop(known.remove(&name)),
            (None, Value::Null) => {}
            (_, value) => merge(&mut target[&name], value),
        }
    }
}

/// An error response from the API server.
pub(crate) fn error_response(code: u16) -> (u16, Value) {
    let reason = if code == 404 { "NotFound" } else { "Conflict" };
    (code, json!({ "kind": "Status", "status": "Failure", "code": code, "reason": reason }))
}

pub(crate) fn at(second: i64) -> Time {
    Time(Timestamp::from_second(second).expect("a time"))
}

/// A Job of the cluster `demo`.
pub(crate) fn job(state: JobState) -> ObservedJob {
    let (name, uid, cluster_id) = ("job".to_owned(), "1".to_owned(), ClusterId(7).to_string());
    ObservedJob {
        name,
        uid,
        cluster_id: Some(cluster_id),
        spec_hash: None,
        secrets_hash: None,
        storage_tag: None,
        routers: None,
        pod: None,
        lingering: None,
        obsolete_pods: Vec::new(),
        refusal: None,
        to_colocate: None,
        state,
    }
}

pub(crate) fn succeeded_job(second: i64, id: Option<&str>) -> ObservedJob {
    let (time, id, keys, bytes) = (at(second), id.map(str::to_owned), None, None);
    job(JobState::Succeeded(SucceededJob {
        job: "job".to_owned(),
        time,
        id,
        keys,
        bytes,
        warning: None,
    }))
}

pub(crate) fn failed_job(second: i64, message: &str) -> ObservedJob {
    let (time, message) = (at(second), message.to_owned());
    job(JobState::Failed(FailedJob { job: "job".to_owned(), time, message }))
}

/// The current revision of the storage pods.
pub(crate) const REVISION: &str = "demo-new";

/// The state of a cluster named `demo`. Each test changes the parts that it is about.
#[derive(Clone)]
pub(crate) struct Case {
    pub(crate) cluster: ValidCluster,
    pub(crate) observed: ObservedState,
    pub(crate) document: Option<RingDocument>,
    /// The coordinator's status. It has the desired members, unless a test sets others.
    pub(crate) ring: Status,
}

pub(crate) fn pod_name(ordinal: i32) -> String {
    format!("demo-{ordinal}")
}

/// A fixed incarnation derived from the ordinal: 7 for `demo-7`.
pub(crate) fn incarnation(pod_name: &str) -> String {
    format!("{:0>32}", pod_name.trim_start_matches("demo-"))
}

/// A stable, unreplicated cluster with this many shards.
pub(crate) fn stable_cluster(shards: i32) -> Case {
    let all: Vec<(String, String)> =
        (0..shards).map(|one| (pod_name(one), incarnation(&pod_name(one)))).collect();
    let members = all.iter().map(|(name, id)| (&**name, &**id));
    let document = RingDocument::bootstrap(&"a".repeat(32), Placement::Classic, 10, members);
    let revision = Some(REVISION.to_owned());
    let set = ObservedStatefulSet {
        replicas: shards,
        update_revision: revision,
        ..ObservedStatefulSet::default()
    };
    let mut case = Case {
        cluster: valid(&json!({ "replicas": shards, "storage": { "size": "1Gi" } })),
        observed: ObservedState {
            stateful_set: Some(set),
            routers_available: 1,
            are_routers_current: true,
            ..ObservedState::default()
        },
        document: Some(document.expect("a document").bootstrapped()),
        ring: Status { state: ClusterState::Converged, ..Status::default() },
    };
    for (name, _) in all {
        case.add_shard(&name, ShardRole::Member);
    }
    case
}

/// A stable, replicated cluster with pod N on node `mN`. Volumes can follow their pods.
pub(crate) fn replicated_cluster(shards: i32) -> Case {
    let mut case = stable_cluster(shards);
    (case.cluster.replication_factor, case.observed.replication.is_enabled) = (3, true);
    for number in 0..shards {
        let desired: Vec<_> = (0..3).map(|next| pod_name((number + next) % shards)).collect();
        let hosts = desired.iter().map(|host| (host.clone(), SyncState::InSync)).collect();
        let (leader, settled) = (Some(pod_name(number)), true);
        let status = ReplicationStatus {
            desired: 3,
            in_sync: 3,
            leader,
            hosts,
            settled,
            ..Default::default()
        };
        let group = ObservedGroup {
            status,
            desired_hosts: desired,
            n_voters: 3,
            n_present: 3,
            ..ObservedGroup::default()
        };
        case.observed.replication.groups.insert(pod_name(number), group);
        case.observed.replication.reachable.insert(pod_name(number), 3);
        case.add_node(&format!("m{number}"));
        case.observed.volumes.insert(pod_name(number), ObservedVolume::default());
        case.pod(&pod_name(number)).node_name = Some(format!("m{number}"));
    }
    case
}

/// A volume that only nodes with this label can use.
pub(crate) fn volume_on(key: &str, value: &str) -> ObservedVolume {
    let term = json!({ "matchExpressions": [{ "key": key, "operator": "In", "values": [value] }] });
    let affinity = serde_json::from_value(json!({ "nodeSelectorTerms": [term] })).unwrap();
    ObservedVolume { affinity, attach_error: None }
}

pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

impl ClusterView<'_> {
    pub(crate) fn status(
        self,
        pending: Pending,
        before: &KvClusterStatus,
        now: &Time,
    ) -> KvClusterStatus {
        Reporter::new(self, pending, before, now).status()
    }
}

impl Case {
    /// Adds a node that is ready and has room.
    pub(crate) fn add_node(&mut self, name: &str) -> &mut ObservedNode {
        self.observed.nodes_with_room.insert(name.to_owned());
        let node = self.nodes().entry(name.to_owned()).or_default();
        node.labels.insert(HOSTNAME.to_owned(), name.to_owned());
        node
    }

    /// Sets the state of all replicas on this pod.
    pub(crate) fn set_replicas_on(&mut self, pod: &str, state: SyncState) {
        for ObservedGroup { status, n_present, .. } in self.observed.replication.groups.values_mut()
        {
            status.hosts.entry(pod.to_owned()).and_modify(|known| *known = state);
            status.in_sync = status.hosts.values().filter(|it| **it == SyncState::InSync).count();
            *n_present = status.hosts.values().filter(|it| **it != SyncState::Unreachable).count();
            status.settled = status.in_sync == 3;
        }
    }

    pub(crate) fn nodes(&mut self) -> &mut BTreeMap<String, ObservedNode> {
        Arc::make_mut(&mut self.observed.nodes)
    }

    pub(crate) fn node(&mut self, name: &str) -> &mut ObservedNode {
        self.nodes().get_mut(name).expect("a node")
    }

    /// Adds a ready shard with its pod and a bound PVC.
    pub(crate) fn add_shard(&mut self, pod_name: &str, role: ShardRole) {
        let pod = ObservedPod {
            revision: REVISION.to_owned(),
            is_ready: true,
            address: Some("10.0.0.1".to_owned()),
            ..ObservedPod::default()
        };
        self.observed.pods.insert(pod_name.to_owned(), pod);
        let pvc = ObservedPvc {
            name: format!("data-{pod_name}"),
            is_bound: true,
            size: "1Gi".to_owned(),
            cluster_id: Some(self.cluster.id.to_string()),
            ..ObservedPvc::default()
        };
        self.observed.pvcs.insert(pod_name.to_owned(), pvc);
        self.ring.shards.push(ShardStatus {
            name: pod_name.to_owned(),
            incarnation: Some(incarnation(pod_name)),
            ready: true,
            role,
            ring_share: 0.5,
            ..ShardStatus::default()
        });
    }

    pub(crate) fn shard_status(&mut self, pod_name: &str) -> &mut ShardStatus {
        self.ring.shards.iter_mut().find(|one| one.name == pod_name).expect("a shard")
    }

    pub(crate) fn pod(&mut self, pod_name: &str) -> &mut ObservedPod {
        self.observed.pods.get_mut(pod_name).expect("a pod")
    }

    pub(crate) fn pvc(&mut self, pod_name: &str) -> &mut ObservedPvc {
        self.observed.pvcs.get_mut(pod_name).expect("a PVC")
    }

    /// Describes the planned steps.
    pub(crate) fn steps(&self) -> Vec<String> {
        self.view(|view| view.plan().steps.iter().map(ToString::to_string).collect())
    }

    pub(crate) fn report<T>(&self, inspect: impl FnOnce(&Reporter<'_>) -> T) -> T {
        let before = KvClusterStatus::default();
        self.view(|view| inspect(&Reporter::new(view, Pending::default(), &before, &at(1))))
    }

    /// Plans and reports as a reconcile does, and replaces `status` with the next one.
    pub(crate) fn reconcile(&self, status: &mut KvClusterStatus, second: i64) {
        let mut case = self.clone();
        case.observed.replaced_pod = status.operation.as_ref().and_then(|it| it.pod.clone());
        *status =
            case.view(|view| view.status(Pending::of(&view.plan(), false), status, &at(second)));
    }

    pub(crate) fn view<T>(&self, inspect: impl FnOnce(ClusterView<'_>) -> T) -> T {
        let mut ring = self.ring.clone();
        if ring.desired_members.is_empty() {
            ring.desired_members = (0..self.cluster.spec.replicas).map(pod_name).collect();
        }
        let (cluster, observed, document) = (&self.cluster, &self.observed, self.document.as_ref());
        inspect(ClusterView { cluster, observed, document, ring: &ring })
    }
}
