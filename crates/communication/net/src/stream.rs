//! Shell. A connection over any transport, with or without TLS.

mod encrypted;

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(crate) use self::encrypted::{BufferedSocket, TlsStream};
use crate::TcpStream;

/// A connection over any of the transports.
///
/// Every writer must flush. A write goes to the socket at once, but when the socket is full, TLS
/// keeps back some bytes that it has reported as written. Reading does not send them.
#[derive(Debug)]
pub enum Stream {
    /// A plaintext TCP connection.
    Tcp(TcpStream),
    /// A TLS connection over TCP.
    Tls(TlsStream),
    /// A pipe within this process, with the listener's address.
    #[cfg(not(feature = "simulation"))]
    Memory(tokio::io::DuplexStream, SocketAddr),
    /// A Unix socket, with the listener's address.
    #[cfg(not(feature = "simulation"))]
    Unix(crate::unix::Socket, SocketAddr),
}

impl Stream {
    /// Whether this is a TCP connection without TLS.
    pub const fn is_plaintext_tcp(&self) -> bool {
        matches!(self, Self::Tcp(_))
    }

    /// Whether this is a TLS connection.
    pub const fn is_tls(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// The common name in the certificate that the peer has presented, and that has been verified.
    /// It is empty unless the certificate has exactly one.
    pub fn peer_name(&self) -> Option<String> {
        if let Self::Tls(stream) = self { stream.peer_name() } else { None }
    }

    /// Whether written bytes are waiting for a flush. Always false without TLS.
    #[inline]
    pub fn needs_flush(&self) -> bool {
        matches!(self, Self::Tls(stream) if stream.needs_flush())
    }

    /// Makes the current runtime poll a TCP connection that has come from another one.
    ///
    /// # Errors
    /// No file descriptor is free. The stream then keeps working while the other runtime runs.
    pub fn reregister(&mut self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => crate::reregister(stream),
            Self::Tls(stream) => crate::reregister(stream.socket_mut()),
            #[cfg(not(feature = "simulation"))]
            Self::Memory(..) | Self::Unix(..) => Ok(()),
        }
    }

    /// The local address of a TCP connection, or the listener's address for other transports.
    ///
    /// # Errors
    /// The socket's address cannot be read.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.local_addr(),
            Self::Tls(stream) => stream.socket().local_addr(),
            #[cfg(not(feature = "simulation"))]
            Self::Memory(_, address) | Self::Unix(_, address) => Ok(*address),
        }
    }

    /// The peer's address. For a local transport, it is the listener's IP address with port 0.
    ///
    /// # Errors
    /// The peer has reset the connection.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.peer_addr().map(crate::canonical),
            Self::Tls(stream) => stream.socket().peer_addr().map(crate::canonical),
            #[cfg(not(feature = "simulation"))]
            Self::Memory(_, address) | Self::Unix(_, address) => Ok((address.ip(), 0).into()),
        }
    }
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self::Tcp(stream)
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => stream.poll_read(cx, buffer),
            #[cfg(not(feature = "simulation"))]
            Self::Memory(stream, _) => Pin::new(stream).poll_read(cx, buffer),
            #[cfg(not(feature = "simulation"))]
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
            Self::Tls(stream) => stream.writer().poll_write(cx, bytes),
            #[cfg(not(feature = "simulation"))]
            Self::Memory(stream, _) => Pin::new(stream).poll_write(cx, bytes),
            #[cfg(not(feature = "simulation"))]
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
            Self::Tls(stream) => stream.writer().poll_write_vectored(cx, slices),
            #[cfg(not(feature = "simulation"))]
            Self::Memory(stream, _) => Pin::new(stream).poll_write_vectored(cx, slices),
            #[cfg(not(feature = "simulation"))]
            Self::Unix(socket, _) => socket.poll_write(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        !cfg!(feature = "simulation")
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tls(stream) => stream.writer().poll_flush(cx),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => stream.writer().poll_shutdown(cx),
            #[cfg(not(feature = "simulation"))]
            Self::Memory(stream, _) => Pin::new(stream).poll_shutdown(cx),
            #[cfg(not(feature = "simulation"))]
            Self::Unix(socket, _) => Poll::Ready(socket.shut_down()),
        }
    }
}
