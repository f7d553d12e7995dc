//! Shell. Limits the memory of the chunks or requests that are in flight.

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::Error;

const MAX_BYTES_IN_FLIGHT: u32 = 64 << 20;
/// Limits threads and requests when chunks are small.
pub(crate) const MAX_CHUNKS_IN_FLIGHT: usize = 8;

/// Bytes of memory, which are returned on drop.
pub(crate) type Reservation<'a> = SemaphorePermit<'a>;

pub(crate) struct Budget(Semaphore);

impl Budget {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(MAX_BYTES_IN_FLIGHT as usize))
    }

    /// Waits until `bytes` are free. A chunk that is larger than the budget gets all of it.
    pub(crate) async fn reserve(&self, bytes: u64) -> Result<Reservation<'_>, Error> {
        let permits = bytes.min(MAX_BYTES_IN_FLIGHT.into()) as u32;
        self.0.acquire_many(permits).await.map_err(|error| Error::Internal(error.to_string()))
    }
}

/// Returns to the budget what a reservation holds beyond `bytes`.
pub(crate) fn shrink(reservation: &mut Reservation<'_>, bytes: usize) {
    drop(reservation.split(reservation.num_permits().saturating_sub(bytes)));
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_oversized_chunk_excludes_all_others_until_it_shrinks() {
        let budget = Budget::new();
        let mut oversized = budget.reserve(u64::MAX).await.unwrap();
        assert!(budget.reserve(1).now_or_never().is_none());
        shrink(&mut oversized, MAX_BYTES_IN_FLIGHT as usize - 1);
        assert!(budget.reserve(1).now_or_never().is_some());
        assert!(budget.reserve(2).now_or_never().is_none());
    }
}
