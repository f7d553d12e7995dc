use std::sync::Arc;

use crd::api::{ClusterName, api_resource};
use handoff::Incarnation;
use kube::core::DynamicObject;
use ring::RingDocument;
use serde_json::{Value, json};
use shard_api::{
    DesiredMembership, Host, HostedReplica, Hosts, LastBackup, ReplicaPorts, ReplicaState,
    SyncState,
};

use super::*;
use crate::kubernetes::watch_state::ObservedState;

const NAMES: [&str; 3] = ["kv-0", "kv-1", "kv-2"];

pub(crate) fn cluster() -> ClusterName {
    "apps/kv".parse().expect("a name")
}

/// A KvCluster of three shards with this status.
pub(crate) fn observed(status: &Value) -> ObservedState {
    let incarnation = Incarnation(1).to_string();
    let members = NAMES.map(|name| (name, &*incarnation));
    let document = RingDocument::bootstrap(&"a".repeat(32), ring::Placement::Classic, 4, members);
    let data = json!({ "spec": { "replicas": 3 }, "status": status });
    let object = Some(Arc::new(DynamicObject::new("kv", &api_resource()).data(data)));
    let document = Some(Arc::new(document.expect("a ring").bootstrapped()));
    ObservedState { object, document, ..ObservedState::default() }
}

pub(crate) fn condition(kind: &str, status: &str, reason: &str, message: &str) -> Value {
    json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": "2026-01-01T00:00:00Z",
    })
}

/// The reports of the first `n_up` hosts about kv-0. Its own host leads if there is a quorum.
pub(crate) fn hosts(n_up: usize) -> Option<Arc<Hosts>> {
    let up = || NAMES.iter().take(n_up).map(|name| (*name).to_owned());
    let hosts = up().zip(1..).map(|(name, id)| {
        let state = ReplicaState {
            membership_version: 4,
            replica_id: id.into(),
            term: 2,
            is_leader: id == 1 && n_up > 1,
            has_data: true,
            voters: vec![1, 2, 3],
            followers: up().skip(1).map(|name| (name, SyncState::InSync)).collect(),
            ..ReplicaState::default()
        };
        let voters = NAMES.map(String::from).into();
        let replica = HostedReplica {
            incarnation: Incarnation(1),
            group: Some(1),
            ports: ReplicaPorts { http: 7300, ..ReplicaPorts::default() },
            desired: DesiredMembership { version: 4, voters, max_bytes_per_second: None },
            exited_leader: None,
            state: Some(state),
        };
        let (address, replicas) =
            (([10, 0, 0, id], 6401).into(), [("kv-0".into(), replica)].into());
        (name, Host { address, is_reachable: true, refusal: None, volume: None, replicas })
    });
    Some(Arc::new(Hosts(hosts.collect())))
}

/// The survey of a converged cluster.
fn surveyed() -> Status {
    let shard = |name: &str| ShardStatus {
        name: name.into(),
        ready: true,
        role: ShardRole::Member,
        ..ShardStatus::default()
    };
    Status {
        epoch: 2,
        state: ClusterState::Converged,
        shards: NAMES.map(shard).into(),
        desired_members: NAMES.map(String::from).into(),
        ..Status::default()
    }
}

fn status(observed: &ObservedState, surveyed: Status) -> Status {
    Resource::new(&cluster(), observed).status(Some(surveyed))
}

#[test]
fn conditions_can_delay_convergence_but_never_hide_what_the_shards_report() {
    use ClusterState::{Blocked, Converged, Lost, Moving};
    for (condition, surveyed_state, state, reasons) in [
        (condition("Progressing", "False", "AsSpecified", "fine"), Converged, Converged, ""),
        (condition("Available", "True", "AllArcsServed", "fine"), Lost, Lost, ""),
        (condition("Progressing", "True", "Scaling", "3 to 5"), Converged, Moving, "3 to 5"),
        (condition("Progressing", "False", "Blocked", "no node"), Converged, Blocked, "no node"),
        (condition("Degraded", "True", "InvalidSpec", ""), Converged, Blocked, "InvalidSpec"),
        (condition("Degraded", "True", "RestoreBlocked", "no key"), Converged, Blocked, "no key"),
        (condition("Degraded", "True", "ReconcileFailed", "quota"), Converged, Blocked, "quota"),
        (condition("Degraded", "True", "VolumesCannotGrow", "no"), Converged, Blocked, "no"),
        (condition("Progressing", "False", "Paused", "paused"), Converged, Converged, "paused"),
        (condition("Degraded", "True", "SharedMachine", "shared"), Converged, Converged, "shared"),
    ] {
        let observed = observed(&json!({ "conditions": [condition, condition] }));
        let status = status(&observed, Status { state: surveyed_state, ..surveyed() });
        assert_eq!((status.state, &*status.reasons.concat()), (state, reasons), "{condition}");
    }
}

#[test]
fn a_survey_or_status_that_predates_a_change_is_not_converged() {
    let mut observed = observed(&json!({ "observedGeneration": 4 }));
    let of_older_spec = Status { desired_members: vec!["kv-0".into()], ..surveyed() };
    for outdated in [Status { epoch: 1, ..surveyed() }, of_older_spec] {
        assert_eq!(status(&observed, outdated).state, ClusterState::Moving);
    }
    for (generation, state) in [(4, ClusterState::Converged), (5, ClusterState::Moving)] {
        Arc::make_mut(observed.object.as_mut().unwrap()).metadata.generation = Some(generation);
        assert_eq!(status(&observed, surveyed()).state, state);
    }
}

#[test]
fn a_change_to_a_paused_cluster_is_blocked() {
    let paused = condition("Progressing", "False", "Paused", "");
    let mut surveyed = surveyed();
    surveyed.shards[2].role = ShardRole::Leaving;
    let status = status(&observed(&json!({ "conditions": [paused] })), surveyed);
    assert_eq!(status.state, ClusterState::Blocked);
}

#[test]
fn replicas_are_reported_from_the_hosts_alone() {
    let with_hosts =
        |n_up| ObservedState { hosts: hosts(n_up), ..observed(&json!({ "copies": "3/3" })) };
    let group = |n_up| status(&with_hosts(n_up), surveyed()).shards.remove(0).replication.unwrap();
    let (healthy, degraded, lost) = (group(3), group(2), group(1));
    assert_eq!((healthy.in_sync, healthy.desired, healthy.settled), (3, 3, true));
    assert_eq!((degraded.in_sync, degraded.settled), (2, false));
    assert_eq!(degraded.leader.as_deref(), Some("kv-0"));
    assert_eq!(degraded.hosts["kv-2"], SyncState::Unreachable);
    assert_eq!((lost.leader, &*lost.survivor.unwrap().host), (None, "kv-0"));
    assert_eq!(Resource::new(&cluster(), &with_hosts(2)).addresses()["kv-0"].http, "10.0.0.1:7300");
}

#[test]
fn the_operator_explains_only_shards_that_are_still_down() {
    let down =
        |name| json!({ "name": name, "role": "", "ready": false, "share": "", "error": "OOM" });
    let mut surveyed = surveyed();
    for shard in &mut surveyed.shards[1..] {
        (shard.ready, shard.error) = (false, Some("refused".into()));
    }
    let status = status(&observed(&json!({ "servers": [down("kv-0"), down("kv-1")] })), surveyed);
    let errors: Vec<_> = status.shards.iter().map(|shard| shard.error.as_deref()).collect();
    assert_eq!(errors, [None, Some("OOM"), Some("refused")]);
}

#[test]
fn a_malformed_field_does_not_hide_the_others() {
    let time = "1970-01-01T00:00:07Z";
    let job = json!({ "job": "kv-backup-1", "time": time, "bytes": 9 });
    let observed = observed(&json!({
        "servers": 7, "conditions": [{ "odd": 1 }], "rebalance": [],
        "backup": { "enabledTime": time, "lastSuccess": job },
    }));
    assert_eq!(status(&observed, surveyed()), surveyed());
    let backup = Resource::new(&cluster(), &observed).last_backup();
    assert_eq!(backup, Some(LastBackup { finished_ms: 7_000, bytes: Some(9) }));
}
