//! Pure. The address that a router announces to clients.

use core::net::{IpAddr, SocketAddr};
use std::fmt;
use std::str::FromStr;

use sha1::{Digest as _, Sha1};

/// Maximum length of a host name, as in DNS.
const MAX_HOST_BYTES: usize = 253;

/// A host and a port. The router never resolves the host, which only clients need to reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A DNS name, or an IP address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

/// The text is not an address to which a client could connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the HOST:PORT that clients connect to, such as cache.example:6379 or [::1]:6379")]
pub struct InvalidEndpoint;

impl Endpoint {
    /// The node's ID. All routers behind one address have the same, so they look like one node.
    pub(super) fn node_id(&self) -> String {
        data_encoding::HEXLOWER.encode(&Sha1::digest(self.to_string()))
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { host: address.ip().to_string(), port: address.port() }
    }
}

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Self, InvalidEndpoint> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let endpoint = text.parse::<SocketAddr>().ok().map(Self::from).or_else(|| {
            let (host, port) = text.split_once(':')?;
            let port = port.parse().ok()?;
            let is_name =
                (1..=MAX_HOST_BYTES).contains(&host.len()) && host.bytes().all(is_allowed);
            is_name.then(|| Self { host: host.to_owned(), port })
        });
        let is_wildcard = |Self { host, port }: &Self| {
            *port == 0 || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
        };
        endpoint.filter(|endpoint| !is_wildcard(endpoint)).ok_or(InvalidEndpoint)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}
