//! Pure. The KvCluster resource and its spec. The doc comments on these types become the CRD's
//! descriptions, which `kubectl explain` shows.
#![allow(unreachable_pub, reason = "KubeSchema copies each type into a function")]

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::{Backup, Restore};
use crate::eviction::Eviction;
use crate::limits::Limits;
use crate::network::NetworkPolicySettings;
use crate::pods::{RouterSettings, StoragePodSettings};
use crate::status::KvClusterStatus;
use crate::tls::Tls;
use crate::{rules, schemas, sizes};

/// The desired state of the cluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ringkv.dev",
    version = "v1alpha1",
    kind = "KvCluster",
    plural = "kvclusters",
    shortname = "kvc",
    doc = "A durable key-value store for Redis clients, sharded by consistent hashing.",
    namespaced,
    derive = "PartialEq",
    status = "KvClusterStatus",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    validation = rules::at(".metadata.name", rules::NAME),
    validation = rules::at(".metadata.name", rules::RESERVED_NAME_SUFFIX),
    validation = rules::at(".spec.auth.existingSecret", rules::RESERVED_SECRET_NAME),
    validation = rules::at(".spec", rules::RESERVED_TLS_SECRET_NAMES),
    validation = rules::at(".spec.allowAnonymous", rules::ANONYMOUS_WITH_AUTH),
    validation = rules::at(".spec.auth", rules::AUTH_REMOVED),
    validation = rules::at(".spec.allowAnonymous", rules::ANONYMOUS_REMOVED),
    validation = rules::rollback::login_is_stated(),
    validation = rules::rollback::pinned_spec_is_readable(),
    validation = rules::rollback::spec_stays_readable(),
    validation = rules::at(".spec.tls", rules::EXPOSED_NEEDS_TLS).optional_old_self(true),
    validation = rules::at(".spec.tls", rules::TLS_ADDED),
    validation = rules::at(".spec.tls", rules::TLS_REMOVED),
    validation = rules::at(".spec.tls.clients.clientCaSecret", rules::CLIENT_CA_REMOVED),
    validation = rules::at(".spec.storage.class", rules::CLASS_NEEDS_REPLICATION),
    validation = rules::at(".spec.rebalance.auto", rules::BALANCING_NEEDS_PLACEMENT),
    validation = rules::at(".spec.replicas", rules::REPLICATION_NEEDS_PODS),
    validation = rules::at(".spec.storage.size", rules::REPLICATION_NEEDS_SPACE),
    validation = rules::at(".spec.restore.location", rules::RESTORE_NEEDS_LOCATION),
    printcolumn(name = "Servers", type_ = "integer", json_path = ".spec.replicas"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.ready"),
    printcolumn(name = "Copies", type_ = "string", json_path = ".status.copies"),
    printcolumn(
        name = "Available",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Available")].status"#
    ),
    printcolumn(
        name = "Degraded",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Degraded")].status"#
    ),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.phase"),
    printcolumn(name = "Progress", type_ = "string", json_path = ".status.rebalance.progress"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Epoch", type_ = "integer", json_path = ".status.ring.epoch", priority = 1),
    printcolumn(
        name = "Routers",
        type_ = "integer",
        json_path = ".spec.router.replicas",
        priority = 1
    ),
    printcolumn(name = "Storage", type_ = "string", json_path = ".spec.storage.size", priority = 1),
    printcolumn(
        name = "Oldest release",
        type_ = "string",
        json_path = ".status.version.oldestRelease",
        priority = 1
    ),
    printcolumn(
        name = "Last backup",
        type_ = "date",
        json_path = ".status.backup.lastSuccess.time",
        priority = 1
    ),
    printcolumn(
        name = "Message",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Degraded")].message"#,
        priority = 1
    )
)]
#[serde(rename_all = "camelCase")]
pub struct KvClusterSpec {
    /// Number of storage pods, each of which leads one shard. `kubectl scale` or an autoscaler can
    /// change it at any time.
    #[serde(default = "defaults::replicas")]
    #[schemars(range(min = 1, max = 256))]
    pub replicas: i32,
    /// Replication factor: the number of replicas of each shard, 1 or 3. With 3, the cluster
    /// survives the loss of a node or a volume and needs three times the disk space. It can be
    /// changed at any time. If unset, it is 3 while the cluster has at least three pods and volumes
    /// of at least 1Gi, and 1 otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = rules::REPLICATION_FACTOR)]
    pub copies: Option<i32>,
    /// How long a storage pod may be unreachable before its replicas are rebuilt on other pods. The
    /// status also announces the deletion of a PVC this long in advance. Applies only to a
    /// replicated cluster.
    #[serde(default = "defaults::replace_after_seconds")]
    #[schemars(range(min = 10))]
    pub replace_after_seconds: i32,
    /// Number of tokens (virtual nodes) per shard on the hash ring. Immutable.
    #[serde(default = "defaults::virtual_nodes")]
    #[schemars(range(min = 1, max = 1000))]
    #[x_kube(validation = rules::VIRTUAL_NODES_IMMUTABLE)]
    pub virtual_nodes: i32,
    /// How tokens are placed on the hash ring. Immutable.
    #[serde(default)]
    #[x_kube(validation = rules::PLACEMENT_IMMUTABLE)]
    pub placement: Placement,
    /// Has no effect. Every cluster that serves clients has hash tags.
    #[serde(default)]
    pub hash_tags: bool,
    /// Numbers of the databases whose keys all stay on one shard, which speeds up commands and
    /// scripts that combine them. A database is added or removed only once it is empty; see the
    /// Colocated condition. If unset, the cluster keeps its colocated databases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::databases")]
    #[x_kube(validation = rules::DATABASE_NUMBERS)]
    #[x_kube(validation = rules::DATABASES_UNIQUE)]
    pub colocated_databases: Option<Vec<i32>>,
    /// Lets databases evict keys, so that they can serve as caches. A change restarts the storage
    /// pods. If unset, no key is evicted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction: Option<Eviction>,
    /// Limits that keep one application from crowding out the others. A change restarts the
    /// routers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// Whether writes are acknowledged after their fsync (Always) or before it (EverySec).
    #[serde(default)]
    pub durability: Durability,
    /// Maximum size of a value, such as `32Mi`. If unset, it is between 16 and 64 MiB,
    /// as the memory of the pods allows. A change restarts all pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "sizes::read_optional")]
    #[schemars(schema_with = "sizes::optional::<{ 1 << 20 }, { 255 << 20 }>")]
    pub max_value_bytes: Option<i64>,
    /// The data volume of each storage pod.
    #[serde(default)]
    pub storage: Storage,
    /// What happens to PVCs that are no longer needed.
    #[serde(default)]
    pub pvc_retention_policy: PvcRetentionPolicy,
    /// Container image for storage pods and routers. Defaults to the operator's own image.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = rules::IMAGE)]
    pub image: Option<String>,
    /// Pins the cluster version, which decides the stored formats. With "0.5", you can roll back to
    /// release 0.5.0; "0.6" finalizes an upgrade once it is rolled out. If unset, an upgrade is
    /// finalized after seven days of healthy running. A cluster below version 0.5 keeps its image
    /// until this is "0.5" or later. The version never decreases.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = rules::CLUSTER_VERSION)]
    pub cluster_version: Option<String>,
    /// Image pull policy. If unset, the Kubernetes default applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::without_descriptions::<ImagePullPolicy>")]
    pub image_pull_policy: Option<ImagePullPolicy>,
    /// Secrets used to pull the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schemas::pull_secrets")]
    #[x_kube(validation = rules::PULL_SECRETS)]
    #[x_kube(validation = rules::PULL_SECRETS_UNIQUE)]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// Settings for the storage pods.
    #[serde(default)]
    pub node: StoragePodSettings,
    /// Settings for the routers, which clients connect to.
    #[serde(default)]
    pub router: RouterSettings,
    /// Who may connect to the pods. If unset, the namespace's own network policies decide who may
    /// connect to the routers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_policy: Option<NetworkPolicySettings>,
    /// The password (`AUTH`, or an HTTP bearer token) and the users that clients log in with. If
    /// unset, the operator generates a password, in the Secret `<name>-auth`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth: Option<Auth>,
    /// Lets anyone who can reach the routers read and change all data without logging in. It cannot
    /// be combined with `auth`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_anonymous: Option<bool>,
    /// Encrypts every connection. With `{}`, the operator issues and renews all certificates. TLS
    /// can be switched on and off without restarting a pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// When and how fast data moves between shards.
    #[serde(default)]
    pub rebalance: Rebalance,
    /// Backs the cluster up on a schedule, continuously, or both. Removing this field stops that,
    /// and keeps the stored backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = rules::SCHEDULE_OR_CONTINUOUS)]
    #[x_kube(validation = rules::DIRECTORY_NEEDS_CLAIM)]
    #[x_kube(validation = rules::BUCKET_NEEDS_CREDENTIALS)]
    pub backup: Option<Backup>,
    /// Fills a new cluster from a backup before it serves clients. It is ignored if the cluster
    /// already exists or adopts retained volumes, so it can stay in the manifest. Without a
    /// `location`, it uses the storage, credentials and key of `backup`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = rules::DIRECTORY_NEEDS_CLAIM)]
    #[x_kube(validation = rules::BUCKET_NEEDS_CREDENTIALS)]
    #[x_kube(validation = rules::STORAGE_NEEDS_LOCATION)]
    #[x_kube(validation = rules::RESTORE_ID_OR_TIME)]
    pub restore: Option<Restore>,
    /// Suspends reconciliation. Storage pods and routers keep running unchanged.
    #[serde(default)]
    pub paused: bool,
    /// Stops all pods, and keeps the volumes, passwords and certificates. Remove the field or set
    /// it to false to start them again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hibernated: Option<bool>,
}

/// How a shard's tokens are placed on the hash ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Placement {
    /// Token i is MD5("{name}-{i}").
    Classic,
    /// Token i is the best of 8 salted candidates, which gives the shards nearly equal shares.
    #[default]
    Balanced,
}

/// The image pull policy, as in a Pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs)]
pub enum ImagePullPolicy {
    Always,
    IfNotPresent,
    Never,
}

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Durability {
    /// After its fsync, so an acknowledged write survives a power failure.
    #[default]
    Always,
    /// After it is handed to the operating system. An fsync runs once per second.
    EverySec,
}

/// The data volume of each storage pod.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = rules::MAX_SIZE_AT_LEAST)]
pub struct Storage {
    /// Minimum size of each volume, such as `10Gi`. Raising it expands the volumes if the storage
    /// class allows that. Lowering it leaves them as they are.
    #[serde(default = "defaults::storage_size")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = rules::SIZE_IS_A_QUANTITY)]
    #[x_kube(validation = rules::SIZE_AT_LEAST)]
    pub size: String,
    /// Lets the volumes grow by themselves, up to this size. All grow by half once one is three
    /// quarters full. The operator changes the PVCs, and never `size`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(validation = rules::MAX_SIZE_IS_A_QUANTITY)]
    pub max_size: Option<String>,
    /// Name of the StorageClass. If unset, the default class is used. It can be changed only in a
    /// replicated cluster, and the operator then replaces the volumes one at a time. Removing it
    /// replaces none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::CLASS_IS_A_NAME)]
    pub class: Option<String>,
    /// Additional labels for the PVCs, including those that exist.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::labels")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::RESERVED_KEYS)]
    #[x_kube(validation = rules::LABEL_VALUES)]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations for the PVCs, including those that exist.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::annotations")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::RESERVED_KEYS)]
    #[x_kube(validation = rules::BINDING_ANNOTATIONS)]
    pub annotations: BTreeMap<String, String>,
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            size: defaults::storage_size(),
            max_size: None,
            class: None,
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
        }
    }
}

/// What happens to PVCs that are no longer needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct PvcRetentionPolicy {
    /// Applies to the PVC of a shard that has left the ring, after all of its data has moved to the
    /// other shards.
    pub when_scaled: PvcRetention,
    /// Applies to all PVCs and the generated credentials when the KvCluster is deleted.
    pub when_deleted: PvcRetention,
    /// Applies if a replicated volume is lost, is unreachable, pins two replicas of a shard
    /// to one node, or has an earlier storage class. With Retain, the operator never deletes the
    /// PVC and leaves that to you.
    pub when_replaced: PvcRetention,
}

impl Default for PvcRetentionPolicy {
    fn default() -> Self {
        Self {
            when_scaled: PvcRetention::Delete,
            when_deleted: PvcRetention::Retain,
            when_replaced: PvcRetention::Delete,
        }
    }
}

/// Whether a PVC is kept or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PvcRetention {
    /// The PVC is kept until someone deletes it.
    Retain,
    /// The PVC is deleted automatically.
    Delete,
}

/// The source of the client password, and of additional users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// Name of a Secret in the same namespace that holds the password under the key `password`. If
    /// unset, the operator generates a password and stores it in the Secret `<cluster>-auth`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::EXISTING_SECRET)]
    pub existing_secret: Option<String>,
    /// Name of a Secret whose key `users` lists additional users, one per line, as `NAME ROLE
    /// PASSWORD [PASSWORD]`. The roles are monitor, read, write and admin, and can name databases,
    /// as in `write:1,2`. Redis' ACL lines work too. Changes need no restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::OBJECT_NAME)]
    pub users_secret: Option<String>,
    /// Allows a later update to replace `auth` with `allowAnonymous`, or to remove it although it
    /// names Secrets, whose password and users then stop working.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_removal: Option<bool>,
    /// Labels and annotations for the Secrets `<cluster>-user-<name>`, which the operator writes
    /// for every user, for example to have a tool copy one into an application's namespace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["user"]))]
    pub connection_secrets: Vec<ConnectionSecret>,
}

/// The metadata of the Secret with one user's connection details.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionSecret {
    /// The name of the user, or `default` for the cluster's password.
    #[schemars(length(max = 128))]
    pub user: String,
    /// Additional labels for the Secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::labels")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations for the Secret.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::annotations")]
    pub annotations: BTreeMap<String, String>,
}

/// When and how fast data moves between shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Rebalance {
    /// Limit on the bytes per second that each shard sends in handoffs and snapshot transfers
    /// combined, such as `50Mi`. If unset, data moves at full speed, with pauses while clients are
    /// being served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "sizes::read_optional")]
    #[schemars(schema_with = "sizes::optional::<{ 1 << 10 }, { 1 << 50 }>")]
    pub max_bytes_per_second: Option<i64>,
    /// Maximum number of concurrent handoffs in the cluster.
    #[schemars(range(min = 1, max = 64))]
    pub parallel_handoffs: i32,
    /// Moves data between the existing shards whenever one is much larger or busier than the mean.
    /// `{}` uses the defaults. If unset, only the annotation `ringkv.dev/balance` does that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto: Option<AutoBalance>,
    /// Hides the storage pods from a HorizontalPodAutoscaler while data moves, and for this long
    /// afterwards, so that the work of moving data causes no further scaling. If unset, they are
    /// never hidden.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub autoscaler_pause_seconds: Option<i32>,
    /// How long a HorizontalPodAutoscaler must measure after a pause or hibernation before it may
    /// add shards. Use its stabilization window for scaling up. Defaults to 60.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub autoscaler_up_window_seconds: Option<i32>,
    /// How long a HorizontalPodAutoscaler must measure after a pause or hibernation before it may
    /// remove shards. Use its stabilization window for scaling down. Defaults to 300.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub autoscaler_down_window_seconds: Option<i32>,
}

impl Default for Rebalance {
    fn default() -> Self {
        Self {
            max_bytes_per_second: None,
            parallel_handoffs: 8,
            auto: None,
            autoscaler_pause_seconds: None,
            autoscaler_up_window_seconds: None,
            autoscaler_down_window_seconds: None,
        }
    }
}

/// When the shards are balanced automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct AutoBalance {
    /// The size or load of the largest shard at which data moves, as a percentage of the mean.
    #[schemars(range(min = 110, max = 1000))]
    pub threshold_percent: i32,
    /// The least time between two automatic moves.
    #[schemars(range(min = 10))]
    pub cooldown_seconds: i32,
}

impl Default for AutoBalance {
    fn default() -> Self {
        Self { threshold_percent: 125, cooldown_seconds: 600 }
    }
}

mod defaults {
    pub(super) const fn replicas() -> i32 {
        3
    }

    pub(super) const fn replace_after_seconds() -> i32 {
        600
    }

    pub(super) const fn virtual_nodes() -> i32 {
        100
    }

    pub(super) fn storage_size() -> String {
        "10Gi".to_owned()
    }
}
