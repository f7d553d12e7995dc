//! Pure. Notices the settings that the CRD of an earlier release has erased from a spec.
//!
//! `helm rollback` also reverts the CRD, and the API server then prunes the fields that it no
//! longer knows. So the operator keeps an outline of the spec where no release removes it.

use std::collections::BTreeMap;

use crd::names::Names;
use crd::{ConditionType, KvCluster, KvClusterStatus, condition_reasons as reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::condition::ConditionState;

/// The annotation of the headless Service that holds the [`SettingsRecord`].
pub(crate) const SETTINGS: &str = "ringkv.dev/settings";
/// The value of `status.operatorVersion`.
pub(crate) const OPERATOR_VERSION: &str = env!("CARGO_PKG_VERSION");
/// Longer strings are left out of the outline, which keeps it small.
const MAX_TEXT_BYTES: usize = 64;
/// The maps whose keys users choose. Like lists, they may be large or hold secrets.
const OPAQUE_FIELDS: [&str; 5] = ["annotations", "labels", "limits", "nodeSelector", "requests"];
/// Stands for a value that is left out.
const OMITTED: &str = "...";

/// The last known values of erased fields, by paths such as `storage.maxSize`.
pub(crate) type ErasedSettings = BTreeMap<String, Value>;

/// What the operator last saw of a spec.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SettingsRecord {
    uid: Option<String>,
    generation: Option<i64>,
    outline: Value,
    pub(crate) erased: ErasedSettings,
}

impl SettingsRecord {
    /// Returns the record that should replace `stored`. There is none until the installed CRD is
    /// known to have `status.operatorVersion`, without which every removal would look suspicious.
    pub(crate) fn next(stored: Option<Self>, resource: &KvCluster) -> Option<Self> {
        let writer = resource.status.as_ref().and_then(|status| status.operator_version.as_deref());
        let is_same_release = writer == Some(OPERATOR_VERSION);
        let mut next = Self {
            uid: resource.uid(),
            generation: resource.metadata.generation,
            outline: outline(json!(resource.spec)),
            erased: ErasedSettings::new(),
        };
        let Some(stored) = stored.filter(|stored| stored.uid == next.uid) else {
            return is_same_release.then_some(next);
        };
        if next.generation < stored.generation {
            return Some(stored);
        }
        next.erased = stored.erased;
        // Unlike an edit, pruning leaves the generation as it is.
        if next.generation == stored.generation || !is_same_release {
            add_missing("", &stored.outline, &next.outline, &mut next.erased);
        }
        next.erased.retain(|path, _| path.split('.').try_fold(&next.outline, Value::get).is_none());
        Some(next)
    }
}

fn outline(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let outlined = fields.into_iter().map(|(name, value)| {
                let is_opaque = OPAQUE_FIELDS.contains(&&*name);
                (name, if is_opaque { OMITTED.into() } else { outline(value) })
            });
            outlined.collect()
        }
        Value::Array(_) => OMITTED.into(),
        Value::String(text) if text.len() > MAX_TEXT_BYTES => OMITTED.into(),
        scalar => scalar,
    }
}

fn add_missing(prefix: &str, before: &Value, after: &Value, missing: &mut ErasedSettings) {
    for (name, value) in before.as_object().into_iter().flatten() {
        match after.get(name) {
            Some(kept) => add_missing(&format!("{prefix}{name}."), value, kept, missing),
            None => drop(missing.insert(format!("{prefix}{name}"), value.clone())),
        }
    }
}

/// Adds the operator's version to the status, and sets or removes the condition `SettingsErased`.
pub(crate) fn with_erased(
    mut status: KvClusterStatus,
    erased: &ErasedSettings,
    resource: &KvCluster,
    before: &KvClusterStatus,
    now: &Time,
) -> KvClusterStatus {
    let of = ConditionType::SettingsErased;
    status.operator_version = Some(OPERATOR_VERSION.to_owned());
    if erased.is_empty() {
        status.conditions.retain(|condition| condition.type_ != of.as_str());
        return status;
    }
    let fields: Vec<_> = erased.iter().map(|(path, was)| format!("spec.{path}: {was}")).collect();
    let message = format!(
        "these settings disappeared while the CRD of another release was installed: {}. Set them \
         again, or dismiss this with: kubectl annotate service {} --namespace {} {SETTINGS}-",
        fields.join(", "),
        Names(&resource.name_any()).storage(),
        resource.namespace().unwrap_or_default()
    );
    ConditionState::yes(reason::FIELDS_PRUNED, message).set(of, &mut status, before, now);
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::tests::cluster;

    const OURS: Option<&str> = Some(OPERATOR_VERSION);

    fn resource(spec: &Value, generation: i64, writer: Option<&str>) -> KvCluster {
        let mut resource = cluster("demo", spec);
        resource.metadata.generation = Some(generation);
        resource.status.get_or_insert_default().operator_version = writer.map(str::to_owned);
        resource
    }

    fn recorded() -> Option<SettingsRecord> {
        let spec = json!({ "clusterVersion": "0.3", "storage": { "maxSize": "1Ti" } });
        SettingsRecord::next(None, &resource(&spec, 5, OURS))
    }

    #[test]
    fn a_field_counts_as_erased_unless_it_was_removed_under_this_release() {
        let both = json!({ "clusterVersion": "0.3", "storage.maxSize": "1Ti" });
        let none = json!({});
        for (generation, writer, expected) in [
            (5, OURS, &both),
            (6, None, &both),
            (6, Some("9.0.0"), &both),
            (6, OURS, &none),
            (4, None, &none),
        ] {
            let next = SettingsRecord::next(recorded(), &resource(&none, generation, writer));
            assert_eq!(json!(next.unwrap().erased), *expected, "{generation} {writer:?}");
        }
    }

    #[test]
    fn an_erased_field_is_reported_until_it_is_set_again() {
        let erased = SettingsRecord::next(recorded(), &resource(&json!({}), 5, None));
        let mut edited = resource(&json!({ "clusterVersion": "0.4" }), 6, OURS);
        let next = SettingsRecord::next(erased.clone(), &edited).unwrap();
        assert_eq!(json!(next.erased), json!({ "storage.maxSize": "1Ti" }));
        edited.metadata.uid = Some("recreated".to_owned());
        assert!(SettingsRecord::next(erased, &edited).unwrap().erased.is_empty());
    }

    #[test]
    fn format_1_is_read_and_written_unchanged() {
        let text = include_str!("../../fixtures/settings-1.json");
        let record: SettingsRecord = serde_json::from_str(text).unwrap();
        assert_eq!(record.erased["clusterVersion"], "0.3");
        assert_eq!(json!(record), text.parse::<Value>().unwrap());
    }

    #[test]
    fn nothing_is_recorded_under_an_earlier_crd() {
        assert_eq!(SettingsRecord::next(None, &resource(&json!({}), 1, None)), None);
    }

    #[test]
    fn the_outline_omits_long_text_and_what_may_be_secret() {
        let longest = "x".repeat(MAX_TEXT_BYTES);
        let node = json!({ "env": [{ "value": "secret" }], "annotations": { "key": "secret" } });
        let found = outline(json!({ "node": node, "a": longest, "b": format!("{longest}x") }));
        let node = json!({ "env": OMITTED, "annotations": OMITTED });
        assert_eq!(found, json!({ "node": node, "a": longest, "b": OMITTED }));
    }
}
