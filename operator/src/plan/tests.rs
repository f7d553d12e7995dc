use rebalance::{LostVolume, Rebalance, Status};
use serde_json::json;
use shard_api::SyncState;

use super::*;
use crate::observed::{NodeHealth, ObservedState};
use crate::tests::{
    Case, HOSTNAME, REVISION, incarnation, pod_name, replicated_cluster, stable_cluster, volume_on,
};

const OLD: &str = "demo-old";

impl Case {
    /// Removes a shard from the ring document and gives it this role.
    fn left(&mut self, shard: &str, role: ShardRole) {
        let document = self.document.as_mut().expect("a document");
        document.members.retain(|member| member.name != shard);
        self.shard_status(shard).role = role;
    }

    fn pods(&mut self, replicas: i32) {
        self.observed.stateful_set.as_mut().expect("a StatefulSet").replicas = replicas;
    }

    fn retention(&mut self) -> &mut crd::PvcRetentionPolicy {
        &mut self.cluster.spec.pvc_retention_policy
    }

    fn check(&self, members: i32, pods: i32, steps: &[&str]) {
        self.view(|view| {
            let plan = view.plan();
            assert_eq!(plan.members, (0..members).map(pod_name).collect::<Vec<_>>(), "members");
            assert_eq!(plan.n_pods, pods, "pods");
            assert_eq!(plan.steps.iter().map(ToString::to_string).collect::<Vec<_>>(), steps);
        });
    }
}

#[test]
fn a_pvc_that_waits_for_its_snapshot_is_not_taken_for_unused() {
    let mut case = stable_cluster(2);
    let name = "data-demo-2".to_owned();
    let pvc = ObservedPvc { name, is_bound: false, ..case.pvc("demo-1").clone() };
    case.observed.pvcs.insert(pod_name(2), pvc);
    case.check(2, 2, &["annotate retired PVC data-demo-2"]);
    case.pvc("demo-2").has_source = true;
    case.check(2, 2, &[]);
}

#[test]
fn scaling_up_creates_pods_first() {
    let mut case = stable_cluster(3);
    case.check(3, 3, &[]);
    case.cluster.spec.replicas = 5;
    case.check(5, 5, &[]);
    // Pods that were removed by hand are restored.
    case.pods(2);
    case.check(5, 5, &[]);
    case.observed = ObservedState::default();
    case.document = None;
    case.check(5, 5, &[]);
}

#[test]
fn a_leaving_shard_keeps_its_pod_until_it_has_retired_and_its_pvc_is_deleted_last() {
    let mut case = stable_cluster(3);
    case.cluster.spec.replicas = 2;
    case.check(2, 3, &[]);
    case.left("demo-2", ShardRole::Leaving);
    case.check(2, 3, &[]);
    case.shard_status("demo-2").role = ShardRole::Retired;
    case.check(2, 3, &["annotate retired PVC data-demo-2"]);
    case.pvc("demo-2").retired_annotation = Some(incarnation("demo-2"));
    // Nothing is removed before the coordinator has the desired members.
    case.ring.desired_members = (0..3).map(pod_name).collect();
    case.check(2, 3, &[]);
    case.ring.desired_members.clear();
    case.check(2, 2, &[]);
    case.pods(2);
    case.check(2, 2, &[]);
    case.observed.pods.remove("demo-2");
    case.ring.shards.pop();
    case.check(2, 2, &["delete PVC data-demo-2"]);
    case.retention().when_scaled = PvcRetention::Retain;
    case.check(2, 2, &[]);
    case.retention().when_scaled = PvcRetention::Delete;
    case.pvc("demo-2").retired_annotation = None;
    case.check(2, 2, &[]);
}

#[test]
fn a_former_member_that_is_still_listed_keeps_its_pod_even_if_unreachable() {
    let mut case = stable_cluster(3);
    case.cluster.spec.replicas = 2;
    case.document = case
        .document
        .map(|document| document.with_member_removed("demo-2").expect("it is a member"));
    case.shard_status("demo-2").role = ShardRole::Leaving;
    case.shard_status("demo-2").incarnation = None;
    case.observed.pods.remove("demo-2");
    case.check(2, 3, &[]);
}

#[test]
fn a_pvc_created_after_its_pod_was_removed_is_annotated_before_it_is_bound() {
    let mut case = stable_cluster(3);
    case.add_shard("demo-3", ShardRole::Leaving);
    case.ring.shards.pop();
    case.observed.pods.remove("demo-3");
    case.pvc("demo-3").is_bound = false;
    case.check(3, 3, &["annotate retired PVC data-demo-3"]);
    case.pvc("demo-3").retired_annotation = Some(UNUSED.to_owned());
    case.check(3, 3, &["delete PVC data-demo-3"]);
    // Another cluster's PVC is left alone, and so is every PVC until there is a ring document.
    case.pvc("demo-3").retired_annotation = None;
    let id = case.pvc("demo-3").cluster_id.take();
    case.check(3, 3, &[]);
    case.pvc("demo-3").cluster_id = id;
    case.document = None;
    case.check(3, 3, &[]);
}

#[test]
fn a_shard_that_is_desired_again_joins_once_its_pvc_is_no_longer_annotated() {
    let mut case = stable_cluster(3);
    case.left("demo-2", ShardRole::Retired);
    case.pvc("demo-2").retired_annotation = Some(incarnation("demo-2"));
    // If the spec were reverted before the pod exists, nothing would annotate the PVC again.
    case.pods(2);
    case.check(2, 3, &[]);
    case.pods(3);
    case.check(2, 3, &["remove the annotation from PVC data-demo-2"]);
    case.pvc("demo-2").retired_annotation = None;
    case.check(3, 3, &[]);

    let mut case = stable_cluster(4);
    case.pvc("demo-3").is_bound = false;
    case.pvc("demo-3").retired_annotation = Some(UNUSED.to_owned());
    case.check(4, 4, &["remove the annotation from PVC data-demo-3"]);
}

#[test]
fn a_shard_waits_for_its_previous_pvc_to_be_deleted() {
    let mut case = stable_cluster(2);
    case.cluster.spec.replicas = 4;
    case.add_shard("demo-2", ShardRole::Joining);
    case.observed.pods.remove("demo-2");
    case.pvc("demo-2").is_terminating = true;
    let members = vec![pod_name(0), pod_name(1), pod_name(3)];
    case.view(|view| assert_eq!((view.plan().n_pods, view.plan().members), (2, members)));
}

#[test]
fn a_pod_that_never_ran_is_removed_without_waiting() {
    let mut case = stable_cluster(3);
    case.add_shard("demo-3", ShardRole::Leaving);
    case.pods(4);
    case.shard_status("demo-3").incarnation = None;
    case.pod("demo-3").address = None;
    case.pvc("demo-3").retired_annotation = Some(UNUSED.to_owned());
    case.check(3, 3, &[]);
    // The coordinator does not list the shard at all.
    case.ring.shards.pop();
    case.check(3, 3, &[]);
    // Until every range has a known owner, the shard might own one.
    case.ring.state = ClusterState::Blocked;
    case.check(3, 4, &[]);
    case.ring.state = ClusterState::Starting;
    case.check(3, 4, &[]);
}

#[test]
fn the_pvc_of_a_shard_that_never_joined_is_deleted() {
    let mut case = stable_cluster(3);
    case.add_shard("demo-3", ShardRole::Leaving);
    case.pods(4);
    case.shard_status("demo-3").incarnation = None;
    case.check(3, 4, &["annotate retired PVC data-demo-3"]);
    // The coordinator never saw the shard, and the PVC is bound only after its pod is removed.
    case.ring.shards.pop();
    case.pod("demo-3").address = None;
    case.pvc("demo-3").is_bound = false;
    case.check(3, 4, &["annotate retired PVC data-demo-3"]);
    case.pvc("demo-3").retired_annotation = Some(UNUSED.to_owned());
    case.check(3, 3, &[]);
    case.pods(3);
    case.observed.pods.remove("demo-3");
    case.pvc("demo-3").is_bound = true;
    case.check(3, 3, &["delete PVC data-demo-3"]);
    // Another cluster's PVC is left alone.
    case.pvc("demo-3").retired_annotation = None;
    case.pvc("demo-3").cluster_id = None;
    case.check(3, 3, &[]);
    case.pods(4);
    case.check(3, 3, &[]);
}

#[test]
fn pvc_ownership_follows_the_retention_policy() {
    let mut case = stable_cluster(2);
    case.retention().when_deleted = PvcRetention::Delete;
    case.pvc("demo-0").owners = vec![case.cluster.uid.clone()];
    case.check(2, 2, &["set the owner of PVC data-demo-1"]);
    case.pvc("demo-1").is_bound = false;
    case.check(2, 2, &[]);
    case.pod("demo-1").failure = Some("it is not scheduled".to_owned());
    case.check(2, 2, &["set the owner of PVC data-demo-1"]);
    case.retention().when_deleted = PvcRetention::Retain;
    case.check(2, 2, &["remove the owner of PVC data-demo-0"]);
}

#[test]
fn pods_are_removed_from_the_highest_ordinal_down_to_the_first_that_is_needed() {
    let mut case = stable_cluster(5);
    case.cluster.spec.replicas = 2;
    case.retention().when_scaled = PvcRetention::Retain;
    for name in ["demo-2", "demo-4"] {
        case.left(name, ShardRole::Retired);
    }
    case.check(2, 4, &[]);
    case.left("demo-3", ShardRole::Leaving);
    case.check(2, 4, &[]);
    case.shard_status("demo-3").role = ShardRole::Retired;
    case.check(2, 2, &[]);
}

#[test]
fn without_a_ring_document_every_volume_is_read() {
    let mut case = stable_cluster(5);
    case.cluster.spec.replicas = 2;
    case.document = None;
    case.ring = Status::default();
    case.check(2, 5, &[]);
    case.observed.stateful_set = None;
    case.check(2, 5, &[]);
}

#[test]
fn pods_are_replaced_one_at_a_time_the_highest_first() {
    let mut case = stable_cluster(3);
    for ordinal in 0..3 {
        case.pod(&pod_name(ordinal)).revision = OLD.to_owned();
    }
    case.check(3, 3, &["replace pod demo-2"]);
    case.pod("demo-2").is_terminating = true;
    case.check(3, 3, &[]);
    case.view(|view| assert_eq!(view.plan().outdated_pods, 3));
    case.pod("demo-2").is_terminating = false;
    case.pod("demo-2").revision = REVISION.to_owned();
    case.pod("demo-2").is_ready = false;
    case.check(3, 3, &[]);
    case.pod("demo-2").is_ready = true;
    case.shard_status("demo-2").ready = false;
    case.check(3, 3, &[]);
    case.shard_status("demo-2").ready = true;
    case.check(3, 3, &["replace pod demo-1"]);
    case.view(|view| assert_eq!(view.plan().outdated_pods, 2));
    // Deleting the pod of a terminating PVC would delete its data.
    case.pvc("demo-1").is_terminating = true;
    case.check(3, 3, &["replace pod demo-0"]);
    // No pod is replaced during a handoff.
    let mut handoff = json!({
        "id": "0".repeat(32), "source": "demo-0", "target": "demo-1", "state": "copying",
        "arc_share": 0.1, "keys_moved": 0, "keys_total": 0, "bytes_moved": 0, "bytes_total": 0,
    });
    for (state, steps) in [("copying", &[][..]), ("done", &["replace pod demo-0"])] {
        handoff["state"] = json!(state);
        let handoffs = vec![serde_json::from_value(handoff.clone()).expect("a handoff")];
        case.ring.rebalance = Some(Rebalance { handoffs, ..Rebalance::default() });
        case.check(3, 3, steps);
    }
}

#[test]
fn a_rolling_update_waits_for_a_backup() {
    let mut case = stable_cluster(3);
    case.pod("demo-2").revision = OLD.to_owned();
    case.shard_status("demo-0").has_open_snapshot = true;
    case.check(3, 3, &[]);
    case.shard_status("demo-0").has_open_snapshot = false;
    case.check(3, 3, &["replace pod demo-2"]);
}

#[test]
fn a_broken_pod_is_replaced_only_if_it_is_outdated() {
    let mut case = stable_cluster(3);
    case.pod("demo-1").is_ready = false;
    case.pod("demo-1").failure = Some("ImagePullBackOff".to_owned());
    case.shard_status("demo-1").ready = false;
    case.check(3, 3, &[]);
    case.pod("demo-1").revision = OLD.to_owned();
    case.pod("demo-2").revision = OLD.to_owned();
    case.check(3, 3, &["replace broken pod demo-1"]);
    // A pod that is running, or merely unready, may be recovering.
    case.pod("demo-1").is_running = true;
    case.check(3, 3, &[]);
    case.pod("demo-1").failure = None;
    case.check(3, 3, &[]);
    // A pod from another namespace never will.
    case.pod("demo-1").is_foreign = true;
    case.check(3, 3, &["replace broken pod demo-1"]);
}

#[test]
fn volumes_grow_and_never_shrink() {
    let mut case = stable_cluster(2);
    case.pvc("demo-0").size = "512Mi".to_owned();
    case.pvc("demo-1").size = "2Gi".to_owned();
    case.check(2, 2, &["expand PVC data-demo-0"]);
    case.pvc("demo-0").is_bound = false;
    case.check(2, 2, &[]);
}

#[test]
fn no_pod_is_rolled_or_removed_while_a_group_needs_it() {
    let mut case = replicated_cluster(4);
    case.pod("demo-1").revision = OLD.to_owned();
    case.check(4, 4, &["replace pod demo-1"]);
    case.set_replicas_on("demo-2", SyncState::Lagging);
    case.check(4, 4, &[]);
    (case.pod("demo-2").revision, case.pod("demo-2").is_ready) = (OLD.to_owned(), false);
    case.check(4, 4, &["replace pod demo-2"]);
    case.pod("demo-2").is_ready = true;
    case.cluster.spec.replicas = 3;
    case.retention().when_scaled = PvcRetention::Retain;
    case.left("demo-3", ShardRole::Retired);
    case.check(3, 4, &[]);
    case.observed
        .replication
        .groups
        .values_mut()
        .for_each(|it| _ = it.status.hosts.remove("demo-3"));
    case.check(3, 3, &[]);
}

#[test]
fn the_pod_of_a_removed_shard_does_not_block_an_update() {
    let mut case = replicated_cluster(3);
    case.pod("demo-1").revision = OLD.to_owned();
    let dead = ObservedPod { is_terminating: true, ..ObservedPod::default() };
    case.observed.pods.insert(pod_name(3), dead);
    case.check(3, 3, &["replace pod demo-1"]);
    case.pod("demo-2").is_terminating = true;
    case.check(3, 3, &[]);
}

#[test]
fn the_pod_of_a_deleted_pvc_is_replaced_only_if_all_shards_keep_their_quorum() {
    let mut case = replicated_cluster(3);
    case.set_replicas_on("demo-1", SyncState::Unreachable);
    case.check(3, 3, &[]);
    case.pvc("demo-1").is_terminating = true;
    case.check(3, 3, &["replace pod demo-1"]);
    case.set_replicas_on("demo-2", SyncState::Lagging);
    case.check(3, 3, &[]);
    case.set_replicas_on("demo-2", SyncState::InSync);
    case.observed.replication.reachable.remove("demo-1");
    case.pod("demo-1").is_terminating = true;
    case.check(3, 3, &[]);
    case.node("m1").health = NodeHealth::Unreachable;
    case.check(3, 3, &["replace stranded pod demo-1"]);
    case.nodes().clear();
    case.check(3, 3, &["replace stranded pod demo-1"]);
    let lost = handoff::Shard { name: pod_name(1), incarnation: handoff::Incarnation(1) };
    case.ring.lost.push(LostVolume { shard: lost, share: 0.5, ranges: ring::RangeSet::default() });
    case.check(3, 3, &[]);
    case.ring.lost.clear();
    // The shard is unreplicated.
    case.observed.replication.groups.remove("demo-1");
    case.check(3, 3, &[]);
}

#[test]
fn each_colocated_pod_is_restarted_only_once_for_a_free_node() {
    let mut case = replicated_cluster(3);
    case.pod("demo-0").node_name = Some("m1".to_owned());
    case.node("m0").health = NodeHealth::NotReady;
    case.check(3, 3, &[]);
    case.node("m0").health = NodeHealth::Ready;
    for number in [1, 0] {
        case.check(3, 3, &[&format!("replace colocated pod demo-{number}")]);
        case.observed.replication.tried_moves.insert((pod_name(number), "m0".to_owned()));
    }
    case.check(3, 3, &[]);
}

#[test]
fn a_pod_that_did_not_move_to_a_free_zone_is_not_restarted_for_each_node_there() {
    let mut case = replicated_cluster(3);
    let add = |case: &mut Case, name: &str, zone: &str| {
        let node = case.add_node(name);
        node.labels.insert(crate::observed::ZONE.to_owned(), zone.to_owned());
    };
    for (name, zone) in [("m0", "a"), ("m1", "a"), ("m2", "b"), ("m3", "b")] {
        add(&mut case, name, zone);
    }
    case.check(3, 3, &[]);
    add(&mut case, "m4", "c");
    case.check(3, 3, &["replace colocated pod demo-1"]);
    case.observed
        .replication
        .tried_moves
        .extend([0, 1].map(|number| (pod_name(number), "c".to_owned())));
    add(&mut case, "m5", "c");
    case.check(3, 3, &[]);
}

#[test]
fn a_colocated_pod_is_not_restarted_if_its_volume_cannot_follow() {
    let mut case = replicated_cluster(3);
    case.pod("demo-0").node_name = Some("m1".to_owned());
    case.observed
        .volumes
        .extend([0, 1].map(|number| (pod_name(number), volume_on(HOSTNAME, "m1"))));
    case.check(3, 3, &[]);
}

#[test]
fn a_rollout_is_complete_once_no_pod_can_be_running_an_older_release() {
    let is_rolled_out = |change: fn(&mut crate::observed::ObservedState)| {
        let mut case = stable_cluster(3);
        case.observed.images = case.cluster.spec.image.iter().cloned().collect();
        change(&mut case.observed);
        case.view(|view| view.is_rolled_out())
    };
    assert!(is_rolled_out(|_| ()));
    assert!(!is_rolled_out(|it| it.images.extend(["ringkv:old".to_owned()])));
    assert!(!is_rolled_out(|it| it.are_routers_current = false));
    assert!(!is_rolled_out(|it| it.pods.get_mut("demo-2").unwrap().revision = "old".to_owned()));
    assert!(!is_rolled_out(|it| it.stateful_set.as_mut().unwrap().update_revision = None));
}
