//! Pure. Identifies a KvCluster and extracts its ring document.

use std::fmt;
use std::str::FromStr;

use crate::{KvCluster, KvClusterStatus};
use kube::core::{ApiResource, DynamicObject};
use ring::{DocumentError, RingDocument};

/// Kubernetes' limit on the length of an object name.
const MAX_NAME_BYTES: usize = 253;

/// The namespaced name of a KvCluster, written as `namespace/name`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterName {
    /// The namespace of the KvCluster.
    pub namespace: String,
    /// The name of the KvCluster.
    pub name: String,
}

/// The input is not a valid `namespace/name` pair.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not of the form <namespace>/<name>, such as default/demo")]
pub struct ClusterNameError(String);

impl FromStr for ClusterName {
    type Err = ClusterNameError;

    fn from_str(text: &str) -> Result<Self, ClusterNameError> {
        let is_name = |name: &str| {
            let fits = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.');
            (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(fits)
        };
        match text.split_once('/') {
            Some((namespace, name)) if is_name(namespace) && is_name(name) => {
                Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => Err(ClusterNameError(text.to_owned())),
        }
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// The ring document cannot be read from a KvCluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RingError {
    /// The operator has not written a ring document yet.
    #[error("KvCluster {0} has no ring document yet; the operator writes it into status.ring")]
    None(ClusterName),
    /// `status.ring` is not a ring document that this release can read.
    #[error("status.ring of KvCluster {cluster}: {source}; run the same release everywhere")]
    Invalid {
        /// The affected KvCluster.
        cluster: ClusterName,
        /// The reason why the document was rejected.
        source: DocumentError,
    },
}

/// Returns the type information needed to access KvClusters as dynamic objects.
#[must_use]
pub fn api_resource() -> ApiResource {
    ApiResource::erase::<KvCluster>(&())
}

/// Extracts the committed ring document. The rest of the object is ignored, so a newer operator can
/// write fields that this release does not understand.
///
/// # Errors
/// Fails if the ring document is missing or invalid.
pub fn committed_ring(
    cluster: &ClusterName,
    object: &DynamicObject,
) -> Result<RingDocument, RingError> {
    let ring = object.data.pointer("/status/ring").filter(|ring| !ring.is_null()).cloned();
    let status = KvClusterStatus { ring, ..KvClusterStatus::default() };
    match status.ring_document() {
        Ok(Some(document)) => Ok(document),
        Ok(None) => Err(RingError::None(cluster.clone())),
        Err(source) => Err(RingError::Invalid { cluster: cluster.clone(), source }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn demo() -> ClusterName {
        "apps/demo".parse().expect("a name")
    }

    #[test]
    fn cluster_name_requires_a_namespace() {
        assert_eq!(demo(), ClusterName { namespace: "apps".into(), name: "demo".into() });
        assert_eq!(demo().to_string(), "apps/demo");
        let long = "x".repeat(MAX_NAME_BYTES);
        assert!(format!("a/{long}").parse::<ClusterName>().is_ok());
        for bad in ["demo", "/demo", "apps/", "a/b/c", "Apps/demo", "a/b c", &format!("a/x{long}")]
        {
            assert!(bad.parse::<ClusterName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn fields_other_than_the_ring_are_ignored() {
        let read = |data: serde_json::Value| {
            let object = DynamicObject::new("demo", &api_resource()).data(data);
            committed_ring(&demo(), &object).map_err(|error| error.to_string())
        };
        let member = ("demo-0", "0123456789abcdef0123456789abcdef");
        let cluster = "f".repeat(32);
        let document = RingDocument::bootstrap(&cluster, ring::Placement::Classic, 4, [member]);
        let document = document.expect("a document");
        let ring: serde_json::Value = serde_json::from_str(&document.to_json()).expect("JSON");
        let unknown = json!({ "spec": 7, "status": { "ring": ring, "conditions": "odd" } });
        assert_eq!(read(unknown), Ok(document));
        for without in [json!({}), json!({ "status": {} }), json!({ "status": { "ring": null } })] {
            let error = read(without).expect_err("no ring");
            assert!(error.starts_with("KvCluster apps/demo has no ring document yet"), "{error}");
        }
        let error = read(json!({ "status": { "ring": { "format": 99 } } })).expect_err("no ring");
        assert!(error.starts_with("status.ring of KvCluster apps/demo: "), "{error}");
    }
}
