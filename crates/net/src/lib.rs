//! Shell. The listeners, connectors and framing of all connections that ringkv accepts or opens.
//!
//! TCP connections come from [`listen`] and [`connect`]. [`StreamListener`] and [`connect_stream`]
//! add shortcuts within one process or machine. On top of these, [`link`] carries length-prefixed
//! frames and [`http`] carries HTTP/1.1. With the feature `simulation`, the same types use a
//! simulated network.

use std::net::SocketAddr;

mod accept;
pub mod http;
pub mod link;
#[cfg(feature = "simulation")]
mod simulated;
#[cfg(not(feature = "simulation"))]
mod stream;
#[cfg(not(feature = "simulation"))]
mod system;
#[cfg(not(feature = "simulation"))]
mod unix;

pub use accept::{Accept, Acceptor, BoundedListener, ClientRejector, close};
#[cfg(feature = "simulation")]
pub use simulated::{StdListener, TcpListener, TcpStream, connect, listen};
#[cfg(not(feature = "simulation"))]
pub use system::{StdListener, TcpListener, TcpStream, connect, listen};

// In a simulation, every process has its own host, so there are no local transports.
#[cfg(not(feature = "simulation"))]
pub use stream::{Stream, StreamListener, connect_stream};
#[cfg(feature = "simulation")]
pub use {TcpListener as StreamListener, TcpStream as Stream, connect as connect_stream};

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
