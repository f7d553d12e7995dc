//! Shell. The parsers of listen addresses, in which a host name may stand for its IP address.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

/// Parses an IP address, or resolves a host name.
pub(crate) fn ip(text: &str) -> io::Result<IpAddr> {
    resolve(&(text.trim_matches(['[', ']']), 0_u16)).map(|address| address.ip())
}

/// Parses `IP:PORT`, or resolves `HOST:PORT`.
pub(crate) fn socket(text: &str) -> io::Result<SocketAddr> {
    resolve(&text)
}

/// Prefers IPv4, because Redis clients connect to 127.0.0.1 by default.
fn resolve(name: &impl ToSocketAddrs) -> io::Result<SocketAddr> {
    let address = name.to_socket_addrs()?.min_by_key(SocketAddr::is_ipv6);
    address.ok_or_else(|| io::Error::other("the name has no address; use an IP address"))
}
