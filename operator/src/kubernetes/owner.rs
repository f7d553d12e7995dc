//! Pure. Checks that an existing object belongs to the cluster before the operator uses it.

use crd::names::CLUSTER_LABEL;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::error::ReconcileError;

/// Accepts an object that the cluster owns, or that has the cluster's label and is not owned by an
/// earlier KvCluster. `name` identifies the object in error messages.
///
/// # Errors
/// [`ReconcileError::Waiting`] if the object awaits garbage collection with an earlier KvCluster of
/// the same name. [`ReconcileError::Failed`] if the object is unrelated to the cluster.
pub(crate) fn check(
    name: &str,
    found: &ObjectMeta,
    desired: &ObjectMeta,
) -> Result<(), ReconcileError> {
    let none = OwnerReference::default();
    let cluster = desired.owner_references.iter().flatten().next().unwrap_or(&none);
    let mut owners = found.owner_references.iter().flatten();
    if owners.clone().any(|one| one.uid == cluster.uid) {
        return Ok(());
    }
    if owners.any(|one| one.kind == cluster.kind && one.name == cluster.name) {
        return Err(ReconcileError::Waiting(format!(
            "{name} belongs to an earlier cluster of this name; waiting for it to be deleted"
        )));
    }
    let label = |metadata: &ObjectMeta| metadata.labels.as_ref()?.get(CLUSTER_LABEL).cloned();
    if label(found).is_some() && label(found) == label(desired) {
        return Ok(());
    }
    Err(ReconcileError::Failed(format!(
        "{name} exists but is not managed by this cluster; delete it, or use another cluster name"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(label: Option<&str>, owners: &[(&str, &str, &str)]) -> ObjectMeta {
        let labels = label.map(|name| [(CLUSTER_LABEL.to_owned(), name.to_owned())].into());
        let owners = owners.iter().map(|(kind, name, uid)| OwnerReference {
            kind: (*kind).to_owned(),
            name: (*name).to_owned(),
            uid: (*uid).to_owned(),
            ..OwnerReference::default()
        });
        ObjectMeta { labels, owner_references: Some(owners.collect()), ..ObjectMeta::default() }
    }

    #[test]
    fn ownership_is_decided_by_uid() {
        let demo = Some("demo");
        let desired = object(demo, &[("KvCluster", "demo", "2")]);
        for (expected, label, owners) in [
            ("", demo, vec![("KvCluster", "demo", "2")]),
            ("", None, vec![("KvCluster", "demo", "2")]),
            ("", demo, vec![("Backup", "demo", "7"), ("KvCluster", "demo", "2")]),
            // Left behind when an earlier KvCluster was deleted with --cascade=orphan.
            ("", demo, vec![]),
            ("earlier cluster", demo, vec![("KvCluster", "demo", "1")]),
            ("earlier cluster", None, vec![("KvCluster", "demo", "1")]),
            ("not managed", None, vec![]),
            ("not managed", Some("other"), vec![("KvCluster", "other", "3")]),
            ("not managed", None, vec![("Deployment", "demo", "4")]),
        ] {
            let checked = check("it", &object(label, &owners), &desired);
            let message = checked.err().map(|error| error.to_string()).unwrap_or_default();
            assert!(message.contains(expected), "{label:?} {owners:?}: {message}");
            assert_eq!(message.is_empty(), expected.is_empty(), "{label:?} {owners:?}: {message}");
        }
    }
}
