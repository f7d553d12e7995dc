//! Pure. The parts of the spec that decide who can reach a cluster, and how.
#![allow(unreachable_pub, reason = "KubeSchema copies each type into a function")]

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{rules, schemas};

/// The NetworkPolicies of the routers and the storage pods.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = rules::PEERS_NEED_POLICY)]
pub struct NetworkPolicySettings {
    /// If false, the operator deletes its NetworkPolicies, and your own must protect the storage
    /// pods. Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Who may connect to the routers (see `kubectl explain networkpolicy.spec.ingress.from`). If
    /// unset, the namespace's own policies decide. An empty list admits only those whom they admit.
    /// The operator and the cluster's Jobs are always admitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::peers")]
    #[x_kube(validation = rules::PEERS)]
    pub clients: Option<Vec<NetworkPolicyPeer>>,
    /// Who may connect to the storage pods' metrics port, and to the routers' HTTP port, which also
    /// serves data. If unset, the namespace's own policies decide, and `clients` may scrape the
    /// routers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::peers")]
    #[x_kube(validation = rules::PEERS)]
    pub monitoring: Option<Vec<NetworkPolicyPeer>>,
}

/// The Service that clients connect to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = rules::NEEDS_LOAD_BALANCER)]
#[x_kube(validation = rules::NEEDS_NODE_PORTS)]
#[x_kube(validation = rules::HTTP_NODE_PORT)]
#[x_kube(validation = rules::LOAD_BALANCER_CLASS_IMMUTABLE)]
pub struct ServiceSettings {
    /// The type of the Service.
    #[serde(rename = "type", default)]
    pub type_: ServiceType,
    /// Additional annotations for the Service, for example to configure a cloud load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::annotations")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::RESERVED_KEYS)]
    pub annotations: BTreeMap<String, String>,
    /// Additional labels for the Service.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schemas::labels")]
    #[x_kube(validation = rules::KEYS)]
    #[x_kube(validation = rules::RESERVED_KEYS)]
    #[x_kube(validation = rules::LABEL_VALUES)]
    pub labels: BTreeMap<String, String>,
    /// If false, the Service has only the Redis port, and the HTTP port moves to the ClusterIP
    /// Service `<cluster>-router`. Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publish_http: Option<bool>,
    /// The node port for Redis clients. If unset, Kubernetes picks one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
    /// The node port for HTTP clients. If unset, Kubernetes picks one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub http_node_port: Option<i32>,
    /// With Local, a node passes external connections only to its own routers, which preserves the
    /// clients' addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schemas::without_descriptions::<ExternalTrafficPolicy>")]
    pub external_traffic_policy: Option<ExternalTrafficPolicy>,
    /// Which routers clients prefer, such as PreferClose for those in their own zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub traffic_distribution: Option<String>,
    /// The address ranges that the load balancer admits, such as `10.0.0.0/8`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schemas::address_ranges")]
    #[x_kube(validation = rules::ADDRESS_RANGES)]
    pub load_balancer_source_ranges: Vec<String>,
    /// The implementation of the load balancer. It can be changed only together with `type`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 317))]
    pub load_balancer_class: Option<String>,
    /// The address of the load balancer, for providers that have no annotation for it.
    #[serde(rename = "loadBalancerIP", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 45))]
    pub load_balancer_ip: Option<String>,
    /// Set it to false if the load balancer connects directly to pods. Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allocate_load_balancer_node_ports: Option<bool>,
}

impl ServiceSettings {
    /// Whether the Service has the HTTP port.
    #[must_use]
    pub fn has_http(&self) -> bool {
        self.publish_http != Some(false)
    }
}

/// The type of a Service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs)]
pub enum ServiceType {
    #[default]
    ClusterIP,
    NodePort,
    LoadBalancer,
}

/// Which routers receive the connections that reach a node from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs)]
pub enum ExternalTrafficPolicy {
    Cluster,
    Local,
}
