//! Pure. The parts of the spec that customize pods.
#![allow(unreachable_pub, reason = "KubeSchema copies each type into a function")]

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, PodSecurityContext, ResourceRequirements, SecurityContext, Toleration,
    TopologySpreadConstraint, Volume, VolumeMount,
};
use kube::KubeSchema;
use router_options::OptionFields;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::network::ServiceSettings;
use crate::{rules, schemas, sizes};

/// Settings for the storage pods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoragePodSettings {
    /// Size of each shard's read cache, such as `256Mi`. Defaults to at most a quarter of the
    /// shard's share of the memory limit, or to 32 MiB without a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "sizes::read_optional")]
    #[schemars(schema_with = "sizes::optional::<{ 1 << 20 }, { 1 << 40 }>")]
    pub cache_bytes: Option<i64>,
    /// Maximum number of concurrent connections per shard. Defaults to 10000. Each router opens up
    /// to two connections per CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_000, max = 1_000_000))]
    pub max_clients: Option<i64>,
    /// CPU time after which a script or transaction is aborted, in milliseconds. Defaults
    /// to 5000. The shard's other clients wait while it runs. Routers apply the same limit to
    /// those that span shards.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 100, max = 60_000))]
    pub max_script_milliseconds: Option<i64>,
    /// The length of a leader's lease in a replicated cluster, in milliseconds. Defaults to 400. A
    /// leader that is silent for 1.25 times as long is replaced. Raise it if pauses of nodes or of
    /// the network cause needless elections.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 200, max = 800))]
    pub lease_milliseconds: Option<i64>,
    /// Whether a leader serves reads under its lease. Defaults to true. Set it to false if a node's
    /// clock can stop, as in a paused virtual machine. Every command then waits for a quorum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leases: Option<bool>,
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub pod: PodSettings,
}

/// Settings for the routers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouterSettings {
    /// Number of router pods.
    #[serde(default = "default_router_replicas")]
    #[schemars(range(min = 1, max = 100))]
    pub replicas: i32,
    /// Leaves the size of the Deployment `<cluster>-router` to an autoscaler. `replicas` then
    /// applies only when there is no router, as in a new cluster or after hibernation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscaled: Option<bool>,
    /// Number of worker threads per router. Defaults to one for each CPU of its limit, or of its
    /// node if it has no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 256))]
    pub threads: Option<i32>,
    /// Maximum number of concurrent Redis clients per router. Defaults to 10000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_clients: Option<i64>,
    /// Memory limit per router for pending commands and unread replies, such as `512Mi`.
    /// Defaults to half of the router's memory limit, up to 1 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "sizes::read_optional")]
    #[schemars(schema_with = "sizes::optional::<{ 32 << 20 }, { 1 << 40 }>")]
    pub max_clients_bytes: Option<i64>,
    /// Who gets answers to CLUSTER and SENTINEL. With auto, the default, clients that only detect
    /// the mode do not. With cluster, every client sees a cluster, and with "off", which needs its
    /// quotes in YAML, none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::without_descriptions::<Discovery>")]
    pub discovery: Option<Discovery>,
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub options: OptionFields,
    /// The Service that clients connect to.
    #[serde(default)]
    pub service: ServiceSettings,
    #[serde(flatten)]
    #[allow(missing_docs)]
    pub pod: PodSettings,
}

impl Default for RouterSettings {
    fn default() -> Self {
        Self {
            replicas: default_router_replicas(),
            autoscaled: None,
            threads: None,
            max_clients: None,
            max_clients_bytes: None,
            discovery: None,
            options: OptionFields::default(),
            service: ServiceSettings::default(),
            pod: PodSettings::default(),
        }
    }
}

const fn default_router_replicas() -> i32 {
    2
}

/// The values of the router's `--discovery`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)]
pub enum Discovery {
    Auto,
    Cluster,
    Off,
}

/// Settings that apply to both storage pods and routers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodSettings {
    /// Resource requests and limits for the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::resources")]
    #[x_kube(validation = rules::REQUESTS_WITHIN_LIMITS)]
    pub resources: Option<ResourceRequirements>,
    /// Scheduling affinity (see `kubectl explain pod.spec.affinity`). Unless you set
    /// podAntiAffinity, pods of the same kind prefer different nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::optional::<Affinity>")]
    pub affinity: Option<Affinity>,
    /// Topology spread constraints (see `kubectl explain pod.spec.topologySpreadConstraints`). By
    /// default, pods are spread across nodes and zones if possible. A constraint without a label
    /// selector applies to the pods of this kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::topology_spread")]
    #[x_kube(validation = rules::SPREAD)]
    #[x_kube(validation = rules::SPREAD_MIN_DOMAINS)]
    #[x_kube(validation = rules::SPREAD_POLICIES)]
    #[x_kube(validation = rules::SPREAD_UNIQUE)]
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    /// Tolerations for the pods (see `kubectl explain pod.spec.tolerations`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schemas::tolerations")]
    #[x_kube(validation = rules::TOLERATIONS)]
    pub tolerations: Vec<Toleration>,
    /// Labels that a node must have to run the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::labels")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::LABEL_VALUES)]
    pub node_selector: BTreeMap<String, String>,
    /// Name of the pods' PriorityClass.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    #[x_kube(validation = rules::PRIORITY_CLASS)]
    pub priority_class_name: Option<String>,
    /// Additional labels for the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::labels")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::RESERVED_KEYS)]
    #[x_kube(validation = rules::LABEL_VALUES)]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations for the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::annotations")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::RESERVED_KEYS)]
    pub annotations: BTreeMap<String, String>,
    /// Pod security context (see `kubectl explain pod.spec.securityContext`). If unset, the user,
    /// group and fsGroup are 65532. Setting any value removes these three defaults, so {} lets
    /// OpenShift assign its own IDs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::optional::<PodSecurityContext>")]
    pub security_context: Option<PodSecurityContext>,
    /// Overrides for the container's security context. By default, the container has no
    /// capabilities, no privilege escalation and a read-only root file system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::optional::<SecurityContext>")]
    pub container_security_context: Option<SecurityContext>,
    /// Additional environment variables, such as RUST_LOG (see `kubectl explain
    /// pod.spec.containers.env`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schemas::env")]
    #[x_kube(validation = rules::RESERVED_ENV)]
    pub env: Vec<EnvVar>,
    /// Additional volumes (see `kubectl explain pod.spec.volumes`). The supported types are
    /// configMap, csi, downwardAPI, emptyDir, persistentVolumeClaim, projected and secret.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schemas::volumes")]
    #[x_kube(validation = rules::RESERVED_VOLUMES)]
    pub volumes: Vec<Volume>,
    /// Additional volume mounts (see `kubectl explain pod.spec.containers.volumeMounts`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schemas::volume_mounts")]
    pub volume_mounts: Vec<VolumeMount>,
}
