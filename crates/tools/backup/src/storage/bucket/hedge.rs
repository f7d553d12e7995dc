//! Shell. Repeats a slow request without cancelling it, so that a dead connection costs seconds,
//! and storage that is merely slow still succeeds.

use std::time::Duration;

use futures_util::future::select_all;
use tokio::time::sleep;

/// When each attempt starts, in multiples of the patience.
const STARTS: [u32; 3] = [0, 1, 5];
const MIN_PATIENCE: Duration = Duration::from_secs(2);
/// Low, because a second upload only adds to the load of a slow link.
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;
/// On a slow link, two copies of a larger upload could both time out where one would succeed.
const MAX_HEDGED_BYTES: usize = 1 << 20;

/// How long a request that sends `n_bytes` may take before it is repeated.
pub(super) fn patience(n_bytes: usize) -> Duration {
    MIN_PATIENCE + Duration::from_secs(n_bytes as u64 / MIN_BYTES_PER_SECOND)
}

/// Whether an upload of `n_bytes` may be repeated while it is still running.
pub(super) const fn may_hedge(n_bytes: usize) -> bool {
    n_bytes <= MAX_HEDGED_BYTES
}

/// Returns the result of the attempt that ends first. The request must be idempotent.
pub(super) async fn hedged<F: Future>(patience: Duration, request: impl Fn() -> F) -> F::Output {
    let attempts = STARTS.map(|start| Box::pin(after(patience * start, request())));
    select_all(attempts).await.0
}

async fn after<F: Future>(delay: Duration, request: F) -> F::Output {
    if !delay.is_zero() {
        sleep(delay).await;
    }
    request.await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;

    use super::*;

    #[tokio::test]
    async fn a_request_is_repeated_only_while_it_has_no_response() {
        for n_lost in 0..STARTS.len() {
            let n_sent = &Cell::new(0);
            let request = || async move {
                if n_sent.replace(n_sent.get() + 1) < n_lost {
                    pending::<()>().await;
                }
            };
            hedged(Duration::from_millis(1), request).await;
            assert_eq!(n_sent.get(), n_lost + 1);
        }
    }

    #[test]
    fn a_larger_upload_gets_more_time() {
        assert_eq!([1_000, 1 << 20].map(|n_bytes| patience(n_bytes).as_secs()), [2, 10]);
    }

    #[test]
    fn a_large_upload_is_not_hedged() {
        assert_eq!([MAX_HEDGED_BYTES, MAX_HEDGED_BYTES + 1].map(may_hedge), [true, false]);
    }
}
