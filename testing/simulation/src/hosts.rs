//! Shell. The programs that run on the simulated hosts.

pub(crate) mod backup;
pub(crate) mod client;
pub(crate) mod coordinator;
pub(crate) mod directory;
pub(crate) mod machine;
pub(crate) mod queues;
pub(crate) mod router;
pub(crate) mod shard;
mod subscriber;

/// The RESP port of shards and routers.
pub(crate) const RESP_PORT: u16 = 6379;
pub(crate) const HTTP_PORT: u16 = 5000;
/// The port for handoffs between shards.
pub(crate) const PEER_PORT: u16 = 6400;

/// The wildcard address on which a simulated host listens.
pub(crate) fn any(port: u16) -> std::net::SocketAddr {
    (std::net::Ipv4Addr::UNSPECIFIED, port).into()
}
