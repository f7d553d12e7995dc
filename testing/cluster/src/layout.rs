//! Pure. The test cluster's paths, and the names and addresses of its nodes.

use std::path::{Path, PathBuf};

/// A node's number must fit into one digit of its IP address.
pub(crate) const MAX_NODES: u8 = 9;
/// Nodes are assigned to the zones in turn.
const ZONES: u8 = 3;
/// The label that holds a node's zone.
pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The bridge between the nodes and this machine.
pub(crate) const BRIDGE: &str = "ringkv0";
/// The host's address on the bridge, where the API server listens.
pub(crate) const HOST_ADDRESS: &str = "172.30.0.1";
/// The pod CIDR.
pub(crate) const POD_CIDR: &str = "10.244.0.0/16";
/// The Service CIDR.
pub(crate) const SERVICE_CIDR: &str = "10.96.0.0/16";
/// The cluster IP of the API server's Service.
pub(crate) const API_SERVICE_ADDRESS: &str = "10.96.0.1";
/// Name prefix of the nodes' network namespaces and cgroups.
pub(crate) const NAMESPACE_PREFIX: &str = "ringkv-node";
/// The pod sandbox image.
pub(crate) const PAUSE_IMAGE: &str = "ringkv.test/pause:1";
/// Maximum length of a Unix socket path, in bytes.
const MAX_SOCKET_PATH: usize = 107;

/// A cluster's directory, nodes and control plane addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) directory: PathBuf,
    pub(crate) nodes: Vec<Node>,
    pub(crate) endpoints: Endpoints,
}

/// The control plane's addresses. etcd uses non-default ports so as not to collide with an etcd
/// installed on the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Endpoints {
    /// The API server's address.
    pub(crate) address: &'static str,
    pub(crate) port: &'static str,
    /// etcd's client URL.
    pub(crate) etcd_clients: &'static str,
    pub(crate) etcd_peers: &'static str,
}

/// Addresses for a cluster with nodes.
const BRIDGE_ENDPOINTS: Endpoints = Endpoints {
    address: HOST_ADDRESS,
    port: "6443",
    etcd_clients: "http://127.0.0.1:23790",
    etcd_peers: "http://127.0.0.1:23800",
};

/// Addresses for a control plane without nodes, which may run alongside a full cluster.
const LOOPBACK_ENDPOINTS: Endpoints = Endpoints {
    address: "127.0.0.1",
    port: "16443",
    etcd_clients: "http://127.0.0.1:23890",
    etcd_peers: "http://127.0.0.1:23900",
};

/// A node, identified by its number, starting at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Node(pub(crate) u8);

impl Layout {
    pub(crate) fn new(directory: &Path, nodes: u8) -> Self {
        let nodes = (1..=nodes).map(Node).collect();
        Self { directory: directory.to_path_buf(), nodes, endpoints: BRIDGE_ENDPOINTS }
    }

    /// Returns the layout of a control plane without nodes.
    pub(crate) fn without_nodes(directory: &Path) -> Self {
        let (directory, nodes) = (directory.to_path_buf(), Vec::new());
        Self { directory, nodes, endpoints: LOOPBACK_ENDPOINTS }
    }

    /// Returns the nodes, plus one spare if there are fewer than `MAX_NODES`. The spare has a
    /// network, a containerd and all images, but joins Kubernetes only when it is powered on.
    pub(crate) fn nodes_with_spare(&self) -> Vec<Node> {
        let last = self.nodes.last().filter(|last| last.0 < MAX_NODES);
        self.nodes.iter().copied().chain(last.map(|last| Node(last.0 + 1))).collect()
    }

    /// The URL of the API server.
    pub(crate) fn api_server(&self) -> String {
        format!("https://{}:{}", self.endpoints.address, self.endpoints.port)
    }

    /// Checks that the socket paths are short enough.
    pub(crate) fn check(&self) -> Result<(), String> {
        let longest = self.nodes.last().map(|node| self.socket(*node)).unwrap_or_default();
        let excess = longest.as_os_str().len().saturating_sub(MAX_SOCKET_PATH);
        if excess > 0 {
            return Err(format!(
                "the path {} is {excess} bytes longer than a socket path allows; \
                 choose a shorter directory with --dir",
                longest.display()
            ));
        }
        Ok(())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(crate) fn binary(&self, name: &str) -> PathBuf {
        self.directory.join("bin").join(name)
    }

    pub(crate) fn certificate(&self, name: &str) -> PathBuf {
        self.directory.join("pki").join(format!("{name}.crt"))
    }

    pub(crate) fn key(&self, name: &str) -> PathBuf {
        self.directory.join("pki").join(format!("{name}.key"))
    }

    /// The kubeconfig of a component.
    pub(crate) fn kubeconfig(&self, name: &str) -> PathBuf {
        self.directory.join("pki").join(format!("{name}.kubeconfig"))
    }

    /// The admin kubeconfig, for users of the cluster.
    pub(crate) fn admin_kubeconfig(&self) -> PathBuf {
        self.directory.join("kubeconfig")
    }

    pub(crate) fn log(&self, process: &str) -> PathBuf {
        self.directory.join("logs").join(format!("{process}.log"))
    }

    pub(crate) fn node_directory(&self, node: Node) -> PathBuf {
        self.directory.join(node.name())
    }

    /// The directory of a storage class's volumes. A node-bound class has one directory per node.
    pub(crate) fn volumes(&self, class: &str, node: Option<&str>) -> PathBuf {
        let mut directory = self.path("volumes").join(class);
        directory.extend(node);
        directory
    }

    /// The socket of the node's containerd.
    pub(crate) fn socket(&self, node: Node) -> PathBuf {
        self.node_directory(node).join("containerd.sock")
    }

    /// Looks up a node by name.
    pub(crate) fn node(&self, name: &str) -> Result<Node, String> {
        self.nodes_with_spare().into_iter().find(|node| node.name() == name).ok_or_else(|| {
            let names: Vec<String> = self.nodes_with_spare().into_iter().map(Node::name).collect();
            format!("unknown node {name}; expected one of {}", names.join(", "))
        })
    }
}

impl Node {
    pub(crate) fn name(self) -> String {
        format!("node{}", self.0)
    }

    /// The name of the node's network namespace, and of its cgroup in each hierarchy.
    pub(crate) fn namespace(self) -> String {
        format!("{NAMESPACE_PREFIX}{}", self.0)
    }

    pub(crate) fn address(self) -> String {
        format!("172.30.0.1{}", self.0)
    }

    pub(crate) fn pod_subnet(self) -> String {
        format!("10.244.{}.0/24", self.0)
    }

    /// The host's end of the node's veth pair.
    pub(crate) fn link(self) -> String {
        format!("ringkv{}", self.0)
    }

    pub(crate) fn zone(self) -> String {
        format!("zone-{}", (self.0 - 1) % ZONES + 1)
    }
}
