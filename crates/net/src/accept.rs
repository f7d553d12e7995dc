//! Shell. Taking connections, come what may; and turning away those that are too many.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::BytesMut;
use shell::seldom::Seldom;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// Pause after a failure that is not of one connection, as when there are no files left.
const PAUSE: Duration = Duration::from_millis(50);
/// The most connections that are still accepted when a listener closes.
const MAX_BACKLOG: usize = 1_024;
/// Clients that are being told at a time that there are too many: they take files, too.
const MAX_REFUSED: usize = 32;
/// How long the other side may take to read the last words and end its side.
const CLOSE_WAIT: Duration = Duration::from_millis(200);
/// Room for what is read meanwhile, and thrown away.
const REST_BYTES: usize = 4 << 10;

/// Accepts connections from a listener, and outlasts its failures.
#[derive(Debug)]
pub struct Acceptor<L> {
    listener: L,
    failures: Seldom,
}

impl<L: Accept> Acceptor<L> {
    /// Takes over the listener.
    pub fn new(listener: L) -> Self {
        Self { listener, failures: Seldom::default() }
    }

    /// The next connection and its peer's address. Cancelling this loses no connection.
    pub async fn accept(&mut self) -> (L::Stream, SocketAddr) {
        loop {
            match self.listener.next().await {
                Ok(accepted) => return accepted,
                Err(error) => pause_after(error, &mut self.failures).await,
            }
        }
    }

    /// Closes the listener, but first yields the connections that the operating system has already
    /// established, which closing would reset.
    pub fn into_backlog(self) -> impl Iterator<Item = (L::Stream, SocketAddr)> {
        let next = move || match pin!(self.listener.next())
            .poll(&mut Context::from_waker(Waker::noop()))
        {
            Poll::Ready(accepted) => accepted.ok(),
            Poll::Pending => None,
        };
        std::iter::from_fn(next).take(MAX_BACKLOG)
    }
}

/// Avoids a busy loop on a failure that is not limited to one connection.
async fn pause_after(error: io::Error, failures: &mut Seldom) {
    if !is_of_one_connection(&error) {
        if let Some(times) = failures.tell() {
            tracing::warn!(%error, times, "cannot take connections");
        }
        sleep(PAUSE).await;
    }
}

/// Whether the other side went before it was accepted.
fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset)
}

/// A listener of any kind.
pub trait Accept {
    /// Its kind of connection.
    type Stream;

    /// The next connection, and where it comes from.
    fn next(&self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send;
}

impl Accept for super::TcpListener {
    type Stream = super::TcpStream;

    async fn next(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        self.accept().await
    }
}

#[cfg(not(feature = "simulation"))]
impl Accept for super::StreamListener {
    type Stream = super::Stream;

    async fn next(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        self.accept().await
    }
}

/// Takes connections, a bounded number at a time. One more is closed.
pub struct BoundedListener<L> {
    kind: &'static str,
    max_connections: usize,
    slots: Arc<Semaphore>,
    acceptor: Acceptor<L>,
    refusals: Seldom,
}

impl<L: Accept> BoundedListener<L> {
    /// `kind` names the connections in the log.
    pub fn new(listener: L, kind: &'static str, max_connections: usize) -> Self {
        let slots = Arc::new(Semaphore::new(max_connections));
        let (acceptor, refusals) = (Acceptor::new(listener), Seldom::default());
        Self { kind, max_connections, slots, acceptor, refusals }
    }

    /// The next connection, and its place, which is free again once that is dropped.
    pub async fn accept(&mut self) -> (L::Stream, OwnedSemaphorePermit) {
        loop {
            let (stream, _) = self.acceptor.accept().await;
            if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
                return (stream, slot);
            }
            if let Some(times) = self.refusals.tell() {
                let (kind, max_connections) = (self.kind, self.max_connections);
                tracing::warn!(
                    max_connections,
                    times,
                    "too many {kind} connections; some are closed"
                );
            }
        }
    }
}

/// Turns away clients beyond a limit. Each is told so, unless very many come at the same time.
#[derive(Debug)]
pub struct Refusals {
    slots: Arc<Semaphore>,
    seldom: Seldom,
}

impl Default for Refusals {
    fn default() -> Self {
        Self { slots: Arc::new(Semaphore::new(MAX_REFUSED)), seldom: Seldom::default() }
    }
}

impl Refusals {
    /// One more than `limit`. Must be called where local tasks can be spawned.
    pub fn refuse(
        &mut self,
        stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
        limit: usize,
        last_words: &'static [u8],
    ) {
        if let Some(times) = self.seldom.tell() {
            tracing::warn!(limit, times, "clients are turned away: there are too many");
        }
        if let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() {
            spawn_local(async move {
                close(stream, last_words).await;
                drop(slot);
            });
        }
    }
}

/// Ends a connection so that the other side gets what was written, and these last words. If bytes
/// were left unread, the operating system would reset the connection and take all that back.
pub async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin, last_words: &[u8]) {
    let end = async {
        stream.write_all(last_words).await?;
        stream.shutdown().await?;
        let mut rest = BytesMut::with_capacity(REST_BYTES);
        while stream.read_buf(&mut rest).await? > 0 {
            rest.clear();
        }
        io::Result::Ok(())
    };
    // Whoever does not end its side, or has failed, has had its answers all the same.
    let _ = timeout(CLOSE_WAIT, end).await;
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn only_lasting_failures_are_waited_out() {
        let (mut failures, began) = (Seldom::default(), Instant::now());
        let gone = pause_after(ErrorKind::ConnectionAborted.into(), &mut failures);
        assert!(pin!(gone).poll(&mut Context::from_waker(Waker::noop())).is_ready());
        pause_after(io::Error::from_raw_os_error(24), &mut failures).await;
        assert!(began.elapsed() >= PAUSE);
    }

    #[tokio::test]
    async fn established_connections_outlive_their_listener() {
        let listener = crate::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut acceptor = Acceptor::new(listener);
        let clients = [(); 3].map(|()| std::net::TcpStream::connect(address).unwrap());
        let first = acceptor.accept().await;
        assert_eq!([first].into_iter().chain(acceptor.into_backlog()).count(), clients.len());
    }
}
