//! Shell. A RESP connection to the benchmark target.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::Poll;

use bytes::{Bytes, BytesMut};
use net::Stream;
use resp::redis::ErrorKind;
use resp::{Limits, ReplyDecoder};
use shard_api::Secret;
use tokio::io::{AsyncReadExt, AsyncWrite as _};

use crate::plan::Plan;

const READ_BYTES: usize = 16 * 1024;
/// Values are at most 16 MiB, so a larger reply than this indicates a broken server.
const MAX_REPLY_BYTES: usize = 64 * 1024 * 1024;

/// Why the server refused the login. Each variant holds the server's reply.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoginError {
    #[error("{0}")]
    Required(String),
    #[error("{0}")]
    Rejected(String),
}

/// A connection with its buffer of undecoded reply bytes.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: Stream,
    decoder: ReplyDecoder,
    input: BytesMut,
}

impl Connection {
    /// Connects and authenticates, if a password is given.
    ///
    /// # Errors
    /// Fails if no address accepts the connection in time. A rejected or missing password is
    /// reported as [`io::ErrorKind::PermissionDenied`] with a [`LoginError`], a disagreement
    /// about TLS as [`io::ErrorKind::InvalidData`], and HTTP as [`io::ErrorKind::Unsupported`].
    pub(crate) async fn open(
        plan: &Plan,
        addresses: &[SocketAddr],
        password: Option<&Secret>,
    ) -> io::Result<Self> {
        let connecting = async {
            let socket = net::connect(addresses).await?;
            let stream = match &plan.tls {
                Some(tls) => tls.handshake(socket, &plan.address()).await?,
                None => socket.into(),
            };
            let limits = Limits { max_reply_bytes: MAX_REPLY_BYTES, ..Limits::default() };
            let input = BytesMut::with_capacity(READ_BYTES);
            let mut connection = Self { stream, decoder: ReplyDecoder::new(limits), input };
            connection.greet(plan.user.as_deref(), password).await?;
            if let Some(database) = plan.database().filter(|database| *database != "0") {
                let reply = connection.call(&[b"SELECT", database.as_bytes()]).await?;
                if !reply.starts_with(b"+") {
                    let text = String::from_utf8_lossy(reply.trim_ascii());
                    return Err(io::Error::other(format!("SELECT {database} failed: {text}")));
                }
            }
            Ok(connection)
        };
        let timeout = plan.connect_timeout;
        tokio::time::timeout(timeout, connecting).await.map_err(|_| io::ErrorKind::TimedOut)?
    }

    /// Sends one command, and waits for its reply.
    async fn call(&mut self, command: &[&[u8]]) -> io::Result<Bytes> {
        let mut out = BytesMut::new();
        resp::encode::command(&mut out, command);
        let mut sent = 0;
        while !self.write(&out, &mut sent).await? {}
        loop {
            if self.input.starts_with(b"HTTP/") {
                return Err(io::Error::new(io::ErrorKind::Unsupported, "it replied in HTTP"));
            }
            match self.next_reply()? {
                Some(reply) => return Ok(reply),
                None => self.fill().await?,
            }
        }
    }

    /// Sends AUTH, or PING if there is no password. Only a reply shows that the server accepts
    /// plaintext or the client certificate.
    async fn greet(&mut self, user: Option<&str>, password: Option<&Secret>) -> io::Result<()> {
        let command: &[&[u8]] = match (user, password) {
            (Some(user), Some(password)) => &[b"AUTH", user.as_bytes(), password.reveal()],
            (None, Some(password)) => &[b"AUTH", password.reveal()],
            (_, None) => &[b"PING"],
        };
        let reply = self.call(command).await?;
        let text = String::from_utf8_lossy(reply.trim_ascii()).into_owned();
        let denied = |cause| Err(io::Error::new(io::ErrorKind::PermissionDenied, cause));
        match ErrorKind::of_frame(&reply) {
            // The target may be any RESP server, and there is no standard reply for this.
            Some(_) if text.contains("TLS") => {
                Err(io::Error::new(io::ErrorKind::InvalidData, text))
            }
            Some(ErrorKind::NoAuth) => denied(LoginError::Required(text)),
            _ if password.is_some() && !reply.starts_with(b"+") => {
                denied(LoginError::Rejected(text))
            }
            _ => Ok(()),
        }
    }

    /// Writes `out` from offset `sent`. Returns true when done. Returns false if the socket is full
    /// and replies have arrived. The caller must process them and call again, because the server
    /// might stop reading until its replies are consumed.
    #[inline]
    pub(crate) async fn write(&mut self, out: &[u8], sent: &mut usize) -> io::Result<bool> {
        poll_fn(|cx| {
            while let Some(rest @ [_, ..]) = out.get(*sent..) {
                match Pin::new(&mut self.stream).poll_write(cx, rest)? {
                    Poll::Ready(count) => *sent += count,
                    Poll::Pending => return pin!(self.fill()).poll(cx).map_ok(|()| false),
                }
            }
            match Pin::new(&mut self.stream).poll_flush(cx)? {
                Poll::Ready(()) => Poll::Ready(Ok(true)),
                Poll::Pending => pin!(self.fill()).poll(cx).map_ok(|()| false),
            }
        })
        .await
    }

    /// Waits for more input and appends it to the buffer.
    #[inline]
    pub(crate) async fn fill(&mut self) -> io::Result<()> {
        // Avoid small reads into a nearly full buffer.
        if self.input.capacity() - self.input.len() < READ_BYTES / 4 {
            self.input.reserve(READ_BYTES);
        }
        match self.stream.read_buf(&mut self.input).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Decodes the next complete reply, if there is one.
    #[inline]
    pub(crate) fn next_reply(&mut self) -> io::Result<Option<Bytes>> {
        self.decoder.decode(&mut self.input).map_err(io::Error::other)
    }
}
