//! Pure. The Secrets of a cluster. The caller supplies their values.

use std::collections::BTreeMap;

use crd::ConnectionSecret;
use crd::names::Component;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;

use super::{Manifest, manifest, metadata};
use crate::validate::ValidCluster;

/// The Secret key and file name of the token that the cluster's components authenticate with.
pub(crate) const TOKEN: &str = "token";
/// The Secret key and file name of the client password, also in a user-supplied Secret.
pub(crate) const PASSWORD: &str = "password";
/// The Secret key and file name of the users, also in a user-supplied Secret.
pub(crate) const USERS: &str = "users";

/// Builds a Secret whose contents the operator keeps up to date.
pub(crate) fn managed_secret(
    cluster: &ValidCluster,
    name: String,
    data: &BTreeMap<String, Vec<u8>>,
) -> Secret {
    let names = cluster.names();
    let shared = [
        names.internal_secret(),
        names.saved_credentials_secret(),
        names.internal_tls_secret(),
        names.ca_keys_secret(),
    ];
    let component = if shared.contains(&name) { Component::Storage } else { Component::Router };
    let data = data.iter().map(|(key, value)| (key.clone(), ByteString(value.clone())));
    let metadata = metadata(cluster, component, name);
    Secret { metadata, data: Some(data.collect()), ..Secret::default() }
}

/// Builds a Secret for applications. The cluster's own labels override the `extra` ones.
pub(crate) fn connection_secret(
    cluster: &ValidCluster,
    name: String,
    data: &BTreeMap<String, Vec<u8>>,
    extra: ConnectionSecret,
) -> Manifest {
    let Secret { mut metadata, data, .. } = managed_secret(cluster, name, data);
    metadata.labels = metadata.labels.map(|own| extra.labels.into_iter().chain(own).collect());
    metadata.annotations = Some(extra.annotations);
    manifest::<Secret>(metadata, json!({ "data": data }))
}
