//! Shell. Accept loops that survive errors, connection limits, and graceful closing.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use shell::log_limiter::LogLimiter;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

/// Backoff after an error that affects the whole listener, such as running out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// Maximum number of queued connections to accept when a listener closes.
const MAX_BACKLOG: usize = 1_024;
/// How long the peer may take to read the final bytes and close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(200);
const DISCARD_BUFFER_BYTES: usize = 4 << 10;

/// Accepts connections from a listener, retrying after errors.
#[derive(Debug)]
pub struct Acceptor<L> {
    listener: L,
    failures: LogLimiter,
}

impl<L: Accept> Acceptor<L> {
    /// Wraps a listener.
    pub fn new(listener: L) -> Self {
        Self { listener, failures: LogLimiter::default() }
    }

    /// Returns the next connection and the peer's address. Cancel safe.
    pub async fn accept(&mut self) -> (L::Stream, SocketAddr) {
        loop {
            match self.listener.next().await {
                Ok(accepted) => return accepted,
                Err(error) => back_off(error, &mut self.failures).await,
            }
        }
    }

    /// Closes the listener, but first yields the connections that the operating system has already
    /// established, which closing would reset. Like all others, they have yet to pass
    /// [`Tls::accept`](crate::Tls::accept).
    pub fn into_backlog(self) -> impl Iterator<Item = (L::Stream, SocketAddr)> {
        std::iter::from_fn(move || self.listener.try_next().ok()).take(MAX_BACKLOG)
    }
}

/// Avoids a busy loop on a failure that is not limited to one connection.
async fn back_off(error: io::Error, failures: &mut LogLimiter) {
    if !is_connection_error(&error) {
        if let Some(times) = failures.record() {
            tracing::warn!(%error, times, "cannot accept connections");
        }
        sleep(ACCEPT_BACKOFF).await;
    }
}

/// Whether the peer disconnected before its connection was accepted.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset)
}

/// A listener over any transport.
pub trait Accept {
    /// The type of an accepted connection.
    type Stream;

    /// Accepts the next connection, and returns it with the peer's address.
    fn next(&self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;

    /// Accepts a connection that is already queued. Polling [`Self::next`] once can miss it, since
    /// that depends on the readiness that the runtime last saw, and on the task's budget.
    ///
    /// # Errors
    /// No connection is queued, or the operating system fails to accept it.
    fn try_next(&self) -> io::Result<(Self::Stream, SocketAddr)>;
}

impl Accept for super::TcpListener {
    type Stream = super::TcpStream;

    async fn next(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        self.accept().await
    }

    fn try_next(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        super::try_accept(self)
    }
}

impl Accept for super::StreamListener {
    type Stream = super::Stream;

    async fn next(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        self.accept().await
    }

    fn try_next(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        self.try_accept()
    }
}

/// A listener that limits concurrent connections, and closes those beyond the limit.
pub struct BoundedListener<L> {
    kind: &'static str,
    max_connections: usize,
    permits: Arc<Semaphore>,
    acceptor: Acceptor<L>,
    rejections: LogLimiter,
}

impl<L: Accept> BoundedListener<L> {
    /// Wraps a listener. `kind` describes its connections in log messages.
    pub fn new(listener: L, kind: &'static str, max_connections: usize) -> Self {
        let permits = Arc::new(Semaphore::new(max_connections));
        let (acceptor, rejections) = (Acceptor::new(listener), LogLimiter::default());
        Self { kind, max_connections, permits, acceptor, rejections }
    }

    /// Returns the next connection and a permit. Dropping the permit frees the connection's slot.
    pub async fn accept(&mut self) -> (L::Stream, OwnedSemaphorePermit) {
        loop {
            let (stream, _) = self.acceptor.accept().await;
            if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
                return (stream, permit);
            }
            if let Some(times) = self.rejections.record() {
                let (kind, max_connections) = (self.kind, self.max_connections);
                tracing::warn!(
                    max_connections,
                    times,
                    "too many {kind} connections; closing new ones"
                );
            }
        }
    }
}

/// Sends the final bytes and closes the connection gracefully. It discards any remaining input,
/// because closing with unread input causes a reset, which can destroy output that is in flight.
/// On a TLS stream, it also flushes and sends `close_notify`.
pub async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin, final_bytes: &[u8]) {
    let end = async {
        stream.write_all(final_bytes).await?;
        stream.shutdown().await?;
        let mut rest = BytesMut::with_capacity(DISCARD_BUFFER_BYTES);
        while stream.read_buf(&mut rest).await? > 0 {
            rest.clear();
        }
        io::Result::Ok(())
    };
    // Nothing more can be done for a peer that fails or does not close its side.
    let _ = timeout(CLOSE_TIMEOUT, end).await;
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn only_listener_errors_cause_a_backoff() {
        let (mut failures, started) = (LogLimiter::default(), Instant::now());
        let gone = back_off(ErrorKind::ConnectionAborted.into(), &mut failures);
        assert!(pin!(gone).poll(&mut Context::from_waker(Waker::noop())).is_ready());
        back_off(io::Error::from_raw_os_error(24), &mut failures).await;
        assert!(started.elapsed() >= ACCEPT_BACKOFF);
    }

    #[tokio::test]
    async fn established_connections_outlive_their_listener() {
        let listener = crate::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // The runtime gets no turn in which it could notice these connections.
        let clients = [(); 3].map(|()| std::net::TcpStream::connect(address).unwrap());
        assert_eq!(Acceptor::new(listener).into_backlog().count(), clients.len());
    }
}
