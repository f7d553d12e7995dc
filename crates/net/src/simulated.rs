//! Shell. turmoil's network, with the methods of tokio's types that it lacks.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

pub use turmoil::net::TcpStream;

use super::Sharing;

/// An address at which a simulated host is about to listen.
#[derive(Debug)]
pub struct Listening(SocketAddr);

/// Takes the address; it is bound when a runtime has the listener.
///
/// # Errors
/// None; as in the system's network.
pub fn listen(address: SocketAddr, _sharing: Sharing) -> io::Result<Listening> {
    Ok(Listening(address))
}

impl Listening {
    /// Where it listens.
    ///
    /// # Errors
    /// None.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }

    /// Nothing blocks here.
    ///
    /// # Errors
    /// None.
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
    /// The host has a listener there.
    pub fn from_std(listening: Listening) -> io::Result<Self> {
        match poll_once(turmoil::net::TcpListener::bind(listening.0)) {
            Poll::Ready(bound) => bound.map(Self),
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// The next connection.
    ///
    /// # Errors
    /// None.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.0.accept().await
    }

    /// Where it listens.
    ///
    /// # Errors
    /// None.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// Connects to `host:port`.
///
/// # Errors
/// Nobody listens there.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    TcpStream::connect(address).await
}

fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}
