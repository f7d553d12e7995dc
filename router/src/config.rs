//! Pure. The router's startup configuration, including its limits and timeouts.

use std::net::SocketAddr;
use std::time::Duration;

use net::Tls;
use resp::redis::{Announcement, DiscoveryConfig};
use router_options::OptionValues;
use shard_api::{UsersFile, value_limit};

use crate::Access;

const MIB: usize = 1024 * 1024;
/// How many values of the largest size the memory budget should hold.
const VALUES_PER_BUDGET: usize = 8;

/// Where the router gets the ring document and the shard addresses.
#[derive(Clone, Debug)]
pub enum Source {
    /// The coordinator, as `http://host:port`. Admin requests are forwarded to it too.
    Coordinator(String),
    /// A KvCluster and the endpoints of its storage pods.
    #[cfg(feature = "kubernetes")]
    Kubernetes {
        /// The namespace and name of the KvCluster.
        cluster: crd::api::ClusterName,
        /// Overrides the API server from the pod or KUBECONFIG, for tests and tools.
        api_server: Option<axum::http::Uri>,
    },
}

impl Source {
    /// The address that Cluster and Sentinel clients get by default.
    fn announcement(&self) -> Announcement {
        match self {
            Self::Coordinator(_) => Announcement::LocalAddress,
            // The routers' certificate covers this name, which needs no cluster domain.
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes { cluster, .. } => Announcement::Service(resp::redis::Endpoint {
                host: format!("{}.{}.svc", cluster.name, cluster.namespace),
                port: crd::names::ROUTER_RESP_PORT,
            }),
        }
    }
}

#[cfg(feature = "kubernetes")]
impl From<crd::api::ClusterName> for Source {
    fn from(cluster: crd::api::ClusterName) -> Self {
        Self::Kubernetes { cluster, api_server: None }
    }
}

/// The configuration of one router process.
#[derive(Clone, Debug)]
pub struct Config {
    /// The RESP listen address. Port 0 picks a free port.
    pub resp_address: SocketAddr,
    /// The HTTP listen address. Port 0 picks a free port.
    pub http_address: SocketAddr,
    /// The source of the ring document and the shard addresses.
    pub source: Source,
    /// The password required of clients, and the token presented to shards.
    pub access: Access,
    /// The users that may log in, besides the default user with the password in `access`.
    pub users: Option<UsersFile>,
    /// TLS for clients on both ports. Connections within the cluster use [`Access::tls`].
    pub client_tls: Tls,
    /// The answers to clients that are configured for Redis Cluster or Sentinel.
    pub discovery: DiscoveryConfig,
    /// Number of data threads. Each has its own listener and its own connection to every shard.
    pub threads: usize,
    /// The options that `ringkv router`, `ringkv local` and Kubernetes share.
    pub options: OptionValues,
    /// Maximum number of RESP clients over all threads. Excess clients get an error and are closed.
    pub clients_max: usize,
    /// Number of pending commands at which the router stops reading from a client.
    pub pipeline_commands_max: usize,
    /// Bytes of pending commands at which reading from a client stops. One command always fits.
    pub pipeline_bytes_max: usize,
    /// Bytes of unsent replies at which the router stops executing a client's commands.
    pub output_bytes_pause: usize,
    /// Bytes of input to read ahead while execution is paused, because a client may read its
    /// replies only after it has sent a whole pipeline.
    pub ahead_bytes_max: usize,
    /// A client with a full read-ahead buffer is disconnected if it reads no reply for this long.
    pub unread_timeout: Duration,
    /// The memory budget for all requests and replies, in bytes. Work waits while it is in use.
    pub clients_bytes_max: usize,
    /// How far a client that holds memory may fall behind while other work waits for it, before it
    /// is disconnected. The limits on waiting for memory are multiples of this.
    pub slow_client_grace: Duration,
    /// Bytes of unsent commands per shard connection at which further commands have to wait.
    pub upstream_queue_bytes_max: usize,
    /// Maximum size of a value, in bytes, over both RESP and HTTP.
    pub value_bytes_max: usize,
    /// Whether that size follows from the memory, and yields to the limits of the shards.
    pub adapts_value_limit: bool,
    /// The CPU time after which a script or transaction across shards is aborted.
    pub script_time_max: Duration,
    /// Tells the cluster from a copy of its data. On Kubernetes, the KvCluster's UID does that.
    pub instance: Option<String>,
    /// Maximum total size of the keys in a KEYS reply, in bytes.
    pub keys_reply_bytes_max: usize,
    /// Timeout for connecting to a shard, and for its next reply.
    pub shard_timeout: Duration,
    /// How long a command may wait for a range that is being handed off or has no known owner.
    pub retry_timeout: Duration,
    /// How long the router keeps accepting clients at shutdown while `/readyz` fails, so that load
    /// balancers have time to remove it.
    pub drain_delay: Duration,
    /// How long pending commands may take to finish at shutdown.
    pub drain_timeout: Duration,
    /// The pause between checks of the cluster's health. With `None`, only requests cause checks.
    pub health_interval: Option<Duration>,
    /// Whether the router connects to the shard that passes messages between routers. Only tests
    /// that count or intercept the connections to shards turn this off.
    pub joins_relay: bool,
}

impl Config {
    /// Creates a configuration with the documented defaults and one data thread per CPU.
    pub fn new(resp_address: SocketAddr, http_address: SocketAddr, source: Source) -> Self {
        Self {
            resp_address,
            http_address,
            discovery: DiscoveryConfig::new(source.announcement()),
            source,
            access: Access::default(),
            users: None,
            client_tls: Tls::default(),
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            options: OptionValues::default(),
            clients_max: 10_000,
            pipeline_commands_max: 4_096,
            pipeline_bytes_max: 32 * MIB,
            output_bytes_pause: 4 * MIB,
            ahead_bytes_max: 128 * MIB,
            unread_timeout: Duration::from_secs(30),
            clients_bytes_max: 1024 * MIB,
            slow_client_grace: Duration::from_secs(1),
            upstream_queue_bytes_max: 64 * MIB,
            value_bytes_max: value_limit::MIN_BYTES,
            adapts_value_limit: false,
            script_time_max: scripting::DEFAULT_TIME_LIMIT,
            instance: None,
            keys_reply_bytes_max: 64 * MIB,
            shard_timeout: Duration::from_secs(5),
            retry_timeout: Duration::from_secs(10),
            drain_delay: Duration::ZERO,
            drain_timeout: Duration::from_secs(8),
            health_interval: Some(Duration::from_secs(5)),
            joins_relay: true,
        }
    }

    /// Sizes the budget and the queues for a memory limit of `n_bytes`. The budget gets at most
    /// half, which leaves the rest to connections, the script cache and the allocator.
    #[must_use]
    pub fn fit_into(self, n_bytes: u64) -> Self {
        let limit = usize::try_from(n_bytes).unwrap_or(usize::MAX);
        let fit =
            |default: usize, divisor: usize, min: usize| default.min((limit / divisor).max(min));
        Self {
            pipeline_bytes_max: fit(self.pipeline_bytes_max, 512, MIB / 4),
            upstream_queue_bytes_max: fit(self.upstream_queue_bytes_max, 64, MIB),
            clients_bytes_max: fit(
                self.clients_bytes_max.max(self.value_bytes_max.saturating_mul(VALUES_PER_BUDGET)),
                2,
                MIB,
            ),
            ..self
        }
    }

    /// Lets the maximum size of a value follow [`Self::clients_bytes_max`].
    #[must_use]
    pub fn with_adaptive_value_limit(self) -> Self {
        let value_bytes_max = value_limit::within(self.clients_bytes_max / VALUES_PER_BUDGET);
        Self { value_bytes_max, adapts_value_limit: true, ..self }
    }

    /// The size of the largest command or transaction that fits into the budget beside its copy.
    pub(crate) const fn request_bytes_max(&self) -> usize {
        self.clients_bytes_max / 8 * 3
    }

    /// The size of the largest reply, which fits into the part of the budget that requests leave.
    pub(crate) const fn reply_bytes_max(&self) -> usize {
        self.clients_bytes_max / 2
    }

    /// How long a worker waits for the response of another worker or router.
    pub(crate) fn peer_timeout(&self) -> Duration {
        self.shard_timeout / 2
    }

    /// The size of the script cache, in bytes.
    pub(crate) const fn script_bytes_max(&self) -> usize {
        self.clients_bytes_max / 16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "kubernetes")]
    #[test]
    fn a_router_on_kubernetes_announces_its_service() {
        let source = Source::from("shop/demo".parse::<crd::api::ClusterName>().unwrap());
        let service = "demo.shop.svc:6379".parse().unwrap();
        assert_eq!(source.announcement(), Announcement::Service(service));
    }

    #[test]
    fn buffers_shrink_to_fit_a_limit_but_never_grow() {
        let sizes = |limit_mib: u64| {
            let any = SocketAddr::from(([127, 0, 0, 1], 0));
            let config = Config::new(any, any, Source::Coordinator(String::new()));
            let config = config.fit_into(limit_mib << 20);
            [config.pipeline_bytes_max, config.upstream_queue_bytes_max, config.clients_bytes_max]
        };
        assert_eq!(sizes(32), [MIB / 4, MIB, 16 * MIB]);
        assert_eq!(sizes(256), [MIB / 2, 4 * MIB, 128 * MIB]);
        assert_eq!(sizes(65_536), [32 * MIB, 64 * MIB, 1_024 * MIB]);
    }
}
