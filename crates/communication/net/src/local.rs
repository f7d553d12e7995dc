//! Shell. Streams that use the cheapest available transport: an in-memory pipe within a process, a
//! Unix socket within a machine, and TCP otherwise.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{DuplexStream, duplex};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::mpsc;

use super::{StdListener, Stream, canonical, connect, try_accept, unix};

/// Capacity of an in-memory pipe in each direction.
const PIPE_BYTES: usize = 256 << 10;
/// How many in-memory connections may wait to be accepted.
const BACKLOG: usize = 1_024;

/// This process's listeners on loopback addresses. A dropped listener leaves a closed channel.
static LISTENERS: Mutex<BTreeMap<SocketAddr, mpsc::Sender<DuplexStream>>> =
    Mutex::new(BTreeMap::new());

/// A TCP listener. On a loopback address, it also accepts in-memory and Unix socket connections.
#[derive(Debug)]
pub struct StreamListener {
    memory: Mutex<mpsc::Receiver<DuplexStream>>,
    unix: Option<UnixListener>,
    tcp: TcpListener,
    address: SocketAddr,
}

impl StreamListener {
    /// Wraps a bound listener, and adds the local transports if its address is a loopback address.
    ///
    /// # Errors
    /// The listener cannot be registered with the runtime.
    pub fn from_std(listening: StdListener) -> io::Result<Self> {
        let address = listening.local_addr()?;
        let tcp = TcpListener::from_std(listening)?;
        let (sender, receiver) = mpsc::channel(BACKLOG);
        if address.ip().is_loopback() {
            lock(&LISTENERS).insert(address, sender);
        }
        Ok(Self { memory: Mutex::new(receiver), unix: unix::listen(address), tcp, address })
    }

    /// Returns the next connection and the peer's address. The port is 0 for a local transport.
    ///
    /// # Errors
    /// The operating system fails to accept the connection.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        std::future::poll_fn(|cx| self.poll_accept(cx)).await
    }

    /// Accepts a queued connection on any transport, or fails with `WouldBlock`.
    pub(crate) fn try_accept(&self) -> io::Result<(Stream, SocketAddr)> {
        let from = SocketAddr::new(self.address.ip(), 0);
        if let Ok(stream) = lock(&self.memory).try_recv() {
            return Ok((Stream::Memory(stream, self.address), from));
        }
        if let Some(Ok(socket)) = self.unix.as_ref().map(unix::try_accept) {
            return Ok((Stream::Unix(socket, self.address), from));
        }
        try_accept(&self.tcp).map(|(stream, address)| (Stream::Tcp(stream), canonical(address)))
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>> {
        let from = SocketAddr::new(self.address.ip(), 0);
        if let Poll::Ready(Some(stream)) = lock(&self.memory).poll_recv(cx) {
            return Poll::Ready(Ok((Stream::Memory(stream, self.address), from)));
        }
        if let Some(Poll::Ready(accepted)) = self.unix.as_ref().map(|it| it.poll_accept(cx)) {
            let socket = unix::Socket::new(accepted?.0)?;
            return Poll::Ready(Ok((Stream::Unix(socket, self.address), from)));
        }
        let (stream, address) = ready!(self.tcp.poll_accept(cx))?;
        Poll::Ready(Ok((Stream::Tcp(stream), canonical(address))))
    }
}

/// Connects to `host:port` over the cheapest available transport.
///
/// # Errors
/// No local transport is available, and the TCP connection fails.
pub async fn connect_stream(address: &str) -> io::Result<Stream> {
    if let Some(stream) = connect_in_process(address) {
        return Ok(stream);
    }
    if let Ok(address) = address.parse()
        && let Some(socket) = unix::connect(address).await
    {
        return Ok(Stream::Unix(socket, address));
    }
    connect(address).await.map(Stream::Tcp)
}

/// Opens an in-memory pipe, if this process listens at `address`.
pub(crate) fn connect_in_process(address: &str) -> Option<Stream> {
    let address = address.parse().ok()?;
    let listener = lock(&LISTENERS).get(&address)?.clone();
    let (stream, accepted) = duplex(PIPE_BYTES);
    listener.try_send(accepted).ok().map(|()| Stream::Memory(stream, address))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
