//! Shell. The differences between a host on Kubernetes and a host of `ringkv local`: how it
//! discovers the other hosts, and how its replicas get their ports.

use std::io;
use std::time::Duration;

use net::http::without_scheme;
use shard_api::{HostAddresses, PortRequest, ReplicaPorts, ShardClient};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::config::Config;
use crate::ownership::RingSource;
use crate::run_error::RunError;

/// How long `ringkv local` may take to respond. A long poll takes about a second.
const MAX_RESPONSE_TIME: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Keeps `hosts` supplied with the addresses of all hosts. Returns only on a permanent failure.
pub(super) async fn discover(
    config: &Config,
    hosts: &watch::Sender<HostAddresses>,
) -> Result<(), RunError> {
    match &config.addresses.ring_source {
        #[cfg(feature = "kubernetes")]
        RingSource::Kubernetes(cluster) => {
            let followed =
                super::discovery::watch_endpoints(cluster, config.data_dir.clone(), hosts).await;
            followed.map_err(|error| RunError::ended("watch of the other pods", &error))
        }
        RingSource::Coordinator(url) => {
            let (client, mut known) = (client(config), HostAddresses::new());
            loop {
                match client.hosts(without_scheme(url), &known).await {
                    Ok(current) => known = current,
                    Err(_) => sleep(RETRY_AFTER).await,
                }
                hosts.send_replace(known.clone());
            }
        }
    }
}

/// The ports of a replica before its first start; `None` if no shard can have this name.
pub(super) fn initial_ports(config: &Config, shard: &str) -> Option<ReplicaPorts> {
    match &config.addresses.ring_source {
        #[cfg(feature = "kubernetes")]
        RingSource::Kubernetes(cluster) => {
            let ordinal = u16::try_from(crd::names::Names(&cluster.name).ordinal(shard)?).ok()?;
            let [resp, http, peer, raft_port] =
                crd::names::REPLICA_BASE_PORTS.map(|first| first + ordinal);
            Some(ReplicaPorts { resp, http, peer, raft: raft_port })
        }
        RingSource::Coordinator(_) => ring::is_valid_name(shard).then(ReplicaPorts::default),
    }
}

/// Allocates ports for a replica that has none yet, or that could not listen on its current ones. A
/// pod has an IP address of its own, so its ports are fixed. Local hosts share one address.
pub(super) async fn allocate_ports(config: &Config, shard: &str) -> io::Result<ReplicaPorts> {
    match &config.addresses.ring_source {
        #[cfg(feature = "kubernetes")]
        RingSource::Kubernetes(_) => {
            initial_ports(config, shard).ok_or_else(|| io::ErrorKind::InvalidInput.into())
        }
        RingSource::Coordinator(url) => {
            let request = PortRequest { host: config.name.clone(), shard: shard.to_owned() };
            client(config)
                .replica_ports(without_scheme(url), &request)
                .await
                .map_err(io::Error::other)
        }
    }
}

fn client(config: &Config) -> ShardClient {
    ShardClient::new(MAX_RESPONSE_TIME)
        .with_token(config.access.token.as_ref())
        .with_tls(config.access.tls.clone())
}
