//! Shell. Adapts turmoil's simulated network to the API of the system's network.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

pub use turmoil::net::TcpStream;

use super::Sharing;

/// An address at which a simulated host is about to listen.
#[derive(Debug)]
pub struct StdListener(SocketAddr);

/// Records the address, which [`TcpListener::from_std`] binds later.
///
/// # Errors
/// Never fails.
pub fn listen(address: SocketAddr, _sharing: Sharing) -> io::Result<StdListener> {
    Ok(StdListener(address))
}

impl StdListener {
    /// The address to listen on.
    ///
    /// # Errors
    /// Never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }

    /// Does nothing, because simulated sockets never block.
    ///
    /// # Errors
    /// Never fails.
    pub fn set_nonblocking(&self, _nonblocking: bool) -> io::Result<()> {
        Ok(())
    }
}

/// A listener of a simulated host.
pub struct TcpListener(turmoil::net::TcpListener);

impl TcpListener {
    /// Binds the address.
    ///
    /// # Errors
    /// The address is in use on this host.
    pub fn from_std(listening: StdListener) -> io::Result<Self> {
        poll_once(turmoil::net::TcpListener::bind(listening.0)).map(Self)
    }

    /// Accepts the next connection.
    ///
    /// # Errors
    /// Never fails.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.0.accept().await
    }

    /// The bound address.
    ///
    /// # Errors
    /// Never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// Accepts a queued connection, or fails with `WouldBlock`.
pub(crate) fn try_accept(listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
    poll_once(listener.accept())
}

fn poll_once<T>(operation: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match pin!(operation).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}

/// Connects to `host:port`.
///
/// # Errors
/// The connection is refused.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    TcpStream::connect(address).await
}
