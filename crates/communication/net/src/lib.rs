//! Shell. The listeners, connectors and framing of all connections that ringkv accepts or opens.
//!
//! TCP connections come from [`listen`] and [`connect`]. [`StreamListener`] and [`connect_stream`]
//! add shortcuts within one process or machine, and [`Tls`] secures the connections that use TCP.
//! On top of these, [`link`] carries length-prefixed frames and [`http`] carries HTTP/1.1. With the
//! feature `simulation`, the same types use a simulated network.

use std::net::SocketAddr;

mod accept;
mod client_tls;
mod connect_error;
pub mod http;
pub mod link;
#[cfg(not(feature = "simulation"))]
mod local;
mod reject;
mod security;
#[cfg(feature = "simulation")]
mod simulated;
#[cfg(feature = "simulation")]
mod simulated_streams;
mod stream;
#[cfg(not(feature = "simulation"))]
mod system;
#[cfg(not(feature = "simulation"))]
mod unix;

pub use accept::{Accept, Acceptor, BoundedListener, close};
pub use client_tls::{ClientTls, HANDSHAKE_TIMEOUT};
pub use connect_error::ConnectError;
#[cfg(not(feature = "simulation"))]
pub use local::{StreamListener, connect_stream};
pub use reject::ClientRejector;
pub use security::{MAX_HANDSHAKES, Refused, Tls, TlsError, read_tls_directory};
#[cfg(feature = "simulation")]
pub use simulated::{StdListener, TcpListener, TcpStream, connect, listen};
#[cfg(feature = "simulation")]
use simulated::{reregister, try_accept};
#[cfg(feature = "simulation")]
pub use simulated_streams::{StreamListener, connect_stream};
pub use stream::Stream;
#[cfg(not(feature = "simulation"))]
pub use system::{StdListener, TcpListener, TcpStream, connect, listen};
#[cfg(not(feature = "simulation"))]
use system::{reregister, try_accept};
pub use tls::{Mode, Scope};

/// Converts an IPv4-mapped IPv6 address, as a dual-stack listener reports it, to plain IPv4.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Whether several listeners may bind the same address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// Only one listener may bind it.
    Exclusive,
    /// Any listeners of the same user may bind it (`SO_REUSEPORT`). The kernel balances the load.
    Shared,
}
