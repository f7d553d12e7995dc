//! Shell. Lets the HTTP client open its connections with [`connect`], and secure them.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;

use crate::{ClientTls, Stream, Tls, connect};

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Opens the connections of one pool.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    pub(super) transport: Transport,
    /// For the TCP connection only. The handshake has its own.
    pub(super) timeout: Duration,
}

/// How all connections of a pool are secured.
#[derive(Clone, Debug)]
pub(super) enum Transport {
    Plaintext,
    Internal(Tls),
    Https(ClientTls),
}

impl Connector {
    async fn connect(&self, uri: &Uri) -> io::Result<Stream> {
        let default_port =
            if matches!(self.transport, Transport::Https(_)) { HTTPS_PORT } else { HTTP_PORT };
        let port = uri.port_u16().unwrap_or(default_port);
        let address = format!("{}:{port}", uri.host().unwrap_or_default());
        let socket = tokio::time::timeout(self.timeout, connect(address.as_str())).await??;
        match &self.transport {
            Transport::Plaintext => Ok(socket.into()),
            Transport::Internal(tls) => tls.handshake(socket).await,
            Transport::Https(tls) => tls.handshake(socket, &address).await,
        }
    }
}

type Connecting = Pin<Box<dyn Future<Output = io::Result<HttpStream>> + Send>>;

impl tower::Service<Uri> for Connector {
    type Response = HttpStream;
    type Error = io::Error;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Connecting {
        let connector = self.clone();
        Box::pin(async move { Ok(HttpStream(TokioIo::new(connector.connect(&uri).await?))) })
    }
}

/// Adapts a stream to hyper's traits.
#[derive(Debug)]
pub(super) struct HttpStream(TokioIo<Stream>);

impl Connection for HttpStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for HttpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl Write for HttpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
