//! Shell. The listeners, connectors and framing of all connections that ringkv accepts or opens.
//!
//! TCP connections come from [`listen`] and [`connect`]. [`StreamListener`] and [`connect_near`]
//! add shortcuts within one process or machine. On top of these, [`link`] carries length-prefixed
//! frames and [`http`] carries HTTP/1.1. With the feature `simulation`, the same types use a
//! simulated network.

use std::net::SocketAddr;

mod accept;
pub mod http;
pub mod link;
#[cfg(not(feature = "simulation"))]
mod near;
#[cfg(feature = "simulation")]
mod simulated;
#[cfg(not(feature = "simulation"))]
mod system;
#[cfg(not(feature = "simulation"))]
mod unix;

pub use accept::{Accept, Acceptor, BoundedListener, Refusals, close};
#[cfg(feature = "simulation")]
pub use simulated::{Listening, TcpListener, TcpStream, connect, listen};
#[cfg(not(feature = "simulation"))]
pub use system::{Listening, TcpListener, TcpStream, connect, listen};

// In a simulation every process has a host of its own.
#[cfg(not(feature = "simulation"))]
pub use near::{Stream, StreamListener, connect_near};
#[cfg(feature = "simulation")]
pub use {TcpListener as StreamListener, TcpStream as Stream, connect as connect_near};

/// An address as people write it: one of IPv4 is so even where it came to a listener of both
/// families.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Who may listen at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// One listener.
    Alone,
    /// Any number of the same user's; the system spreads connections over them.
    Shared,
}
