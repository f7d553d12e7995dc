//! Shell. The network types to use everywhere. In a simulation they are those of a simulated
//! network, with the same methods.

use std::net::SocketAddr;

mod accept;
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
pub use simulated::{
    Listening, OwnedReadHalf, OwnedWriteHalf, TcpListener, TcpStream, connect, listen,
};
#[cfg(not(feature = "simulation"))]
pub use system::{
    KEEPALIVE_AFTER, KEEPALIVE_EVERY, Listening, OwnedReadHalf, OwnedWriteHalf, TcpListener,
    TcpStream, connect, listen,
};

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
