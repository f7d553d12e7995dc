//! Shell. Checks every deletion of a pod or PVC: nothing may be deleted while it is still needed.
//!
//! The check runs when the deletion is requested, which is the last moment at which the ring
//! document can be compared with what the running shard reports that it owns.
//!
//! The operator may delete the PVC of a remaining shard only after the volume's node has been lost
//! for `replaceAfterSeconds`. Its other conditions for a replacement always hold here, because a
//! cluster loses one node at a time and a spare node exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Instant;

use serde_json::Value;

use crate::api::{Api, namespaced_path, text};
use crate::lock;
use crate::workflow::REPLACE_AFTER;

/// The last state that a shard reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastState {
    pub(crate) owns: bool,
    /// Whether the shard ever owned a range.
    pub(crate) ever_granted: bool,
    pub(crate) is_retired: bool,
}

/// A fault that the test itself has injected for a PVC.
#[derive(Clone, Copy, Debug)]
pub(crate) enum VolumeFault {
    Deleted,
    /// The volume's node has been lost since this instant.
    NodeLost(Instant),
}

/// Checks deletions and collects the violations.
pub(crate) struct Auditor {
    api: Api,
    /// The state that each shard reported when its pod was deleted, by PVC UID.
    last: Mutex<BTreeMap<String, LastState>>,
    /// The injected faults, by PVC UID.
    pub(crate) volume_faults: Mutex<BTreeMap<String, VolumeFault>>,
    /// The UIDs of pods that were outdated when a change was reverted.
    once_outdated: Mutex<BTreeSet<String>>,
    /// The UIDs of pods that the test itself deletes, directly or through their owners.
    allowed: Mutex<BTreeSet<String>>,
    /// The violations, each prefixed with its namespace.
    violations: Mutex<Vec<String>>,
}

impl Auditor {
    pub(crate) fn new(api: Api) -> Self {
        Self {
            api,
            last: Mutex::default(),
            volume_faults: Mutex::default(),
            once_outdated: Mutex::default(),
            allowed: Mutex::default(),
            violations: Mutex::default(),
        }
    }

    /// Returns the violations in a namespace.
    pub(crate) fn violations(&self, namespace: &str) -> Vec<String> {
        let here = format!("{namespace}/");
        lock(&self.violations).iter().filter(|one| one.starts_with(&here)).cloned().collect()
    }

    pub(crate) fn record_violation(&self, object: &Value, what: &str) {
        let metadata = &object["metadata"];
        let (namespace, name) = (text(&metadata["namespace"]), text(&metadata["name"]));
        lock(&self.violations).push(format!("{namespace}/{name}: {what}"));
    }

    /// Must be called before the test itself causes the deletion of these pods.
    pub(crate) fn allow_pod_deletions(&self, uids: &[String]) {
        lock(&self.allowed).extend(uids.iter().cloned());
    }

    /// Must be called before an unfinished rollout is reverted. That makes the outdated pods
    /// current again, but the operator may already be replacing one of them.
    pub(crate) async fn note_outdated_pods(
        &self,
        namespace: &str,
        cluster: &str,
    ) -> anyhow::Result<()> {
        let path = namespaced_path(namespace, "statefulsets", cluster);
        let set = self.api.get(&path).await?;
        let is_observed = set["status"]["observedGeneration"] == set["metadata"]["generation"];
        for ordinal in 0..set["spec"]["replicas"].as_u64().unwrap_or(0) {
            let path = namespaced_path(namespace, "pods", &format!("{cluster}-{ordinal}"));
            let Some(pod) = self.api.find(&path).await? else { continue };
            let revision = &pod["metadata"]["labels"]["controller-revision-hash"];
            if !is_observed || *revision != set["status"]["updateRevision"] {
                lock(&self.once_outdated).insert(text(&pod["metadata"]["uid"]));
            }
        }
        Ok(())
    }

    /// Checks the deletion of a storage pod. Its process still runs, unless it was already exiting.
    pub(crate) async fn check_pod_deletion(
        &self,
        pod: &Value,
        pvc_uid: &str,
        last: Option<LastState>,
    ) -> anyhow::Result<()> {
        if lock(&self.allowed).contains(&text(&pod["metadata"]["uid"])) {
            return Ok(());
        }
        // Replacing a volume requires deleting its pod.
        if lock(&self.volume_faults).contains_key(pvc_uid) {
            return Ok(());
        }
        if let Some(last) = last {
            lock(&self.last).insert(pvc_uid.to_owned(), last);
        }
        let (metadata, shard) = (&pod["metadata"], text(&pod["metadata"]["name"]));
        let Some((resource, ordinal)) = self.cluster(pod, &shard).await? else { return Ok(()) };
        // The pod belonged to an earlier cluster of the same name, and is deleted along with it.
        let created_at = |metadata: &Value| text(&metadata["creationTimestamp"]);
        if created_at(metadata) < created_at(&resource["metadata"]) {
            return Ok(());
        }
        let cluster = text(&resource["metadata"]["name"]);
        let set = namespaced_path(&text(&metadata["namespace"]), "statefulsets", &cluster);
        let set = self.api.find(&set).await?.unwrap_or_default();
        if set["spec"].is_null() || set["metadata"]["deletionTimestamp"].is_string() {
            self.record_violation(pod, "its StatefulSet was deleted");
        } else if set["spec"]["replicas"].as_i64().is_some_and(|replicas| ordinal >= replicas) {
            self.check_unneeded(pod, &resource, &shard, last);
        } else if metadata["labels"]["controller-revision-hash"] == set["status"]["updateRevision"]
            && !lock(&self.once_outdated).contains(&text(&metadata["uid"]))
        {
            self.record_violation(pod, "a pod of the current revision was replaced");
        }
        Ok(())
    }

    /// Checks the deletion of a PVC that is terminating or already gone.
    pub(crate) async fn check_pvc_deletion(&self, pvc: &Value) -> anyhow::Result<()> {
        let metadata = &pvc["metadata"];
        if let Some(fault) = lock(&self.volume_faults).get(&text(&metadata["uid"])) {
            if matches!(fault, VolumeFault::NodeLost(since) if since.elapsed() < REPLACE_AFTER) {
                self.record_violation(pvc, "deleted before replaceAfterSeconds had elapsed");
            }
            return Ok(());
        }
        let shard = text(&metadata["name"]).trim_start_matches("data-").to_owned();
        let Some((resource, _)) = self.cluster(pvc, &shard).await? else { return Ok(()) };
        let last = lock(&self.last).get(&text(&metadata["uid"])).copied();
        self.check_unneeded(pvc, &resource, &shard, last);
        if metadata["annotations"]["ringkv.dev/retired"].is_null() {
            self.record_violation(pvc, "deleted without being marked as retired");
        }
        Ok(())
    }

    /// Records a violation if the deleted object's shard is still needed.
    fn check_unneeded(
        &self,
        object: &Value,
        cluster: &Value,
        shard: &str,
        last: Option<LastState>,
    ) {
        let ring = &cluster["status"]["ring"];
        let listed = [&ring["members"], &ring["leaving"]];
        let mut listed = listed.into_iter().filter_map(Value::as_array).flatten();
        if listed.any(|member| member["name"] == shard) {
            self.record_violation(object, "deleted while the ring document lists its shard");
        }
        if last.is_some_and(|last| last.owns || (last.ever_granted && !last.is_retired)) {
            self.record_violation(
                object,
                &format!("deleted although its shard last reported {last:?}"),
            );
        }
    }

    /// Returns a shard's `KvCluster` and its ordinal. Returns `None` if the cluster is gone or
    /// terminating, in which case anything may be deleted.
    async fn cluster(&self, object: &Value, shard: &str) -> anyhow::Result<Option<(Value, i64)>> {
        let Some((cluster, ordinal)) = shard.rsplit_once('-') else { return Ok(None) };
        let path = namespaced_path(&text(&object["metadata"]["namespace"]), "kvclusters", cluster);
        let found = self.api.find(&path).await?;
        let live = found.filter(|one| one["metadata"]["deletionTimestamp"].is_null());
        Ok(live.zip(ordinal.parse().ok()))
    }
}
