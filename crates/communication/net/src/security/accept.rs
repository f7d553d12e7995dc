//! Shell. The accepting side of a port that serves both TLS and plaintext. Clients always speak
//! first, and none of our protocols starts with the byte that a TLS handshake starts with.

use std::future::pending;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};

use rustls::server::Acceptor;
use tls::Scope;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;

use super::Tls;
use super::slots::Slots;
use crate::connect_error::explain_accepting;
use crate::stream::{BufferedSocket, TlsStream};
use crate::{HANDSHAKE_TIMEOUT, Stream, TcpStream, canonical, close};

/// The content type of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 0x16;
/// The reply to a TLS client if only another scope has TLS on. Clients recognize it as plaintext.
const TLS_IS_OFF: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nTLS is off\n";

/// Why a connection was not accepted.
#[derive(Debug)]
pub enum Refused {
    /// The client speaks plaintext, but TLS is required. The caller replies in its own protocol.
    Plaintext(Stream),
    /// The client left without a word, or the handshake failed, which has been counted and logged.
    Failed,
}

impl Tls {
    /// Finds out whether a new connection uses TLS, and if so shakes hands. Call it in the
    /// connection's own task.
    ///
    /// It returns at once if TLS is off or the transport is local. While plaintext is allowed, it
    /// waits for the first byte without a timeout, because pools keep unused connections open.
    /// Handshakes are limited by [`MAX_HANDSHAKES`](crate::MAX_HANDSHAKES) and
    /// [`HANDSHAKE_TIMEOUT`].
    pub async fn accept(&self, stream: Stream) -> Result<Stream, Refused> {
        self.accept_either(None, stream, None).await
    }

    /// Like [`Self::accept`], for a connection of a [`BoundedListener`](crate::BoundedListener).
    /// The permit is given back during the handshake, so stalled ones cannot fill the listener.
    pub async fn accept_bounded(
        &self,
        stream: Stream,
        permit: &mut OwnedSemaphorePermit,
    ) -> Result<Stream, Refused> {
        self.accept_either(None, stream, Some(permit)).await
    }

    /// Accepts with the settings of `internal` if the client asks for the internal name.
    pub(crate) async fn accept_either(
        &self,
        internal: Option<&Self>,
        stream: Stream,
        permit: Option<&mut OwnedSemaphorePermit>,
    ) -> Result<Stream, Refused> {
        let is_on = |tls: &Self| tls.mode().accepts_tls();
        let mut socket = match stream {
            Stream::Tcp(socket) if is_on(self) || internal.is_some_and(is_on) => socket,
            #[cfg(not(feature = "simulation"))]
            Stream::Unix(..) if !self.mode().accepts_plaintext() => {
                return Err(Refused::Plaintext(stream));
            }
            stream => return Ok(stream),
        };
        let opening = tokio::select! {
            biased;
            opening = peek(&mut socket) => Some(opening),
            () = self.plaintext_ends() => None,
        };
        let stream = match opening {
            Some(Opening::Closed) => return Err(Refused::Failed),
            Some(Opening::Plaintext) => socket.into(),
            Some(Opening::Tls) | None => {
                // Boxed, so that the futures of plaintext connections stay small.
                Box::pin(Handshake { scope: self, internal }.run(socket, permit)).await?
            }
        };
        if stream.is_tls() || self.mode().accepts_plaintext() {
            Ok(stream)
        } else {
            Err(Refused::Plaintext(stream))
        }
    }

    pub(super) fn slots(&self) -> &Slots {
        let scope = || self.settings().map_or(Scope::Internal, |settings| settings.scope());
        self.0.slots.get_or_init(|| Slots::for_scope(scope()))
    }

    pub(crate) fn has_internal_name(&self, name: Option<&str>) -> bool {
        let settings = self.settings();
        let own = settings.as_ref().and_then(|settings| settings.internal_name());
        own.zip(name).is_some_and(|(own, name)| own.eq_ignore_ascii_case(name))
    }
}

/// What a client does first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Opening {
    Tls,
    Plaintext,
    Closed,
}

async fn peek(socket: &mut TcpStream) -> Opening {
    let mut byte = [0];
    match socket.peek(&mut byte).await {
        Ok(0) | Err(_) => Opening::Closed,
        Ok(_) if byte == [TLS_HANDSHAKE] => Opening::Tls,
        Ok(_) => Opening::Plaintext,
    }
}

/// A connection that has started a handshake, or that must start one because TLS is required.
struct Handshake<'a> {
    /// The scope whose settings apply. It becomes `internal` if the client asks for that.
    scope: &'a Tls,
    internal: Option<&'a Tls>,
}

impl Handshake<'_> {
    /// Returns a TLS stream, or a plaintext one if the client turns out to speak that.
    async fn run(
        mut self,
        socket: TcpStream,
        permit: Option<&mut OwnedSemaphorePermit>,
    ) -> Result<Stream, Refused> {
        let peer = socket.peer_addr().ok().map(|peer| tracing::field::display(canonical(peer)));
        let error = match timeout(HANDSHAKE_TIMEOUT, self.run_in_slot(socket, permit)).await {
            Ok(Ok(stream)) => return stream.ok_or(Refused::Failed),
            Ok(Err(error)) => explain_accepting(error),
            Err(_) => io::Error::other("timed out"),
        };
        let shared = &self.scope.0;
        shared.n_handshake_failures.fetch_add(1, Relaxed);
        let times = shared.failure_log.lock().unwrap_or_else(PoisonError::into_inner).record();
        if let Some(times) = times {
            tracing::warn!(peer, %error, times, "a TLS handshake failed");
        }
        Err(Refused::Failed)
    }

    /// Returns `None` if the client leaves without sending anything, as a TCP probe does.
    async fn run_in_slot(
        &mut self,
        mut socket: TcpStream,
        permit: Option<&mut OwnedSemaphorePermit>,
    ) -> io::Result<Option<Stream>> {
        let slots = self.scope.slots();
        // Health checks are plaintext, and must not wait for a slot.
        let needs_no_slot = async {
            if peek(&mut socket).await == Opening::Tls {
                pending::<()>().await;
            }
        };
        let slot = tokio::select! {
            biased;
            () = needs_no_slot => None,
            slot = slots.acquire() => slot,
        };
        let mut permit = permit.filter(|_| slot.is_some());
        let finish = async {
            drop(permit.as_mut().and_then(|permit| permit.split(1)));
            let stream = match peek(&mut socket).await {
                Opening::Closed => return Ok(None),
                Opening::Plaintext => socket.into(),
                Opening::Tls => self.negotiate(BufferedSocket::new(socket)).await?,
            };
            if let Some(permit) = permit {
                let regained = Arc::clone(permit.semaphore()).acquire_owned().await;
                permit.merge(regained.map_err(io::Error::other)?);
            }
            Ok(Some(stream))
        };
        tokio::select! {
            biased;
            finished = finish => finished,
            () = slots.evicted() => Err(io::Error::other("stalled while others were waiting")),
        }
    }

    async fn negotiate(&mut self, socket: BufferedSocket) -> io::Result<Stream> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        let is_wanted = |tls: &&Tls| tls.has_internal_name(start.client_hello().server_name());
        self.scope = self.internal.filter(is_wanted).unwrap_or(self.scope);
        let Some(config) = self.scope.settings().and_then(|settings| settings.server()) else {
            close(start.io, TLS_IS_OFF).await;
            return Err(io::Error::other("TLS is off"));
        };
        match start.into_stream(config).into_fallible().await {
            Ok(stream) => Ok(Stream::Tls(TlsStream::new(stream))),
            Err((error, socket)) => {
                // A TLS 1.3 client is already sending its request. A reset would destroy the alert.
                close(socket, b"").await;
                Err(error)
            }
        }
    }
}
