//! Shell. Tells clients beyond a connection limit why they are not served.

use std::sync::Arc;
use std::time::Duration;

use shell::log_limiter::LogLimiter;
use shell::task::spawn_local;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::{Refused, Stream, Tls, close};

/// Limit on concurrent rejection replies, each of which holds a file descriptor.
const MAX_REJECTIONS: usize = 32;
/// How long a rejected client may take to send its first byte, which shows whether it uses TLS.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_millis(200);

/// Rejects clients beyond a connection limit. Each gets an error reply, unless too many rejections
/// are already in progress.
#[derive(Debug)]
pub struct ClientRejector {
    tls: Tls,
    permits: Arc<Semaphore>,
    log_limiter: LogLimiter,
}

impl Default for ClientRejector {
    fn default() -> Self {
        Self::new(Tls::default())
    }
}

impl ClientRejector {
    /// Creates a rejector that shakes hands with TLS clients, so that they can read the reply.
    pub fn new(tls: Tls) -> Self {
        let permits = Arc::new(Semaphore::new(MAX_REJECTIONS));
        Self { tls, permits, log_limiter: LogLimiter::default() }
    }

    /// Sends `final_bytes` and closes a connection that has not passed [`Tls::accept`]. `limit` is
    /// only logged. Must be called in a context that can spawn local tasks.
    pub fn reject(&mut self, stream: Stream, limit: usize, final_bytes: &'static [u8]) {
        if let Some(times) = self.log_limiter.record() {
            tracing::warn!(limit, times, "too many clients; rejecting new connections");
        }
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            let tls = self.tls.clone();
            spawn_local(async move {
                if let Ok(stream) | Err(Refused::Plaintext(stream)) = accept(&tls, stream).await {
                    close(stream, final_bytes).await;
                }
                drop(permit);
            });
        }
    }
}

/// Like [`Tls::accept`], but takes a silent client for a plaintext one.
async fn accept(tls: &Tls, mut stream: Stream) -> Result<Stream, Refused> {
    if let Stream::Tcp(socket) = &mut stream
        && tls.mode().accepts_tls()
        && timeout(FIRST_BYTE_TIMEOUT, socket.peek(&mut [0])).await.is_err()
    {
        return Ok(stream);
    }
    tls.accept(stream).await
}
