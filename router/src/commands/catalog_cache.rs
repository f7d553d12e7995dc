//! Shell. A router's copy of the catalog of functions, and its lease on that copy (ADR 48).
//!
//! A read of the stored catalog is good for the commands that arrive within [`LEASE`] of its start.
//! Nobody uses or acknowledges a new catalog until [`SETTLE_TIME`] after seeing it. By then, all
//! leases on the previous one have expired.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use resp::redis::Catalog;
use tokio::time::Instant;

/// Long enough that a busy router rarely reads, and short enough that a change barely delays calls.
pub(crate) const LEASE: Duration = Duration::from_millis(25);
/// Exceeds [`LEASE`] by a margin for clocks that run at different rates.
pub(crate) const SETTLE_TIME: Duration = Duration::from_millis(28);

/// A catalog as it was read from its shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredCatalog {
    pub(crate) catalog: Arc<Catalog>,
    /// See [`Catalog::STAMP_BYTES`]. Empty if no catalog is stored.
    pub(crate) stamp: Bytes,
    /// The version of its record, if there is one.
    pub(crate) version: Option<i64>,
}

/// A read of the catalog that has failed.
#[derive(Debug)]
pub(crate) struct FailedRead {
    pub(crate) ended_at: Instant,
    /// The text of the error reply.
    pub(crate) error: String,
}

/// Shared by all data threads.
#[derive(Debug, Default)]
pub(crate) struct CatalogCache {
    leased: Mutex<Leased>,
    /// Held during a read, so that commands share reads and catalogs are installed in order.
    pub(crate) reading: tokio::sync::Mutex<Option<FailedRead>>,
    /// Held during a change, so that this router's changes do not conflict with each other.
    pub(crate) changing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Leased {
    stored: StoredCatalog,
    expires_at: Option<Instant>,
}

impl CatalogCache {
    /// Whether the copy may be used for a command that arrived at this time.
    pub(crate) fn is_valid_at(&self, arrived_at: Instant) -> bool {
        self.leased.lock().expires_at.is_some_and(|expires_at| arrived_at < expires_at)
    }

    /// The newest settled catalog. Once the copy has been valid for a command, this stays so.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.leased.lock().stored.catalog)
    }

    pub(crate) fn stored(&self) -> StoredCatalog {
        self.leased.lock().stored.clone()
    }

    /// Installs the settled result of a read that began at `started_at`.
    pub(crate) fn install(&self, stored: StoredCatalog, started_at: Instant) {
        *self.leased.lock() = Leased { stored, expires_at: Some(started_at + LEASE) };
    }
}
