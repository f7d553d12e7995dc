use std::time::Duration;

use handoff::MAX_TERM;
use ring::{Phase, RingDocument};
use shard_api::{StorageUsage, Usage};

use super::*;
use crate::observe::Observation;
use crate::status::{ClusterState, ShardRole};
use crate::tests::world::{CLUSTER, Fault};

mod shards;

use shards::TestCluster;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until the cluster has converged on the desired members.
async fn settled(coordinator: &Coordinator) -> Arc<Status> {
    let is_settled = |status: &Status| {
        let members = status.shards.iter().filter(|one| one.role == ShardRole::Member);
        let members: BTreeSet<String> = members.map(|one| one.name.clone()).collect();
        let desired = coordinator.shared.desired.borrow().members.iter().cloned().collect();
        status.state == ClusterState::Converged && members == desired
    };
    status_with(coordinator, is_settled).await
}

async fn status_with(
    coordinator: &Coordinator,
    predicate: impl Fn(&Status) -> bool,
) -> Arc<Status> {
    let mut status = coordinator.watch_status();
    let found = tokio::time::timeout(TIMEOUT, status.wait_for(|status| predicate(status))).await;
    match found {
        Ok(status) => Arc::clone(&status.unwrap()),
        Err(_) => panic!("timed out waiting for the status: {:#?}", coordinator.status()),
    }
}

/// Starts a bootstrapped cluster of shards named `kv-0`, `kv-1`, and so on.
async fn cluster(shard_count: usize) -> (TestCluster, Coordinator) {
    let shards = TestCluster::new();
    let names: Vec<String> = (0..shard_count).map(|number| format!("kv-{number}")).collect();
    for name in &names {
        shards.start(name).await;
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let coordinator = shards.coordinator(&names).await;
    settled(&coordinator).await;
    (shards, coordinator)
}

#[tokio::test]
async fn the_ring_is_created_once_all_initial_members_respond() {
    let shards = TestCluster::new();
    shards.start("kv-0").await;
    let coordinator = shards.coordinator(&["kv-0", "kv-1"]).await;
    let waiting = status_with(&coordinator, |status| !status.reasons.is_empty()).await;
    assert!(waiting.reasons[0].contains("kv-1"), "{:?}", waiting.reasons);
    assert_eq!(waiting.epoch, 0);

    shards.start("kv-1").await;
    let status = settled(&coordinator).await;
    assert_eq!(shards.world().document.phase, Phase::Bootstrapped);
    assert_eq!(status.shards.len(), 2);
    assert!(status.shards.iter().all(|one| one.ready && one.role == ShardRole::Member));
    assert_eq!(status.rebalance, None);
    let membership = coordinator.watch_membership().borrow().clone().unwrap();
    assert_eq!(membership.document, shards.world().document);
    assert_eq!(membership.shards.len(), 2);
}

#[tokio::test]
async fn shards_can_be_added_and_removed() {
    let (shards, coordinator) = cluster(3).await;
    shards.scale(&coordinator, 5).await.unwrap();
    let status = settled(&coordinator).await;
    let last = status.last_rebalance.clone().unwrap();
    assert_eq!((last.from, last.to), (3, 5));
    assert!(last.pairs.iter().all(|pair| pair.target == "kv-3" || pair.target == "kv-4"));
    assert_eq!(last.keys_moved, last.keys_total);

    coordinator.remove_shard(Some("kv-1")).unwrap();
    let status = settled(&coordinator).await;
    let last = status.last_rebalance.clone().unwrap();
    assert_eq!((last.from, last.to), (5, 4));
    assert!(last.pairs.iter().all(|pair| pair.source == "kv-1"));

    let mut removable = coordinator.watch_removable();
    let names = tokio::time::timeout(TIMEOUT, removable.wait_for(|names| !names.is_empty()));
    assert_eq!(names.await.unwrap().unwrap().iter().collect::<Vec<_>>(), ["kv-1"]);
    assert!(!coordinator.claim_removal("kv-2"), "a member must not be removable");
    assert!(coordinator.claim_removal("kv-1"));
    assert!(!coordinator.watch_desired_shards().borrow().contains("kv-1"));
    assert!(matches!(coordinator.add_shard(Some("kv-1")), Err(ChangeError::BeingRemoved(_))));
    shards.remove("kv-1");
    status_with(&coordinator, |status| status.shards.len() == 4).await;
    coordinator.add_shard(Some("kv-1")).unwrap();
    shards.start_desired(&coordinator).await;
    assert_eq!(settled(&coordinator).await.shards.len(), 5);
}

#[tokio::test]
async fn the_status_is_not_converged_once_a_change_is_accepted() {
    let (_shards, coordinator) = cluster(3).await;
    coordinator.set_shard_count(3).unwrap();
    coordinator.remove_shard(Some("kv-9")).unwrap_err();
    assert_eq!(coordinator.status().state, ClusterState::Converged, "nothing has changed");

    let (old_status, old_desired) =
        (coordinator.status(), coordinator.shared.desired.borrow().clone());
    coordinator.set_shard_count(2).unwrap();
    assert_eq!(coordinator.status().state, ClusterState::Moving);
    // Simulate a round that started before the change.
    coordinator.shared.publish_status(Status::clone(&old_status), &old_desired);
    assert_eq!(coordinator.status().state, ClusterState::Moving);
    let status = status_with(&coordinator, |it| it.state == ClusterState::Converged).await;
    assert_eq!(status.shards.iter().filter(|it| it.role == ShardRole::Member).count(), 2);

    coordinator.set_shard_count(3).unwrap();
    assert_eq!(coordinator.status().state, ClusterState::Moving);
    settled(&coordinator).await;
}

#[tokio::test]
async fn nothing_is_written_once_converged() {
    let (shards, coordinator) = cluster(2).await;
    let before = shards.world().shards.clone();
    let mut status = coordinator.watch_status();
    status.mark_unchanged();
    shards.world().down.insert("kv-0".to_owned());
    status_with(&coordinator, |status| status.state == ClusterState::Blocked).await;
    shards.world().down.clear();
    settled(&coordinator).await;
    assert_eq!(shards.world().shards, before);
}

#[tokio::test]
async fn a_count_that_fails_briefly_does_not_block_scaling() {
    let (shards, coordinator) = cluster(3).await;
    shards.world().fails_counts = true;
    shards.scale(&coordinator, 2).await.unwrap();
    let has_failed = |it: &Status| it.reasons.iter().any(|why| why.contains("cannot count"));
    assert_eq!(status_with(&coordinator, has_failed).await.state, ClusterState::Moving);
    shards.world().fails_counts = false;
    settled(&coordinator).await;
}

#[tokio::test]
async fn a_new_coordinator_resumes_an_interrupted_rebalance() {
    let (shards, coordinator) = cluster(3).await;
    shards.scale(&coordinator, 6).await.unwrap();
    status_with(&coordinator, |status| status.rebalance.is_some()).await;
    drop(coordinator);

    let coordinator = shards.coordinator(&[]).await;
    let status = settled(&coordinator).await;
    assert_eq!(status.shards.len(), 6);
    assert_eq!(shards.world().document.term, 2);
}

#[tokio::test]
async fn a_coordinator_that_is_superseded_stops() {
    let (shards, first) = cluster(2).await;
    let second = shards.coordinator(&[]).await;
    settled(&second).await;
    let status = status_with(&first, |one| one.state == ClusterState::Superseded).await;
    assert!(status.reasons[0].contains("another coordinator"), "{:?}", status.reasons);
    shards.scale(&second, 3).await.unwrap();
    settled(&second).await;
}

#[tokio::test]
async fn a_coordinator_stops_if_the_stored_document_was_replaced() {
    let (shards, first) = cluster(2).await;
    shards.world().document.term += 5;
    shards.scale(&first, 3).await.unwrap();
    let status = status_with(&first, |one| one.state == ClusterState::Superseded).await;
    assert!(status.reasons[0].contains("changed by another coordinator"), "{:?}", status.reasons);
    assert_eq!(shards.world().document.members.len(), 2);

    let second = shards.coordinator(&[]).await;
    shards.scale(&second, 3).await.unwrap();
    assert_eq!(settled(&second).await.shards.len(), 3);
}

#[tokio::test]
async fn a_coordinator_cannot_start_after_the_maximum_term() {
    let (shards, coordinator) = cluster(2).await;
    drop(coordinator);
    shards.world().document.term = MAX_TERM - 1;
    let last = shards.coordinator(&[]).await;
    settled(&last).await;
    drop(last);
    let coordinator = shards.coordinator(&[]).await;
    let status = status_with(&coordinator, |status| !status.reasons.is_empty()).await;
    assert!(status.reasons[0].contains("the maximum is"), "{:?}", status.reasons);
    assert_eq!(shards.world().document.term, MAX_TERM);
}

#[tokio::test]
async fn a_preview_counts_keys_without_changing_the_ring() {
    let (shards, coordinator) = cluster(2).await;
    let before = shards.world().document.clone();
    let request = |shards| PreviewRequest { shards: Some(shards), estimate: false };
    let preview = coordinator.preview(request(4)).await.unwrap();
    assert_eq!((preview.from, preview.to), (2, 4));
    assert_eq!(preview.joining, ["kv-2", "kv-3"]);
    assert_eq!(preview.moves.len(), 4);
    assert!(preview.keys > 40_000 && preview.keys < 60_000, "{}", preview.keys);
    assert!(preview.refused.is_empty(), "{:?}", preview.refused);
    assert!(matches!(
        coordinator.preview(request(0)).await,
        Err(ChangeError::InvalidShardCount(0))
    ));

    shards.world().disk_free_bytes = 1_000;
    status_with(&coordinator, |status| status.state == ClusterState::Converged).await;
    // Previews use the free space from the last poll, so wait for the next one.
    let refused = async {
        loop {
            let preview = coordinator.preview(request(1)).await.unwrap();
            if !preview.refused.is_empty() {
                return preview.refused;
            }
            tokio::task::yield_now().await;
        }
    };
    let refused = tokio::time::timeout(TIMEOUT, refused).await.unwrap();
    assert!(refused[0].contains("kv-0 would receive"), "{refused:?}");
    assert_eq!(shards.world().document, before);
}

#[tokio::test]
async fn a_change_waits_until_its_targets_have_free_space() {
    let (shards, coordinator) = cluster(2).await;
    shards.world().disk_free_bytes = 1_000;
    shards.scale(&coordinator, 3).await.unwrap();
    let is_refused =
        |status: &Status| status.reasons.iter().any(|reason| reason.contains("kv-2 would receive"));
    status_with(&coordinator, is_refused).await;
    assert_eq!(shards.world().document.members.len(), 2);
    coordinator.set_shard_count(2).unwrap();
    settled(&coordinator).await;
}

#[tokio::test]
async fn a_replicated_scale_down_needs_space_for_the_followers_too() {
    let (shards, coordinator) = cluster(4).await;
    let request = PreviewRequest { shards: Some(3), estimate: false };
    let leaving_bytes = coordinator.preview(request).await.unwrap().bytes;
    // Each remaining shard receives a third of that, but each volume all of it.
    shards.world().disk_free_bytes = leaving_bytes;
    shards.world().is_replicated = true;
    shards.scale(&coordinator, 3).await.unwrap();
    let is_refused =
        |status: &Status| status.reasons.iter().any(|reason| reason.contains("would receive"));
    status_with(&coordinator, is_refused).await;
    assert_eq!(shards.world().document.members.len(), 4);
    shards.world().is_replicated = false;
    settled(&coordinator).await;
    assert_eq!(shards.world().document.members.len(), 3);
}

#[tokio::test]
async fn a_full_disk_blocks_even_an_empty_handoff() {
    let (shards, coordinator) = cluster(2).await;
    shards.world().n_keys = 0.0;
    shards.world().disk_free_bytes = 0;
    shards.scale(&coordinator, 3).await.unwrap();
    let is_refused =
        |status: &Status| status.reasons.iter().any(|reason| reason.contains("kv-2 would receive"));
    status_with(&coordinator, is_refused).await;
    shards.world().disk_free_bytes = 1;
    settled(&coordinator).await;
}

#[tokio::test]
async fn a_change_proceeds_after_a_count_times_out() {
    let (shards, coordinator) = cluster(2).await;
    shards.world().n_count_requests_to_drop = 1;
    shards.scale(&coordinator, 3).await.unwrap();
    settled(&coordinator).await;
    assert_eq!(shards.world().document.members.len(), 3);
    assert_eq!(
        shards.world().n_count_requests_to_drop,
        0,
        "a count request must have been dropped"
    );
}

#[tokio::test]
async fn a_lost_document_is_rebuilt_from_the_shards() {
    let (shards, coordinator) = cluster(3).await;
    drop(coordinator);
    let before = shards.world().document.clone();
    shards.world().n_commits = 0;
    let coordinator = shards.coordinator(&["kv-0", "kv-1", "kv-2"]).await;
    settled(&coordinator).await;
    assert_eq!(shards.world().document.members, before.members);
    assert_eq!(shards.world().document.phase, Phase::Bootstrapped);
}

#[tokio::test]
async fn a_restore_outlives_the_document_and_never_starts_again() {
    let (shards, names) = (TestCluster::new(), ["kv-0", "kv-1"]);
    for name in names {
        shards.start(name).await;
    }
    let rebuilt = async |restoring| {
        shards.world().n_commits = 0;
        let coordinator = shards.coordinator_for(&names, restoring).await;
        settled(&coordinator).await;
        coordinator
    };
    drop(rebuilt(true).await);
    assert!(shards.world().document.is_restoring());

    let coordinator = rebuilt(false).await;
    assert!(shards.world().document.is_restoring(), "the shards remember the restore");
    let epoch = coordinator.status().epoch;
    coordinator.finish_restore();
    status_with(&coordinator, |status| status.epoch > epoch).await;
    assert!(!shards.world().document.is_restoring());
    drop(coordinator);

    drop(rebuilt(true).await);
    assert!(!shards.world().document.is_restoring(), "the volumes already hold data");
}

#[tokio::test]
async fn a_rebuild_ignores_a_document_that_only_one_shard_recorded() {
    let (shards, coordinator) = cluster(3).await;
    drop(coordinator);
    let before = shards.world().document.clone();
    let proposed = before.with_member_removed("kv-2").unwrap();
    shards.world().shards.get_mut("kv-0").unwrap().record_ring(proposed).unwrap();
    shards.world().n_commits = 0;
    let coordinator = shards.coordinator(&["kv-0", "kv-1", "kv-2"]).await;
    settled(&coordinator).await;
    assert_eq!(shards.world().document.members, before.members);
}

#[tokio::test]
async fn a_document_of_another_cluster_is_refused() {
    let (shards, coordinator) = cluster(1).await;
    drop(coordinator);
    shards.world().document.cluster = "f".repeat(32);
    let (config, store) = (CoordinatorConfig::new(CLUSTER, vec![]), shards.store());
    let error = Coordinator::start(config, store, shards.directory()).await.err().unwrap();
    assert!(error.to_string().contains("belongs to cluster ffff"), "{error}");
}

#[tokio::test]
async fn a_loss_is_accepted_by_name_and_incarnation() {
    let (shards, coordinator) = cluster(3).await;
    let shard = shards.world().shards["kv-1"].shard().clone();
    let early = coordinator.accept_data_loss(shard.clone());
    assert!(matches!(early, Err(ChangeError::NotLost { .. })));

    shards.world().inject_fault(Fault::Wiped("kv-1".to_owned()));
    let status = status_with(&coordinator, |one| one.state == ClusterState::Lost).await;
    assert_eq!(status.lost[0].shard, shard);
    coordinator.accept_data_loss(shard).unwrap();
    let is_recovered =
        |status: &Status| status.state == ClusterState::Converged && status.lost.is_empty();
    status_with(&coordinator, is_recovered).await;
    assert!(shards.world().document.dead[0].settled);
}

#[tokio::test]
async fn a_pending_change_does_not_block_accepting_a_loss() {
    let (shards, coordinator) = cluster(3).await;
    let shard = shards.world().shards["kv-1"].shard().clone();
    shards.world().inject_fault(Fault::Wiped("kv-1".to_owned()));
    status_with(&coordinator, |one| one.state == ClusterState::Lost).await;
    shards.scale(&coordinator, 4).await.unwrap();
    let waits = |status: &Status| status.reasons.iter().any(|one| one.contains("different volume"));
    status_with(&coordinator, waits).await;
    let epoch = shards.world().document.epoch;
    let recorded = shards.world().shards["kv-0"].ring_epoch();
    assert_eq!(recorded, epoch, "no shard records an uncommittable document");

    // Simulate a coordinator that crashed during a commit.
    let request = RingDocument { epoch: epoch + 1, ..shards.world().document.clone() };
    shards.world().shards.get_mut("kv-0").unwrap().record_ring(request).unwrap();
    coordinator.accept_data_loss(shard).unwrap();
    let is_recovered =
        |status: &Status| status.state == ClusterState::Converged && status.shards.len() == 4;
    let status = status_with(&coordinator, is_recovered).await;
    assert!(status.lost.is_empty());
    assert!(shards.world().document.epoch > epoch + 1);
}

#[tokio::test]
async fn a_large_shard_is_not_scanned_for_the_status_or_a_plan() {
    let (_shards, coordinator) = cluster(2).await;
    let mut observation = {
        let Observation { document, addresses, observed } =
            &**coordinator.shared.observation.borrow();
        let document = document.clone();
        Observation { document, addresses: addresses.clone(), observed: observed.clone() }
    };
    for (state, n_bytes) in observation.observed.states.values_mut().zip((256 << 20)..) {
        let storage = StorageUsage { scanned_bytes: n_bytes, ..StorageUsage::default() };
        state.usage = Some(Usage { storage: Some(storage), ..Usage::default() });
    }
    let counter = &coordinator.shared.counter;
    counter.recount(&observation, Duration::ZERO).await;
    assert_eq!(Vec::from_iter(counter.by_shard.borrow().keys()), ["kv-0"]);
    assert!(counter.preview(&observation.into(), None, false).await.unwrap().estimated);
}

#[tokio::test]
async fn keys_are_counted_on_demand() {
    let (_shards, coordinator) = cluster(2).await;
    assert_eq!(coordinator.status().shards[0].count, None);
    let status = coordinator.status_counted(Duration::ZERO).await;
    let keys: u64 = status.shards.iter().map(|shard| shard.count.unwrap().keys).sum();
    assert!((99_990..=100_000).contains(&keys), "{keys}");
}
