//! Shell. Detects that the volume is nearly full, without querying the file system for every write.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use engine::Engine;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::StoreError;

/// Maximum age of the cached result.
const MAX_CHECK_AGE: Duration = Duration::from_millis(250);
/// Free space is checked again once the bytes written exceed `reserve_bytes / RECHECK_DIVISOR`.
const RECHECK_DIVISOR: u64 = 8;
/// Writes other than deletions may use `reserve_bytes / SHARED_DIVISOR` of the reserve.
const SHARED_DIVISOR: u64 = 4;
/// The space that is kept for deletions however small the reserve is.
const MIN_KEPT_BYTES: u64 = 8 << 20;
/// The volume is short of space from this many bytes before it is full.
const SHORTAGE_BYTES: u64 = 8 << 20;

/// A cached check of the volume's free space.
pub(super) struct DiskWatch {
    reserve_bytes: u64,
    /// Bytes written since the last check.
    unchecked_bytes: AtomicU64,
    /// When the volume was last checked, and whether it was full.
    last_check: Mutex<Option<(Instant, bool)>>,
    /// Whether it was short of space at that check.
    was_short: AtomicBool,
}

impl DiskWatch {
    pub(super) const fn new(reserve_bytes: u64) -> Self {
        let unchecked_bytes = AtomicU64::new(0);
        Self {
            reserve_bytes,
            unchecked_bytes,
            last_check: Mutex::new(None),
            was_short: AtomicBool::new(false),
        }
    }

    pub(super) fn record_write(&self, n_bytes: usize) {
        self.unchecked_bytes.fetch_add(n_bytes as u64, Ordering::Relaxed);
    }

    /// Returns the free space minus the reserve and the engine's headroom, or `None` if negative.
    pub(super) fn left_bytes(&self, engine: &dyn Engine) -> Result<Option<u64>, StoreError> {
        Ok(engine.free_bytes()?.checked_sub(self.reserve_bytes + engine.headroom_bytes()))
    }

    pub(super) fn is_exhausted(&self, engine: &dyn Engine) -> bool {
        let kept_bytes = self.reserve_bytes - self.reserve_bytes / SHARED_DIVISOR;
        self.is_full(engine)
            && !engine.available_bytes().is_ok_and(|it| it > kept_bytes.max(MIN_KEPT_BYTES))
    }

    /// Whether the replies of deletions may take `n_bytes`. They leave half of the reserve.
    pub(super) fn has_space_for_receipts(&self, engine: &dyn Engine, n_bytes: u64) -> bool {
        let kept_bytes = (self.reserve_bytes / 2).max(MIN_KEPT_BYTES);
        !self.is_full(engine) || engine.available_bytes().is_ok_and(|it| it > kept_bytes + n_bytes)
    }

    #[inline]
    pub(super) fn is_short(&self, engine: &dyn Engine) -> bool {
        self.is_full(engine) || self.was_short.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn is_full(&self, engine: &dyn Engine) -> bool {
        // Release the lock before the system call, so that the data thread does not block on it.
        let last_check = *self.last_check.lock();
        let (now, was_full) = (Instant::now(), last_check.is_some_and(|(_, is_full)| is_full));
        let is_recent = last_check.is_some_and(|(at, _)| now < at + MAX_CHECK_AGE);
        let unchecked_bytes = self.unchecked_bytes.load(Ordering::Relaxed);
        if is_recent && unchecked_bytes <= self.reserve_bytes / RECHECK_DIVISOR {
            return was_full;
        }
        self.unchecked_bytes.store(0, Ordering::Relaxed);
        let left_bytes = self.left_bytes(engine).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the free space of the volume");
            Some(u64::MAX)
        });
        let is_full = left_bytes.is_none();
        self.was_short.store(left_bytes.is_none_or(|it| it < SHORTAGE_BYTES), Ordering::Relaxed);
        *self.last_check.lock() = Some((now, is_full));
        if is_full && !was_full {
            let reserve_bytes = self.reserve_bytes + engine.headroom_bytes();
            tracing::warn!(
                reserve_bytes,
                "the volume is full except for its reserve; refusing writes that grow the store"
            );
        }
        is_full
    }
}
