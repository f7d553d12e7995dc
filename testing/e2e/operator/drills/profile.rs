//! Shell. The specs that drills run on, and the Secrets that their administrator supplies.

use std::collections::BTreeMap;

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use tls::{Authority, Validity};

use crate::bench::CLUSTER;
use crate::kubelet::DISK_LABEL;
use crate::workflow::REPLACE_AFTER;

/// The commands with which the two users log in.
pub(super) const WRITER_LOGIN: &str = "AUTH shop password-of-shop";
pub(super) const READER_LOGIN: &str = "AUTH reports password-of-reports";
const USERS: &str = "shop write password-of-shop\nreports read password-of-reports\n";
/// The Secret with the clients' certificate, its key and its CA.
pub(super) const CLIENT_SECRET: &str = "own-clients";
/// The initial number of shards.
pub(super) const SHARDS: u32 = 3;
/// The memory limit of storage pods and routers.
pub(super) const MEMORY_LIMIT: &str = "1234Mi";
const YEAR_SECONDS: i64 = 365 * 86_400;

/// A kind of installation. Both have TLS, client certificates, users and encrypted backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Profile {
    /// Three replicas. The operator generates the password and issues the pods' certificates.
    Replicated,
    /// One replica. The administrator supplies the password and all certificates.
    Unreplicated,
}

impl Profile {
    pub(super) fn spec(self) -> Value {
        let pod = json!({
            "nodeSelector": { DISK_LABEL: "fast" },
            "resources": { "requests": { "cpu": "100m" }, "limits": { "memory": MEMORY_LIMIT } },
        });
        let mut spec = json!({
            "replicas": SHARDS,
            "copies": 3,
            "replaceAfterSeconds": REPLACE_AFTER.as_secs(),
            "image": "ringkv:a",
            "storage": { "size": "1Gi" },
            "node": pod,
            "router": pod,
            "auth": { "usersSecret": "own-users" },
            "tls": { "clients": { "clientCaSecret": CLIENT_SECRET } },
            "backup": {
                "location": "/demo",
                "volumeClaim": "backups",
                "schedule": "@daily",
                "keepLast": 2,
                "encryptionKeySecret": "own-backup-key",
            },
        });
        spec["router"]["replicas"] = json!(1);
        if self == Self::Unreplicated {
            spec["copies"] = json!(1);
            spec["auth"]["existingSecret"] = json!("own-password");
            spec["tls"]["clients"]["secretName"] = json!("own-router-tls");
            spec["tls"]["internal"]["secretName"] = json!("own-internal-tls");
        }
        spec
    }

    /// The Secret that holds the password.
    pub(super) fn password_secret(self) -> String {
        match self {
            Self::Replicated => format!("{CLUSTER}-auth"),
            Self::Unreplicated => "own-password".to_owned(),
        }
    }

    /// Whether the sweep deletes objects of this kind. Without replication, deleting a PVC or a
    /// node destroys the only copy of the data, whatever the operator does.
    pub(super) fn sweeps(self, kind: &str) -> bool {
        self == Self::Replicated || !matches!(kind, "persistentvolumeclaims" | "nodes")
    }
}

/// Generates the contents of the administrator's Secrets, by name.
pub(super) fn secrets(namespace: &str) -> anyhow::Result<BTreeMap<&'static str, Value>> {
    Ok(BTreeMap::from([
        ("own-users", json!({ "users": USERS })),
        ("own-password", json!({ "password": "password-of-default" })),
        ("own-backup-key", json!({ "key": "0123456789abcdef".repeat(4) })),
        ("own-router-tls", certificate("localhost")?),
        ("own-internal-tls", certificate(&tls::internal_name(CLUSTER, namespace))?),
        (CLIENT_SECRET, certificate("client")?),
    ]))
}

/// Issues a certificate from a new CA, in the layout of a TLS Secret.
fn certificate(name: &str) -> anyhow::Result<Value> {
    let now = Timestamp::now().as_second();
    let validity = Validity { not_before: now - YEAR_SECONDS, not_after: now + YEAR_SECONDS };
    let authority = Authority::generate("test CA", validity)?;
    let identity = authority.issue(&[name.to_owned()], validity)?;
    Ok(json!({
        "ca.crt": authority.certificate_pem(),
        "tls.crt": identity.certificate,
        "tls.key": identity.key,
    }))
}
