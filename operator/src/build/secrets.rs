//! Pure. The Secrets of a cluster. The caller generates their values once; they never change.

use std::collections::BTreeMap;

use crd::names::Component;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

use super::metadata;
use crate::validate::ValidCluster;

/// The Secret key and file name of the token that the cluster's components authenticate with.
pub(crate) const TOKEN: &str = "token";
/// The Secret key and file name of the client password, also in a user-supplied Secret.
pub(crate) const PASSWORD: &str = "password";

/// Builds the Secret that holds `value` under `key`, which is [`TOKEN`] or [`PASSWORD`].
pub(crate) fn secret(cluster: &ValidCluster, key: &str, value: &str) -> Secret {
    let (component, name) = match key {
        TOKEN => (Component::Storage, cluster.names().internal_secret()),
        _ => (Component::Router, cluster.names().auth_secret()),
    };
    Secret {
        metadata: metadata(cluster, component, name),
        data: Some(BTreeMap::from([(key.to_owned(), ByteString(value.into()))])),
        ..Secret::default()
    }
}
