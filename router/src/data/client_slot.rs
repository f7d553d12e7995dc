//! Shell. A RESP connection's share of the router's limits and gauges.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use net::Stream;

use crate::data::thread::Thread;
use crate::metrics::Metrics;
use crate::user_clients::UserPermit;

/// Counts a connection until it is dropped, on whichever worker that happens.
pub(crate) struct ClientSlot {
    metrics: Arc<Metrics>,
    pub(crate) is_plaintext: bool,
    _reserve: Option<UserPermit>,
}

impl ClientSlot {
    /// Takes over a client that `thread` has registered, and its place in the admins' `reserve`.
    pub(crate) fn new(stream: &Stream, reserve: Option<UserPermit>, thread: &Thread) -> Arc<Self> {
        let metrics = Arc::clone(&thread.router.metrics);
        let is_plaintext = stream.is_plaintext_tcp();
        metrics.plaintext_clients.fetch_add(is_plaintext.into(), Relaxed);
        Arc::new(Self { metrics, is_plaintext, _reserve: reserve })
    }
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.metrics.plaintext_clients.fetch_sub(self.is_plaintext.into(), Relaxed);
        self.metrics.clients.fetch_sub(1, Relaxed);
    }
}
