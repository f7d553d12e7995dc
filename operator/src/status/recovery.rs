//! Pure. The parts of the status that describe a start on the volumes of an earlier cluster.

use std::collections::BTreeSet;

use crd::names::{CLUSTER_ID_LABEL, CLUSTER_LABEL};
use crd::{ACCEPT_DATA_LOSS, ConditionType, PvcRetention, condition_reasons as reason};
use handoff::ClusterId;

use super::Reporter;
use crate::condition::ConditionState;
use crate::factor;
use crate::validate::ValidCluster;
use crate::view::ClusterView;

/// The term in which a ring is created. A recovered ring has a term above those on its volumes.
const FIRST_TERM: u64 = 1;

impl Reporter<'_> {
    /// Builds the condition `StartedEmpty` for a ring that was created without a restore. While the
    /// ring is closed, that is the evidence that it holds no part of a backup. Under an earlier
    /// cluster's ID the condition stays, because nothing else would tell that the data is missing.
    pub(super) fn started_empty(&self) -> Option<ConditionState> {
        let (ClusterView { cluster, observed, document, .. }, before) = (self.view, self.before);
        let is_open = document.is_some_and(|it| !it.is_restoring());
        let is_created = match document {
            Some(document) => document.term == FIRST_TERM,
            // The operator may restart, and so begin another term, before it reports the ring.
            None => observed.pvcs.is_empty() && !cluster.has_adopted_id(),
        };
        let is_new = is_created
            && factor::is_new(before)
            && cluster.starts_closed()
            && before.condition(ConditionType::Restored).is_none();
        let is_known = before.condition(ConditionType::StartedEmpty).is_some();
        let is_empty = match cluster.spec.restore {
            None => is_known || is_new,
            Some(_) => is_known && is_open,
        };
        if !is_empty {
            return None;
        }
        if !cluster.has_adopted_id() {
            let message = "the cluster is new, and serves clients once spec.backup.location is \
                known to hold none of its data";
            return (!is_open).then(|| ConditionState::yes(reason::BOOTSTRAPPING, message));
        }
        let ValidCluster { name, namespace, id, .. } = cluster;
        let remedy = if is_open || cluster.is_empty_start_accepted {
            "so the cluster started empty. If you expected data, restore a backup".to_owned()
        } else {
            format!(
                "so the cluster serves no clients. Set spec.restore, or recreate the KvCluster on \
                 the right volumes. If the cluster is new, or to accept the data loss, run: \
                 kubectl annotate kvcluster {name} --namespace {namespace} --overwrite \
                 {ACCEPT_DATA_LOSS}={}",
                cluster.loss_of_all_data()
            )
        };
        let message =
            format!("the PVCs of cluster {id} already existed but held no data, {remedy}");
        Some(ConditionState::yes(reason::EMPTY_VOLUMES, message))
    }

    /// Warns of a manifest that would not recover the cluster from its own backups.
    pub(super) fn describe_other_restore_location(&self) -> Option<String> {
        let cluster = self.view.cluster;
        let is_for_recovery = cluster.spec.restore.as_ref()?.if_exists == Some(true);
        (is_for_recovery && cluster.restores_latest_elsewhere()).then(|| {
            "spec.restore.location differs from spec.backup.location, so this manifest cannot \
             recover the cluster; remove spec.restore.location and the other storage fields there"
                .to_owned()
        })
    }

    /// Names the pods without which the ring cannot be recovered yet.
    pub(super) fn unread_volumes(&self) -> Option<String> {
        let unread = self
            .view
            .observed
            .pods_with_volume()
            .filter(|it| self.view.observed.is_unreachable(it));
        let unread: Vec<&str> = unread.map(String::as_str).collect();
        (self.view.document.is_none() && self.view.cluster.has_adopted_id() && !unread.is_empty())
            .then(|| {
                format!("waiting for {} to recover the ring from the volumes", unread.join(", "))
            })
    }

    /// Describes volumes that keep a new cluster from starting because they have another ID.
    pub(super) fn foreign_volumes(&self) -> Option<String> {
        let ValidCluster { name, namespace, uid, id, spec, .. } = self.view.cluster;
        let ids = self.foreign_ids();
        let found = ids.first().filter(|_| self.view.document.is_none())?;
        let would_delete_pvcs = spec.pvc_retention_policy.when_deleted == PvcRetention::Delete
            || self.view.observed.pvcs.values().any(|pvc| pvc.owners.contains(uid));
        let remedy = if ids.len() > 1 || !self.view.observed.replication.reachable.is_empty() {
            "Others do not, so check which PersistentVolume each PVC is bound to".to_owned()
        } else if would_delete_pvcs {
            "To use that data, first set spec.pvcRetentionPolicy.whenDeleted to Retain".to_owned()
        } else {
            format!(
                "To use that data, delete the KvCluster, run the following command, and create the \
                 KvCluster again: kubectl label pvc --namespace {namespace} --selector \
                 {CLUSTER_LABEL}={name} --overwrite {CLUSTER_ID_LABEL}={found}"
            )
        };
        Some(format!("volumes hold the data of cluster {found}, not of {id}. {remedy}"))
    }

    /// The other IDs that pods have found on their volumes. Pods that were restored with their old
    /// ID do not object, so the labels count too, unless one has the ID of this cluster.
    fn foreign_ids(&self) -> BTreeSet<ClusterId> {
        let pods = self.view.observed.pods.values();
        let reported: BTreeSet<_> = pods.filter_map(|pod| pod.volume_cluster_id).collect();
        let pvcs = self.view.observed.pvcs.values().filter(|pvc| !pvc.is_terminating);
        let labeled = pvcs.filter_map(|pvc| pvc.cluster_id.as_ref()?.parse().ok());
        let ids = if reported.is_empty() { labeled.collect() } else { reported };
        if ids.contains(&self.view.cluster.id) { BTreeSet::new() } else { ids }
    }
}

#[cfg(test)]
mod tests {
    use crd::KvClusterStatus;

    use super::*;
    use crate::events;
    use crate::status::Pending;
    use crate::tests::{Case, at, stable_cluster};

    fn status(case: &Case, before: &KvClusterStatus) -> KvClusterStatus {
        case.view(|view| view.status(Pending::default(), before, &at(1)))
    }

    fn why_unready(case: &Case) -> String {
        let status = status(case, &KvClusterStatus::default());
        status.condition(ConditionType::Ready).unwrap().message.clone()
    }

    #[test]
    fn a_new_ring_under_an_adopted_id_is_reported_once_and_remembered() {
        for (uid, term, is_reported) in [(8, 1, true), (8, 2, false), (7, 1, false)] {
            let mut case = stable_cluster(2);
            case.cluster.uid = ClusterId(uid).to_string();
            let mut document = case.document.take().unwrap();
            let starting = status(&case, &KvClusterStatus::default());
            document.term = term;
            case.document = Some(document);
            let started = status(&case, &starting);
            let events = events::between(&starting, &started, None);
            assert_eq!(events.iter().any(|it| it.reason == "EmptyVolumes"), is_reported);
            case.document.as_mut().unwrap().term += 1;
            assert_eq!(status(&case, &started), started);
        }
    }

    #[test]
    fn the_volumes_that_recovery_waits_for_are_named() {
        let mut case = stable_cluster(2);
        case.cluster.uid = ClusterId(8).to_string();
        case.document = None;
        case.observed.replication.reachable.insert("demo-0".to_owned(), 1);
        case.pvc("demo-1").is_bound = false;
        case.pvc("demo-1").has_source = true;
        assert_eq!(why_unready(&case), "waiting for demo-1 to recover the ring from the volumes");
    }

    #[test]
    fn recreating_the_cluster_is_advised_only_if_that_is_harmless_and_helps() {
        let command = format!("--overwrite ringkv.dev/cluster-id={}", ClusterId(9));
        let mut case = stable_cluster(1);
        case.pod("demo-0").volume_cluster_id = Some(ClusterId(9));
        assert_eq!(case.report(|it| it.foreign_volumes()), None, "the cluster has its own data");
        case.document = None;
        assert!(why_unready(&case).ends_with(&command));

        case.pod("demo-0").volume_cluster_id = None;
        case.pvc("demo-0").cluster_id = Some(ClusterId(9).to_string());
        assert!(why_unready(&case).ends_with(&command));
        case.pvc("demo-0").owners = vec![case.cluster.uid.clone()];
        assert!(why_unready(&case).ends_with("whenDeleted to Retain"));
        case.observed.replication.reachable.insert("demo-1".to_owned(), 1);
        assert!(why_unready(&case).ends_with("each PVC is bound to"));
    }
}
