//! Pure. The coordinator's configuration and its defaults.

use std::time::Duration;

use handoff::ClusterId;
use net::Tls;
use ring::{ClusterVersion, DatabaseSet, Placement};
use shard_api::Token;

use crate::balance::AutoBalance;

/// The default limit on concurrent handoffs in a cluster. Four are enough to saturate a machine
/// that runs all shards, given that a handoff spends about half of its time waiting for disks and
/// peers.
pub const DEFAULT_PARALLEL_HANDOFFS: usize = 4;
/// The default number of tokens (virtual nodes) per shard.
pub const DEFAULT_VIRTUAL_NODES: u16 = 100;

/// The default mean size of the shards below which their sizes are not balanced, in bytes.
pub(crate) const DEFAULT_MIN_BALANCED_BYTES: u64 = 1 << 20;

/// The coordinator's configuration.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// The cluster's ID. Shards of other clusters are treated as unreachable.
    pub cluster_id: ClusterId,
    /// The members of the first ring. Used only if there is no ring document yet.
    pub initial_members: Vec<String>,
    /// The prefix for new shard names: `kv` gives `kv-0`, `kv-1`, and so on.
    pub name_prefix: String,
    /// The token placement strategy. Used only when the ring is created.
    pub placement: Placement,
    /// The number of tokens per member. Used only when the ring is created.
    pub virtual_nodes: u16,
    /// Whether the ring is created for a restore, so that routers serve no clients until
    /// [`Coordinator::finish_restore`](crate::Coordinator::finish_restore). Has no effect on a
    /// ring that is loaded, or rebuilt from the shards' records.
    pub restoring: bool,
    /// The databases to colocate, or `None` to keep those of the ring, until
    /// [`Coordinator::set_colocated`](crate::Coordinator::set_colocated) is called.
    pub colocated: Option<DatabaseSet>,
    /// The cluster version of a new ring, as far as its shards support it.
    pub initial_version: ClusterVersion,
    /// The cluster version to upgrade to, until
    /// [`Coordinator::set_max_version`](crate::Coordinator::set_max_version) is called. The default
    /// allows no upgrade. From the baseline on, an older cluster is migrated.
    pub max_version: ClusterVersion,
    /// The maximum number of concurrent handoffs.
    pub parallel_handoffs: usize,
    /// The rate limit for each source's handoff streams, in bytes per second; `None` for no limit.
    pub max_bytes_per_second: Option<u64>,
    /// When to balance the shards without a request; `None` for never.
    pub auto_balance: Option<AutoBalance>,
    /// The mean size of the shards below which their sizes are not balanced, in bytes.
    pub min_balanced_bytes: u64,
    /// The timeout for a request to a shard.
    pub request_timeout: Duration,
    /// The interval between polls of the shards until the cluster has converged.
    pub poll_moving: Duration,
    /// The interval between polls of the shards once the cluster has converged.
    pub poll_idle: Duration,
    /// The token for the shards' admin API, if they require one.
    pub token: Option<Token>,
    /// The TLS settings for the shards' admin API.
    pub tls: Tls,
}

impl CoordinatorConfig {
    /// Returns the default configuration for this cluster.
    #[must_use]
    pub fn new(cluster_id: ClusterId, initial_members: Vec<String>) -> Self {
        Self {
            cluster_id,
            initial_members,
            name_prefix: "kv".to_owned(),
            placement: Placement::default(),
            virtual_nodes: DEFAULT_VIRTUAL_NODES,
            restoring: false,
            colocated: None,
            initial_version: ClusterVersion::NEWEST,
            max_version: ClusterVersion::default(),
            parallel_handoffs: DEFAULT_PARALLEL_HANDOFFS,
            max_bytes_per_second: None,
            auto_balance: None,
            min_balanced_bytes: DEFAULT_MIN_BALANCED_BYTES,
            request_timeout: Duration::from_secs(2),
            poll_moving: Duration::from_millis(50),
            poll_idle: Duration::from_secs(1),
            token: None,
            tls: Tls::default(),
        }
    }
}
