//! Shell. Finds the objects that an operator manages or reads, by repeating its own read requests.
//! The sweep therefore covers a new kind of object as soon as the operator uses it.

use std::collections::BTreeMap;

use anyhow::Context;
use e2e::fault::RequestInfo;
use serde_json::Value;

use crate::api::{namespaced_path, text};
use crate::bench::{Bench, CLUSTER};
use crate::pod::component;

/// An object that the sweep can delete.
pub(super) struct Target {
    /// The plural name of its resource.
    pub(super) kind: String,
    pub(super) path: String,
    pub(super) object: Value,
}

/// Returns the object that [`targets`] lists under this name.
pub(super) async fn find(bench: &Bench, name: &str) -> anyhow::Result<Target> {
    let mut targets = targets(bench, |kind| name.starts_with(kind)).await?;
    targets.remove(name).with_context(|| format!("{name} does not exist"))
}

/// Returns the objects of some kinds by `kind/name`, with names that are the same in every run.
pub(super) async fn targets(
    bench: &Bench,
    is_wanted: impl Fn(&str) -> bool,
) -> anyhow::Result<BTreeMap<String, Target>> {
    let pvcs = namespaced_path(&bench.namespace, "persistentvolumeclaims", "");
    let pvcs = bench.api.get(&pvcs).await?;
    let mut targets = BTreeMap::new();
    for request in bench.proxy.reads() {
        let path = request.split('?').next().unwrap_or_default();
        let info = RequestInfo::of("GET", path, "");
        // Events expire by themselves, and a subresource is not an object.
        if info.kind == "events" || info.kind.contains('/') || !is_wanted(&info.kind) {
            continue;
        }
        let Some(found) = bench.api.find(&request).await? else { continue };
        let objects = found["items"].as_array().map_or(std::slice::from_ref(&found), Vec::as_slice);
        for object in objects {
            let stable = match path.contains(&format!("/namespaces/{}/", bench.namespace)) {
                true => Some(stable_name(&info.kind, object)),
                false => pvc_name(object, &pvcs),
            };
            let Some(stable) = stable else { continue };
            let name = text(&object["metadata"]["name"]);
            let path = if info.is_list { format!("{path}/{name}") } else { path.to_owned() };
            let target = Target { kind: info.kind.clone(), path, object: object.clone() };
            targets.insert(format!("{}/{stable}", info.kind), target);
        }
    }
    Ok(targets)
}

/// The name of an object, without a generated suffix.
fn stable_name(kind: &str, object: &Value) -> String {
    if matches!(kind, "pods" | "jobs") && component(object) != "node" {
        return format!("{CLUSTER}-{}", component(object));
    }
    text(&object["metadata"]["name"])
}

/// The PVC that a node or volume was made for. Other cluster-scoped objects are shared with other
/// tests, or belong to them.
fn pvc_name(object: &Value, pvcs: &Value) -> Option<String> {
    let name = text(&object["metadata"]["name"]);
    let mut pvcs = pvcs["items"].as_array()?.iter().map(|pvc| &pvc["metadata"]);
    pvcs.find(|pvc| name.ends_with(&text(&pvc["uid"]))).map(|pvc| text(&pvc["name"]))
}
