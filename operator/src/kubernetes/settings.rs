//! Shell. Keeps the [`SettingsRecord`] in an annotation of the headless Service. It is not part of
//! the applied manifest, so an operator that does not know it leaves it in place.

use crd::KvCluster;
use crd::names::Names;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use serde_json::json;

use super::watches::{Watched, api};
use crate::error::ReconcileError;
use crate::upgrade::settings::{ErasedSettings, SETTINGS, SettingsRecord};

/// Updates the record, and returns the settings that have been erased.
///
/// # Errors
/// Fails only if a new erasure cannot be recorded. The next status would hide the evidence for it.
pub(crate) async fn record(
    client: &Client,
    watched: &Watched,
    resource: &KvCluster,
) -> Result<ErasedSettings, ReconcileError> {
    let namespace = resource.namespace().unwrap_or_default();
    let name = Names(&resource.name_any()).storage();
    let Some(service) = watched.metadata("Service", &namespace, &name) else {
        return Ok(ErasedSettings::new());
    };
    let cached = parse(&service);
    let expected = SettingsRecord::next(cached.clone(), resource);
    if expected == cached {
        return Ok(erased(cached));
    }
    let update = async {
        let services = api::<Service>(client, Some(&namespace));
        // The cache may not show the operator's own write yet.
        let stored = parse(&services.get_metadata(&name).await?.metadata);
        let next = SettingsRecord::next(stored, resource);
        let text = next.as_ref().map(|next| json!(next).to_string());
        let patch = Patch::Merge(json!({ "metadata": { "annotations": { SETTINGS: text } } }));
        services.patch_metadata(&name, &PatchParams::default(), &patch).await.map(|_| erased(next))
    };
    let known = erased(cached);
    let expected = erased(expected);
    match update.await {
        Err(error) if expected.keys().all(|path| known.contains_key(path)) => {
            tracing::warn!(%error, name, "cannot record the settings on the Service");
            Ok(expected)
        }
        result => result.map_err(ReconcileError::context(format!("annotate Service {name}"))),
    }
}

fn parse(service: &ObjectMeta) -> Option<SettingsRecord> {
    serde_json::from_str(service.annotations.as_ref()?.get(SETTINGS)?).ok()
}

fn erased(record: Option<SettingsRecord>) -> ErasedSettings {
    record.map(|record| record.erased).unwrap_or_default()
}
