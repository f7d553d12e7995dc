//! Pure. Takes over the fields of an object that another tool has created for a cluster, as in a
//! restore. Server-side apply removes a field only if no other manager owns it.

use crd::names::CLUSTER_LABEL;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry};
use serde_json::json;

/// The kinds whose whole spec is taken over, so that the next apply removes outdated settings. Of
/// other kinds, the operator comes to own only what it applies: a Service must not lose the source
/// ranges that a user has added. The same goes for the labels and annotations of any object.
const KINDS_WITH_OWNED_SPEC: [&str; 5] =
    ["StatefulSet", "Deployment", "CronJob", "PodDisruptionBudget", "NetworkPolicy"];

/// Returns the managed fields with `manager` in place of the object's creator, or `None` if there
/// is nothing to take over. Whoever else owns the cluster's label counts as the creator.
pub(super) fn take_over(
    kind: &str,
    entries: &[ManagedFieldsEntry],
    manager: &str,
) -> Option<Vec<ManagedFieldsEntry>> {
    let label = format!("f:{CLUSTER_LABEL}");
    let is_ours = |entry: &ManagedFieldsEntry| entry.manager.as_deref() == Some(manager);
    let owns_label = |fields: &FieldsV1| fields.0["f:metadata"]["f:labels"][&label].is_object();
    let is_creator = |entry: &ManagedFieldsEntry| {
        !is_ours(entry) && entry.fields_v1.as_ref().is_some_and(owns_label)
    };
    let creator = entries.iter().find(|entry| is_creator(entry))?;
    let mut next: Vec<_> = entries.iter().filter(|entry| !is_creator(entry)).cloned().collect();
    if !next.iter().any(is_ours) {
        // The label keeps the entry from being empty, in which case the API server would drop it.
        let mut fields = json!({ "f:metadata": { "f:labels": { label: {} } } });
        let spec = creator.fields_v1.as_ref().and_then(|fields| fields.0.get("f:spec"));
        if let Some(spec) = spec.filter(|_| KINDS_WITH_OWNED_SPEC.contains(&kind)) {
            fields["f:spec"] = spec.clone();
        }
        next.push(ManagedFieldsEntry {
            manager: Some(manager.to_owned()),
            operation: Some("Apply".to_owned()),
            fields_v1: Some(FieldsV1(fields)),
            ..creator.clone()
        });
    }
    Some(next)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn entry(manager: &str, operation: &str, fields: &Value) -> ManagedFieldsEntry {
        let entry = json!({ "manager": manager, "operation": operation, "fieldsV1": fields });
        serde_json::from_value(entry).unwrap()
    }

    #[test]
    fn only_the_creator_loses_its_fields() {
        let label = json!({ "f:metadata": { "f:labels": { "f:ringkv.dev/cluster": {} } } });
        let mut with_spec = label.clone();
        with_spec["f:spec"] = json!({ "f:minAvailable": {} });
        let mut all = with_spec.clone();
        all["f:metadata"]["f:labels"]["f:team"] = json!({});
        let creator = entry("kubectl-create", "Update", &all);
        let mesh = entry("mesh", "Apply", &json!({ "f:spec": { "f:other": {} } }));

        for (kind, owned) in [("PodDisruptionBudget", with_spec), ("Service", label)] {
            let ours = entry("operator", "Apply", &owned);
            let adopted = take_over(kind, &[creator.clone(), mesh.clone()], "operator").unwrap();
            assert_eq!(adopted, [mesh.clone(), ours.clone()]);
            assert_eq!(take_over(kind, &adopted, "operator"), None);
            let shared = [creator.clone(), ours.clone()];
            assert_eq!(take_over(kind, &shared, "operator"), Some(vec![ours]));
        }
    }
}
