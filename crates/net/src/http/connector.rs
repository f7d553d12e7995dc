//! Shell. Lets the HTTP client open its connections with [`connect`].

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;

use crate::{TcpStream, connect};

const DEFAULT_PORT: u16 = 80;

/// Opens connections with the given timeout.
#[derive(Clone, Debug)]
pub(super) struct Connector(pub(super) Duration);

type Connecting = Pin<Box<dyn Future<Output = io::Result<HttpStream>> + Send>>;

impl tower::Service<Uri> for Connector {
    type Response = HttpStream;
    type Error = io::Error;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Connecting {
        let timeout = self.0;
        Box::pin(async move {
            let port = uri.port_u16().unwrap_or(DEFAULT_PORT);
            let address = format!("{}:{port}", uri.host().unwrap_or_default());
            let stream = tokio::time::timeout(timeout, connect(address.as_str())).await??;
            Ok(HttpStream(TokioIo::new(stream)))
        })
    }
}

/// Adapts a TCP stream to hyper's traits.
#[derive(Debug)]
pub(super) struct HttpStream(TokioIo<TcpStream>);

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
