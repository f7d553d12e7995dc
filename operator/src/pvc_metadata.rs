//! Pure. The labels and annotations that `spec.storage` adds to PVCs.
//!
//! Each PVC lists their keys, so that one that leaves the spec is removed, while those of other
//! tools stay. Server-side apply cannot do that, because the StatefulSet controller owns whatever
//! a PVC has got from its template.

use std::collections::BTreeMap;

use crd::Storage;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

/// The annotations that list the keys, separated by commas.
const LABEL_KEYS: &str = "ringkv.dev/managed-labels";
const ANNOTATION_KEYS: &str = "ringkv.dev/managed-annotations";

type Entries = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PvcMetadata {
    labels: Entries,
    annotations: Entries,
}

impl PvcMetadata {
    pub(crate) fn desired(storage: &Storage) -> Self {
        Self { labels: storage.labels.clone(), annotations: storage.annotations.clone() }
    }

    /// The entries of a PVC or a template that have come from the spec.
    pub(crate) fn of(metadata: &ObjectMeta) -> Self {
        let listed = |list: &str, all: Option<&Entries>| {
            let keys = metadata.annotations.as_ref().and_then(|it| it.get(list));
            let keys = keys.into_iter().flat_map(|keys| keys.split(','));
            keys.filter_map(|key| Some((key.to_owned(), all?.get(key)?.clone()))).collect()
        };
        Self {
            labels: listed(LABEL_KEYS, metadata.labels.as_ref()),
            annotations: listed(ANNOTATION_KEYS, metadata.annotations.as_ref()),
        }
    }

    /// The `metadata` of a new object.
    pub(crate) fn to_json(&self) -> Value {
        self.patch_from(&Self::default())
    }

    /// The merge patch for the `metadata` of an object that has `current`.
    pub(crate) fn patch_from(&self, current: &Self) -> Value {
        let mut patch = json!({});
        for (field, list, old, new) in [
            ("labels", LABEL_KEYS, &current.labels, &self.labels),
            ("annotations", ANNOTATION_KEYS, &current.annotations, &self.annotations),
        ] {
            if old == new {
                continue;
            }
            for key in old.keys().chain(new.keys()) {
                patch[field][key] = json!(new.get(key));
            }
            let keys = Vec::from_iter(new.keys().map(String::as_str));
            patch["annotations"][list] = json!((!keys.is_empty()).then(|| keys.join(",")));
        }
        patch
    }
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;
    use crate::tests::{merge, stable_cluster};

    #[test]
    fn entries_follow_the_spec_and_those_of_other_tools_stay() {
        let foreign = json!({ "labels": { "theirs": "1" }, "annotations": { "theirs": "2" } });
        let read = |metadata: &Value| PvcMetadata::of(&from_value(metadata.clone()).unwrap());
        let mut metadata = foreign.clone();
        for storage in [
            json!({ "labels": { "a": "1", "b": "" }, "annotations": { "a": "x,y" } }),
            json!({ "labels": { "a": "2" }, "annotations": { "c": "3" } }),
            json!({}),
        ] {
            let desired = PvcMetadata::desired(&from_value(storage).unwrap());
            let patch = desired.patch_from(&read(&metadata));
            merge(&mut metadata, patch);
            assert_eq!(read(&metadata), desired);
            assert_eq!(read(&desired.to_json()), desired);
        }
        assert_eq!(metadata, foreign);
    }

    #[test]
    fn pvcs_and_their_template_follow_the_spec() {
        let mut case = stable_cluster(1);
        case.cluster.spec.storage.labels.insert("team".to_owned(), "shop".to_owned());
        assert_eq!(
            case.steps(),
            ["update the metadata of PVC data-demo-0", "recreate the StatefulSet"]
        );
        let desired = PvcMetadata::desired(&case.cluster.spec.storage);
        case.pvc("demo-0").metadata = desired.clone();
        assert_eq!(case.steps(), ["recreate the StatefulSet"]);
        case.observed.stateful_set.as_mut().unwrap().pvc_metadata = desired;
        assert_eq!(case.steps(), [""; 0]);
    }
}
