use std::time::Duration;

use rebalance::ShardVersions;
use ring::ClusterVersion;
use shard_api::SyncState;

use super::*;
use crate::events;
use crate::status::Pending;
use crate::tests::{Case, at, replicated_cluster};

const WEEK: i64 = 7 * 86_400;

/// A cluster of version 0.5 that has just been rolled out.
fn upgraded() -> Case {
    let mut case = replicated_cluster(3);
    case.observed.images.extend(case.cluster.spec.image.clone());
    case.document.as_mut().unwrap().format = ClusterVersion::V0_5.number();
    case.ring.shard_versions =
        Some(ShardVersions { recorded: ClusterVersion::V0_5, supported: ClusterVersion::V0_6 });
    case
}

/// The first status of an operator that starts from `stored`.
fn reconcile(case: &mut Case, stored: &KvClusterStatus) -> KvClusterStatus {
    case.observed.upgrade = case
        .view(|view| Some(stored_window(stored).observe(&view.upgrade_input()?, Duration::ZERO)));
    case.view(|view| view.status(Pending::default(), stored, &at(1)))
}

fn after(healthy_seconds: i64) -> KvClusterStatus {
    let mut status = reconcile(&mut upgraded(), &KvClusterStatus::default());
    status.version.as_mut().unwrap().healthy_seconds = healthy_seconds;
    status
}

#[test]
fn only_a_healthy_cluster_on_the_same_image_is_finalized() {
    let finalizes = |change: fn(&mut Case)| {
        let mut case = upgraded();
        change(&mut case);
        reconcile(&mut case, &after(WEEK));
        let upgrade = case.observed.upgrade.unwrap();
        assert!(upgrade.max_version(&WindowRecord::default()) <= ClusterVersion::BASELINE);
        upgrade.max_version(&upgrade.record) == ClusterVersion::V0_6
    };
    assert!(finalizes(|_| ()));
    assert!(!finalizes(|case| case.cluster.spec.image = Some("earlier".to_owned())));
    assert!(!finalizes(|case| case.cluster.pinned_version = Some(ClusterVersion::V0_5)));
    assert!(!finalizes(|case| case.observed.routers_available = 0));
    assert!(!finalizes(|case| case.observed.are_routers_current = false));
    assert!(!finalizes(|case| case.set_replicas_on("demo-1", SyncState::Unreachable)));
    assert_eq!(reconcile(&mut upgraded(), &after(WEEK)).phase.unwrap(), "Finalizing");
}

#[test]
fn an_event_warns_once_a_day_ahead() {
    let reasons = |before: &KvClusterStatus, after: &KvClusterStatus| {
        let events = events::between(before, after, None).into_iter();
        Vec::from_iter(events.map(|event| format!("{:?} {}", event.type_, event.reason)))
    };
    let open = after(WEEK - 86_400);
    let closing = reconcile(&mut upgraded(), &open);
    assert_eq!(reasons(&open, &closing), ["Warning RollbackWindowClosing"]);
    assert_eq!(reasons(&closing, &closing), [""; 0]);
}

#[test]
fn routers_can_read_the_version_in_the_status() {
    let mut case = upgraded();
    let stored = serde_json::json!(reconcile(&mut case, &after(600)).version);
    let read: rebalance::VersionStatus = serde_json::from_value(stored).unwrap();
    assert_eq!(read, case.observed.upgrade.unwrap().status);
}
