//! Pure. The operator's startup configuration.

use std::net::SocketAddr;

/// The configuration of one operator process.
#[derive(Clone, Debug)]
pub struct Config {
    /// The default image of storage pods and routers, used if `spec.image` is not set.
    pub image: String,
    /// The namespaces to watch. If empty, all namespaces are watched.
    pub namespaces: Vec<String>,
    /// The listen address of the health and metrics endpoints.
    pub http_address: SocketAddr,
    /// The identity of this process in leader election, normally its pod's name. Must be unique.
    pub identity: String,
    /// The namespace that the operator runs in, which holds the leader Lease.
    pub own_namespace: String,
    /// How many clusters may roll to a new default image at a time. At least 1.
    pub max_concurrent_upgrades: usize,
}
