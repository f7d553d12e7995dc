//! Shell. Streams that use the cheapest available transport: an in-memory pipe within a process, a
//! Unix socket within a machine, and TCP otherwise.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::mpsc;

use super::{StdListener, canonical, connect, unix};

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
    if let Ok(address) = address.parse()
        && let Some(listener) = lock(&LISTENERS).get(&address)
    {
        let (stream, accepted) = duplex(PIPE_BYTES);
        if listener.try_send(accepted).is_ok() {
            return Ok(Stream::Memory(stream, address));
        }
    }
    if let Ok(address) = address.parse()
        && let Some(socket) = unix::connect(address).await
    {
        return Ok(Stream::Unix(socket, address));
    }
    connect(address).await.map(Stream::Tcp)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A connection over any of the transports.
#[derive(Debug)]
pub enum Stream {
    /// A TCP connection.
    Tcp(TcpStream),
    /// A pipe within this process, with the listener's address.
    Memory(DuplexStream, SocketAddr),
    /// A Unix socket, with the listener's address.
    Unix(unix::Socket, SocketAddr),
}

impl Stream {
    /// The local address of a TCP connection, or the listener's address for other transports.
    ///
    /// # Errors
    /// The socket's address cannot be read.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.local_addr(),
            Self::Memory(_, address) | Self::Unix(_, address) => Ok(*address),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Memory(stream, _) => Pin::new(stream).poll_read(cx, buffer),
            Self::Unix(socket, _) => Pin::new(&mut socket.input).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Memory(stream, _) => Pin::new(stream).poll_write(cx, bytes),
            Self::Unix(socket, _) => socket.poll_write(cx, &[IoSlice::new(bytes)]),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Memory(stream, _) => Pin::new(stream).poll_write_vectored(cx, slices),
            Self::Unix(socket, _) => socket.poll_write(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Memory(stream, _) => Pin::new(stream).poll_shutdown(cx),
            Self::Unix(socket, _) => Poll::Ready(socket.shut_down()),
        }
    }
}

#[cfg(test)]
mod tests;
