//! Shell. An established TLS connection, and the buffered socket underneath it.

use std::cell::Cell;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::{fmt, mem};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

use crate::TcpStream;
use crate::connect_error::explain;

/// The most ciphertext that one system call reads.
const MAX_READ_BYTES: usize = 64 << 10;

thread_local! {
    /// The read buffer that this thread's connections take turns to use.
    static SPARE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Either end of a TLS connection.
pub struct TlsStream(Box<tokio_rustls::TlsStream<BufferedSocket>>);

impl TlsStream {
    pub(crate) fn new(stream: impl Into<tokio_rustls::TlsStream<BufferedSocket>>) -> Self {
        Self(Box::new(stream.into()))
    }

    pub(super) fn socket(&self) -> &TcpStream {
        &self.0.get_ref().0.socket
    }

    pub(super) fn socket_mut(&mut self) -> &mut TcpStream {
        &mut self.0.get_mut().0.socket
    }

    pub(super) fn peer_name(&self) -> Option<String> {
        let certificate = self.0.get_ref().1.peer_certificates()?.first()?;
        Some(tls::common_name(certificate).unwrap_or_default())
    }

    /// The name for which the client has asked, on the server's end.
    pub(crate) fn server_name(&self) -> Option<&str> {
        match &*self.0 {
            tokio_rustls::TlsStream::Server(stream) => stream.get_ref().1.server_name(),
            tokio_rustls::TlsStream::Client(_) => None,
        }
    }

    pub(super) fn needs_flush(&self) -> bool {
        self.0.get_ref().1.wants_write()
    }

    pub(super) fn writer(&mut self) -> Pin<&mut impl AsyncWrite> {
        Pin::new(&mut *self.0)
    }

    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let is_client = matches!(*self.0, tokio_rustls::TlsStream::Client(_));
        Poll::Ready(match ready!(Pin::new(&mut *self.0).poll_read(cx, buffer)) {
            // Many clients omit `close_notify`. All our protocols detect a truncated message.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
            // In TLS 1.3, a client finishes its handshake before its certificate is checked.
            Err(error) if is_client => Err(explain(error)),
            read => read,
        })
    }
}

/// Omits the buffers, which hold keys and values.
impl fmt::Debug for TlsStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("TlsStream").field(self.socket()).finish()
    }
}

/// A socket with a read buffer, because rustls asks for only 4 KiB at a time. It holds the buffer
/// only while that has unread bytes, so idle connections have none.
pub(crate) struct BufferedSocket {
    socket: TcpStream,
    input: Vec<u8>,
    n_consumed: usize,
}

impl BufferedSocket {
    pub(crate) const fn new(socket: TcpStream) -> Self {
        Self { socket, input: Vec::new(), n_consumed: 0 }
    }
}

impl AsyncRead for BufferedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, input, n_consumed } = self.get_mut();
        let mut result = Poll::Ready(Ok(()));
        if input.is_empty() {
            *input = SPARE_BUFFER.take();
            input.reserve_exact(MAX_READ_BYTES);
            result = pin!(socket.read_buf(input)).poll(cx).map_ok(drop);
        }
        let unread = &input[*n_consumed..];
        let n_bytes = unread.len().min(buffer.remaining());
        buffer.put_slice(&unread[..n_bytes]);
        *n_consumed += n_bytes;
        if *n_consumed == input.len() {
            *n_consumed = 0;
            input.clear();
            SPARE_BUFFER.set(mem::take(input));
        }
        result
    }
}

impl AsyncWrite for BufferedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
