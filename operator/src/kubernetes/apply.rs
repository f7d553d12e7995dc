//! Shell. Writes a cluster's objects with server-side apply, skipping those that are up to date.
//!
//! An object that is owned by an earlier KvCluster of the same name is never written: it awaits
//! garbage collection, and its contents (a token, pods) do not belong to this cluster.
//!
//! Each write is recorded with the version that the API server returned. An object is applied again
//! only if its desired state has changed, or if another client has modified it since.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crd::names::CLUSTER_LABEL;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::json;

use super::watches::Watched;
use super::{adoption, owner};
use crate::build::Manifest;
use crate::error::ReconcileError;
use crate::error::api::is_conflict_or_gone;
use crate::plan::Step;

/// The field manager of every object that the operator owns.
pub(crate) const FIELD_MANAGER: &str = "ringkv-operator";

/// The last write to each object, by kind and name.
pub(crate) type WrittenObjects = BTreeMap<(String, String), Written>;

/// A record of the last write to an object.
#[derive(Debug)]
pub(crate) struct Written {
    /// A hash of the desired object.
    desired_hash: u64,
    uid: Option<String>,
    version: Option<i64>,
}

/// The result of applying all objects of a cluster.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    /// Whether the StatefulSet was written.
    pub(crate) is_stateful_set_written: bool,
    /// Whether applying the StatefulSet failed or conflicted.
    is_stateful_set_refused: bool,
    /// Whether that happened to the StatefulSet or to the Deployment.
    is_workload_refused: bool,
    /// Whether the cache still has an older StatefulSet or Deployment than the API server.
    pub(crate) is_workload_stale: bool,
    /// Whether an object has changed since it was observed, which calls for another reconcile.
    pub(crate) has_conflict: bool,
    /// Whether a Role, RoleBinding or NetworkPolicy could not be applied.
    pub(crate) lacks_access: bool,
    /// The first error.
    pub(crate) error: Option<ReconcileError>,
}

impl Applied {
    /// Whether the observed StatefulSet and Deployment are those that the spec asks for.
    pub(crate) const fn are_workloads_current(&self) -> bool {
        !self.is_workload_stale && !self.is_workload_refused
    }

    /// Whether a step may follow. A StatefulSet that cannot be updated may not be creatable either,
    /// and without one, nothing would replace a pod.
    pub(crate) const fn allows(&self, step: &Step<'_>) -> bool {
        !(self.is_stateful_set_refused && matches!(step, Step::RecreateSet { .. }))
    }
}

enum ApplyOutcome {
    Unchanged,
    Written,
    /// The object was modified or deleted since it was observed.
    Conflict,
}

/// Applies every manifest. A failure does not prevent the remaining ones from being applied.
pub(crate) async fn apply(
    client: &Client,
    watched: &Watched,
    written: &mut WrittenObjects,
    manifests: Vec<Manifest>,
) -> Applied {
    let mut applied = Applied::default();
    for manifest in manifests {
        let is_set = manifest.kind.kind == StatefulSet::kind(&());
        let is_workload = is_set || manifest.kind.kind == Deployment::kind(&());
        let (kind, name) = (manifest.kind.kind.clone(), manifest.object.name_any());
        let cached =
            watched.metadata(&kind, &manifest.object.namespace().unwrap_or_default(), &name);
        let gives_access = matches!(&*manifest.kind.kind, "Role" | "RoleBinding" | "NetworkPolicy");
        let outcome = apply_one(client, watched, written, manifest).await;
        let is_refused = matches!(outcome, Ok(ApplyOutcome::Conflict) | Err(_));
        applied.is_stateful_set_refused |= is_set && is_refused;
        applied.is_workload_refused |= is_workload && is_refused;
        match outcome {
            Ok(ApplyOutcome::Unchanged) => {}
            Ok(ApplyOutcome::Written) => applied.is_stateful_set_written |= is_set,
            Ok(ApplyOutcome::Conflict) => applied.has_conflict = true,
            Err(error) => {
                applied.lacks_access |= gives_access;
                applied.error.get_or_insert(error);
            }
        }
        let latest = written.get(&(kind, name)).and_then(|it| it.version);
        applied.is_workload_stale |= is_workload && cached.and_then(|it| it.generation) < latest;
    }
    applied
}

async fn apply_one(
    client: &Client,
    watched: &Watched,
    written: &mut WrittenObjects,
    manifest: Manifest,
) -> Result<ApplyOutcome, ReconcileError> {
    let Manifest { kind, mut object } = manifest;
    let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
    let display_name = format!("{} {namespace}/{name}", kind.kind);
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &namespace, &kind);
    let found = match watched.metadata(&kind.kind, &namespace, &name) {
        Some(seen) => Some(seen),
        // The cache lags behind, the object has lost its label, or it does not exist.
        None => {
            let found = api.get_metadata_opt(&name).await;
            let found = found.map_err(ReconcileError::context(format!("read {display_name}")))?;
            found.map(|found| found.metadata)
        }
    };
    if let Some(found) = &found {
        owner::check(&display_name, found, &object.metadata)?;
        let mut owners = found.owner_references.iter().flatten();
        if !owners.any(|owner| object.owner_references().contains(owner)) {
            match adopt(&api, &kind.kind, &name).await {
                Err(error) if is_conflict_or_gone(&error) => return Ok(ApplyOutcome::Conflict),
                result => {
                    result.map_err(ReconcileError::context(format!("adopt {display_name}")))?;
                }
            }
        }
    }
    let key = (kind.kind.clone(), name);
    let based_on = object.metadata.resource_version.take();
    let desired_hash = hash(&object);
    object.metadata.resource_version = based_on;
    let known = written.get(&key).filter(|known| known.desired_hash == desired_hash);
    if known.zip(found.as_ref()).is_some_and(|(known, found)| known.is_current(found)) {
        return Ok(ApplyOutcome::Unchanged);
    }
    let parameters = PatchParams::apply(FIELD_MANAGER).force();
    match api.patch(&key.1, &parameters, &Patch::Apply(&object)).await {
        Ok(DynamicObject { metadata, .. }) => {
            let version = version(&metadata);
            written.insert(key, Written { desired_hash, uid: metadata.uid, version });
            Ok(ApplyOutcome::Written)
        }
        Err(error) if object.metadata.resource_version.is_some() && is_conflict_or_gone(&error) => {
            Ok(ApplyOutcome::Conflict)
        }
        Err(error) => Err(ReconcileError::context(format!("apply {display_name}"))(error)),
    }
}

/// Takes over the fields of an object that the cluster does not own yet.
async fn adopt(api: &Api<DynamicObject>, kind: &str, name: &str) -> Result<(), kube::Error> {
    // The caches omit managed fields.
    let live = api.get_metadata(name).await?.metadata;
    let entries = live.managed_fields.unwrap_or_default();
    let Some(entries) = adoption::take_over(kind, &entries, FIELD_MANAGER) else { return Ok(()) };
    let metadata = json!({ "resourceVersion": live.resource_version, "managedFields": entries });
    let patch = Patch::Merge(json!({ "metadata": metadata }));
    api.patch(name, &PatchParams::default(), &patch).await.map(drop)
}

impl Written {
    /// Whether the object is unmodified since this write. The cache may still hold an older
    /// version.
    fn is_current(&self, found: &ObjectMeta) -> bool {
        let has_label = found.labels.as_ref().is_some_and(|all| all.contains_key(CLUSTER_LABEL));
        let seen = version(found);
        self.uid == found.uid && has_label && seen.is_some() && seen <= self.version
    }
}

/// The object's generation, or its resource version for kinds that have no generation. Returns
/// `None` if the resource version is not a number.
fn version(metadata: &ObjectMeta) -> Option<i64> {
    let resource_version = || metadata.resource_version.as_ref()?.parse().ok();
    metadata.generation.or_else(resource_version)
}

fn hash(object: &DynamicObject) -> u64 {
    let mut hasher = DefaultHasher::new();
    serde_json::to_vec(object).unwrap_or_default().hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::workloads;
    use crate::tests::{client, error_response, stable_cluster};

    #[tokio::test]
    async fn a_stateful_set_that_cannot_be_applied_is_not_recreated() {
        let case = stable_cluster(1);
        let recreate = Step::RecreateSet { set: case.observed.stateful_set.as_ref().unwrap() };
        for (refused, is_allowed) in [("/statefulsets/", false), ("/deployments/", true)] {
            let client = client(move |method, path, sent| match method {
                "GET" => error_response(404),
                _ if path.contains(refused) => error_response(403),
                _ => (200, sent),
            });
            let watched = Watched::new(&client, None).0;
            let manifests = workloads(&case.cluster, &case.observed, 1, 1);
            let applied = apply(&client, &watched, &mut WrittenObjects::new(), manifests).await;
            assert!(applied.error.is_some());
            assert!(applied.is_workload_refused && !applied.are_workloads_current());
            assert_eq!(applied.allows(&recreate), is_allowed, "{applied:?}");
            assert!(applied.allows(&Step::Unmark { pvc: &case.observed.pvcs["demo-0"] }));
        }
    }

    #[test]
    fn the_cache_may_be_older_than_the_last_write() {
        let object = |generation, version: &str| ObjectMeta {
            generation,
            resource_version: Some(version.to_owned()),
            labels: Some([(CLUSTER_LABEL.to_owned(), "demo".to_owned())].into()),
            ..ObjectMeta::default()
        };
        let is_current = |own: &ObjectMeta, seen: &ObjectMeta| {
            Written { desired_hash: 0, uid: None, version: version(own) }.is_current(seen)
        };
        let own = object(Some(3), "100");
        assert!(
            is_current(&own, &object(Some(3), "101")) && is_current(&own, &object(Some(2), "99"))
        );
        assert!(!is_current(&own, &object(Some(4), "102")));
        let own = object(None, "100");
        assert!(is_current(&own, &object(None, "99")) && !is_current(&own, &object(None, "101")));
        assert!(!is_current(&object(None, "x"), &object(None, "x")));
        assert!(!is_current(&own, &ObjectMeta { labels: None, ..own.clone() }));
        assert!(!is_current(&own, &ObjectMeta { uid: Some("2".to_owned()), ..own.clone() }));
    }
}
