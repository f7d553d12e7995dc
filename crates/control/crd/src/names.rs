//! Pure. The object names, labels and ports of a cluster, on which the operator, storage pods and
//! routers must agree.

use std::collections::BTreeMap;

/// The RESP port of a storage pod.
pub const STORAGE_RESP_PORT: u16 = 6400;
/// The port of a storage pod for health checks, metrics and the admin API.
pub const STORAGE_HTTP_PORT: u16 = 6401;
/// The port on which a storage pod accepts handoff streams.
pub const STORAGE_PEER_PORT: u16 = 6402;
/// The port of a storage pod that serves only metrics, and that anyone may reach.
pub const STORAGE_METRICS_PORT: u16 = 6403;
/// The base ports of a replica for RESP, HTTP, handoff streams and Raft, in that order. A replica
/// adds the ordinal of its shard to each.
pub const REPLICA_BASE_PORTS: [u16; 4] = [7000, 7300, 7600, 7900];
/// The port on which a router serves Redis clients.
pub const ROUTER_RESP_PORT: u16 = 6379;
/// The port on which a router serves HTTP clients.
pub const ROUTER_HTTP_PORT: u16 = 5000;

/// The label that holds the cluster's name.
pub const CLUSTER_LABEL: &str = "ringkv.dev/cluster";
/// The label that holds the cluster ID on PVCs and Jobs.
pub const CLUSTER_ID_LABEL: &str = "ringkv.dev/cluster-id";
/// The label that distinguishes storage pods, routers and Jobs.
pub const COMPONENT_LABEL: &str = "app.kubernetes.io/component";
/// The name of the data volume in a storage pod, which is also the prefix of the PVC names.
pub const DATA_VOLUME: &str = "data";
/// The admin that the operator adds to a cluster with `auth.usersSecret`, for its Jobs and the
/// kubectl plugin.
pub const OPERATOR_USER: &str = "ringkv-operator";

#[expect(clippy::cast_possible_truncation, clippy::cast_possible_wrap, reason = "it is 256")]
const MAX_SHARDS: i32 = ring::MAX_MEMBERS as i32;

/// The kind of a pod in a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// A storage pod.
    Storage,
    /// A router.
    Router,
    /// A pod of a backup Job.
    Backup,
    /// A pod of the restore Job.
    Restore,
    /// The pod that runs the continuous backup.
    Archiver,
    /// An idle pod that keeps a node with a volume in use while the cluster is hibernated.
    Placeholder,
}

impl Component {
    /// Returns the value of [`COMPONENT_LABEL`] for this kind of pod.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Storage => "node",
            Self::Router => "router",
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Archiver => "archiver",
            Self::Placeholder => "placeholder",
        }
    }
}

/// Derives the names of a cluster's objects from the cluster's name. The StatefulSet and the client
/// Service use the cluster's name unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Names<'a>(pub &'a str);

impl Names<'_> {
    /// The name of the storage pods' headless Service, PodDisruptionBudget and NetworkPolicy.
    #[must_use]
    pub fn storage(self) -> String {
        format!("{}-nodes", self.0)
    }

    /// The label selector for the EndpointSlices of the headless Service.
    #[must_use]
    pub fn slice_selector(self) -> String {
        format!("kubernetes.io/service-name={}", self.storage())
    }

    /// The name of the routers' Deployment, PodDisruptionBudget, NetworkPolicy and HTTP Service.
    #[must_use]
    pub fn router(self) -> String {
        format!("{}-router", self.0)
    }

    /// The name of the CronJob that backs the cluster up. Kubernetes allows it 52 characters.
    #[must_use]
    pub fn backup(self) -> String {
        format!("{}-backup", self.0)
    }

    /// The name of the Job that takes the first backup with new storage settings.
    #[must_use]
    pub fn first_backup(self) -> String {
        format!("{}-backup-first", self.0)
    }

    /// The name of the Job that restores the cluster.
    #[must_use]
    pub fn restore(self) -> String {
        format!("{}-restore", self.0)
    }

    /// The name of the Deployment that runs the continuous backup.
    #[must_use]
    pub fn archiver(self) -> String {
        format!("{}-archiver", self.0)
    }

    /// The name of a component's own objects, such as its ServiceAccount, Role and RoleBinding.
    #[must_use]
    pub fn account(self, component: Component) -> String {
        match component {
            Component::Storage => self.storage(),
            Component::Router => self.router(),
            Component::Backup => self.backup(),
            Component::Restore => self.restore(),
            Component::Archiver => self.archiver(),
            Component::Placeholder => format!("{}-placeholder", self.0),
        }
    }

    /// The name of the Secret whose key `token` authenticates the operator, storage pods and
    /// routers to each other.
    #[must_use]
    pub fn internal_secret(self) -> String {
        format!("{}-internal", self.0)
    }

    /// The name of the Secret whose key `password` holds the generated client password.
    #[must_use]
    pub fn auth_secret(self) -> String {
        format!("{}-auth", self.0)
    }

    /// The name of the Secret from which the token and the generated password are restored. No pod
    /// mounts it.
    #[must_use]
    pub fn saved_credentials_secret(self) -> String {
        format!("{}-saved-credentials", self.0)
    }

    /// The name of the Secret with the internal TLS files, which every pod mounts.
    #[must_use]
    pub fn internal_tls_secret(self) -> String {
        format!("{}-internal-tls", self.0)
    }

    /// The name of the Secret with the TLS files for clients, which the routers mount.
    #[must_use]
    pub fn router_tls_secret(self) -> String {
        format!("{}-router-tls", self.0)
    }

    /// The name of the Secret whose key `users` holds the routers' validated copy of the users.
    #[must_use]
    pub fn router_users_secret(self) -> String {
        format!("{}-router-users", self.0)
    }

    /// The name of the Secret whose key `password` holds that of [`OPERATOR_USER`].
    #[must_use]
    pub fn operator_login_secret(self) -> String {
        format!("{}-user-{OPERATOR_USER}", self.0)
    }

    /// The name of the Secret whose key `ca.crt` holds the CAs that clients should trust.
    #[must_use]
    pub fn ca_secret(self) -> String {
        format!("{}-ca", self.0)
    }

    /// The name of the Secret with the CA keys and the operator's TLS state. No pod mounts it.
    #[must_use]
    pub fn ca_keys_secret(self) -> String {
        format!("{}-ca-keys", self.0)
    }

    /// The name of the shard with this ordinal, which is also the name of its storage pod.
    #[must_use]
    pub fn shard(self, ordinal: i32) -> String {
        format!("{}-{ordinal}", self.0)
    }

    /// Parses the ordinal from a shard's name. Returns `None` if the name belongs to another
    /// cluster or the ordinal is out of range.
    #[must_use]
    pub fn ordinal(self, shard: &str) -> Option<i32> {
        let digits = shard.strip_prefix(self.0)?.strip_prefix('-')?;
        let ordinal = digits.parse().ok()?;
        ((0..MAX_SHARDS).contains(&ordinal) && self.shard(ordinal) == shard).then_some(ordinal)
    }

    /// Returns the name of the shard that a PVC belongs to, or `None` for an unrelated PVC.
    #[must_use]
    pub fn shard_of_pvc(self, pvc: &str) -> Option<&str> {
        let shard = pvc.strip_prefix(DATA_VOLUME)?.strip_prefix('-')?;
        self.ordinal(shard).map(|_| shard)
    }

    /// The label selector for a component's pods, as comma-separated `key=value` pairs.
    #[must_use]
    pub fn selector_text(self, component: Component) -> String {
        let selector = self.selector(component).into_iter();
        selector.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
    }

    /// The label selector for a component's pods.
    #[must_use]
    pub fn selector(self, component: Component) -> BTreeMap<String, String> {
        BTreeMap::from([
            (CLUSTER_LABEL.to_owned(), self.0.to_owned()),
            (COMPONENT_LABEL.to_owned(), component.as_str().to_owned()),
        ])
    }
}
