//! Shell. Adapts turmoil's simulated network to the API of the system's network.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use tokio::runtime::{self, Handle};
pub use turmoil::net::TcpStream;

use super::Sharing;

type Socket = turmoil::net::TcpListener;

thread_local! {
    /// The sockets that listeners share. Each simulated host has a runtime of its own.
    static SHARED: RefCell<Vec<(runtime::Id, SocketAddr, Weak<Socket>)>> = RefCell::default();
}

/// An address at which a simulated host is about to listen.
#[derive(Debug)]
pub struct StdListener(SocketAddr, Sharing);

/// Records the address, which [`TcpListener::from_std`] binds later.
///
/// # Errors
/// Never fails.
pub fn listen(address: SocketAddr, sharing: Sharing) -> io::Result<StdListener> {
    Ok(StdListener(address, sharing))
}

impl StdListener {
    /// The address to listen on.
    ///
    /// # Errors
    /// Never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }

    /// Another handle for the same address.
    ///
    /// # Errors
    /// Never fails.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self(self.0, self.1))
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
pub struct TcpListener(Arc<Socket>);

impl TcpListener {
    /// Binds the address. Listeners that share it take turns accepting from one socket.
    ///
    /// # Errors
    /// The address is in use on this host.
    pub fn from_std(listening: StdListener) -> io::Result<Self> {
        let StdListener(address, sharing) = listening;
        let bind = || poll_once(Socket::bind(address)).map(Arc::new);
        if sharing == Sharing::Exclusive {
            return bind().map(Self);
        }
        let host = Handle::current().id();
        SHARED.with_borrow_mut(|sockets| {
            let mut own = sockets.iter().filter(|(id, bound, _)| (*id, *bound) == (host, address));
            if let Some(socket) = own.find_map(|(.., socket)| socket.upgrade()) {
                return Ok(Self(socket));
            }
            let socket = bind()?;
            sockets.push((host, address, Arc::downgrade(&socket)));
            Ok(Self(socket))
        })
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

/// Does nothing, because a simulated host has only one runtime.
pub(crate) fn reregister(_stream: &mut TcpStream) -> io::Result<()> {
    Ok(())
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
