//! Shell. Streams in a simulation. Every process has its own host, so all of them use TCP.

use std::io;
use std::net::SocketAddr;

use crate::{StdListener, Stream, TcpListener, connect, try_accept};

/// A listener that yields [`Stream`]s.
pub struct StreamListener(TcpListener);

impl StreamListener {
    /// Binds the address.
    ///
    /// # Errors
    /// The address is in use on this host.
    pub fn from_std(listening: StdListener) -> io::Result<Self> {
        TcpListener::from_std(listening).map(Self)
    }

    /// Returns the next connection and the peer's address.
    ///
    /// # Errors
    /// Never fails.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        self.0.accept().await.map(|(stream, address)| (stream.into(), address))
    }

    /// Accepts a queued connection, or fails with `WouldBlock`.
    pub(crate) fn try_accept(&self) -> io::Result<(Stream, SocketAddr)> {
        try_accept(&self.0).map(|(stream, address)| (stream.into(), address))
    }
}

/// Connects to `host:port`.
///
/// # Errors
/// The connection is refused.
pub async fn connect_stream(address: &str) -> io::Result<Stream> {
    connect(address).await.map(Stream::Tcp)
}
