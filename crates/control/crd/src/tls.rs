//! Pure. The TLS section of the spec, its status, and the annotations that request changes.
#![allow(unreachable_pub, reason = "KubeSchema copies each type into a function")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{rules, schemas};

/// The annotation that renews the certificates that the operator has issued. As with the other
/// requests, its value is any token that differs from the previous one.
pub const RENEW_CERTIFICATES: &str = "ringkv.dev/renew-certificates";
/// The annotation that replaces the operator's internal CA.
pub const REPLACE_INTERNAL_CA: &str = "ringkv.dev/replace-internal-ca";
/// The annotation that publishes a second client CA in the Secret `<cluster>-ca`.
pub const PREPARE_CLIENT_CA: &str = "ringkv.dev/prepare-client-ca";
/// The annotation that switches the routers to the client CA that was prepared with this token.
pub const ACTIVATE_CLIENT_CA: &str = "ringkv.dev/activate-client-ca";

/// TLS for clients, and mutual TLS inside the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Lifetime of the certificates that the operator issues, in days. It renews them after a
    /// third of that time.
    #[serde(default = "default_validity_days")]
    #[schemars(range(min = 1, max = 1095))]
    pub validity_days: i32,
    /// TLS on the routers' Redis and HTTP ports.
    #[serde(default)]
    pub clients: ClientTls,
    /// Mutual TLS between storage pods, routers, Jobs and the operator.
    #[serde(default)]
    pub internal: InternalTls,
}

impl Default for Tls {
    fn default() -> Self {
        let (clients, internal) = Default::default();
        Self { validity_days: default_validity_days(), clients, internal }
    }
}

const fn default_validity_days() -> i32 {
    365
}

/// TLS on the routers' Redis and HTTP ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientTls {
    /// Name of a Secret with the routers' certificate: `tls.crt`, `tls.key` and optionally
    /// `ca.crt`. If unset, the operator issues one, and publishes its CA in the Secret
    /// `<cluster>-ca`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub secret_name: Option<String>,
    /// Host names or IPv4 addresses that clients connect to. The operator's certificate has them
    /// in addition to the names of the Service and localhost. A certificate from `secretName` is
    /// refused unless it is valid for all of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schemas::dns_names")]
    #[x_kube(validation = rules::DNS_NAMES)]
    pub dns_names: Vec<String>,
    /// Whether clients may still connect without TLS. Defaults to false on a new cluster. It must
    /// be stated when `tls` is added to an existing cluster, and be true before `tls` is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_plaintext: Option<bool>,
    /// Name of a Secret whose key `ca.crt` holds the CAs of client certificates. If set, every TLS
    /// client must present a certificate that one of them has signed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub client_ca_secret: Option<String>,
    /// Allows a later update to remove `clientCaSecret`, which admits clients without a
    /// certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_client_ca_removal: Option<bool>,
}

/// Mutual TLS between storage pods, routers, Jobs and the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct InternalTls {
    /// Name of a Secret with `tls.crt`, `tls.key` and `ca.crt`. The certificate must have the DNS
    /// name `<cluster>.<namespace>.ringkv.internal`, and allow both server and client
    /// authentication. If unset, the operator issues one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub secret_name: Option<String>,
}

/// The TLS settings that the operator has given to the pods.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsStatus {
    /// The mode of internal connections: `off`, `accept` (TLS is accepted), `use` (TLS is also
    /// used) or `require` (plaintext is refused).
    pub mode: String,
    /// Identifies the internal mode and certificates. A pod reports the digest that it has loaded
    /// at `GET /tls`.
    pub digest: String,
    /// When the internal certificate or the routers' certificate expires, whichever is earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
}
