//! Shell. Repeats a slow request without cancelling it, so that a dead connection costs seconds,
//! and storage that is merely slow still succeeds.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::problem::Failure;

/// When each copy of a request starts, in multiples of the patience.
const COPY_STARTS: [u32; 2] = [1, 5];
const MIN_PATIENCE: Duration = Duration::from_secs(2);
/// Low, because a second upload only adds to the load of a slow link.
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;
/// On a slow link, two copies of a larger upload could both time out where one would succeed.
const MAX_HEDGED_BYTES: usize = 1 << 20;
/// How long no copy starts after the storage has said that it is busy. Its slowness is then more
/// likely due to load than to a dead connection, and copies would add to that load.
const BUSY_PAUSE: Duration = Duration::from_secs(30);

/// How long a request that sends `n_bytes` may take before it is repeated.
pub(super) fn patience(n_bytes: usize) -> Duration {
    MIN_PATIENCE + Duration::from_secs(n_bytes as u64 / MIN_BYTES_PER_SECOND)
}

/// Whether an upload of `n_bytes` may be repeated while it is still running.
pub(super) const fn may_hedge(n_bytes: usize) -> bool {
    n_bytes <= MAX_HEDGED_BYTES
}

/// Decides for all requests to a bucket when copies may start.
pub(super) struct Hedger {
    paused_until: Mutex<Instant>,
}

impl Hedger {
    pub(super) fn new() -> Self {
        Self { paused_until: Mutex::new(Instant::now()) }
    }

    /// Postpones the copies of all requests if the storage is busy.
    pub(super) fn observe(&self, failure: &Failure) {
        if failure.is_busy {
            *self.paused_until.lock().unwrap_or_else(PoisonError::into_inner) =
                Instant::now() + BUSY_PAUSE;
        }
    }

    fn paused_until(&self) -> Instant {
        *self.paused_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the first success or conclusive failure. Any other failure counts only once no
    /// attempt is running, because the storage may refuse a copy just for being one. The request
    /// must be idempotent.
    pub(super) async fn run<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        patience: Duration,
        request: impl Fn() -> F,
    ) -> Result<T, Failure> {
        let started = Instant::now();
        let mut starts = COPY_STARTS.into_iter().map(|start| started + patience * start);
        let mut next_start = starts.next();
        let mut attempts = FuturesUnordered::from_iter([request()]);
        loop {
            tokio::select! {
                biased;
                Some(result) = attempts.next() => match result {
                    Err(failure) if !attempts.is_empty() && !failure.is_conclusive() => {
                        self.observe(&failure);
                    }
                    result => return result,
                },
                () = sleep_until(next_start.unwrap_or(started)), if next_start.is_some() => {
                    let (now, paused_until) = (Instant::now(), self.paused_until());
                    next_start = if now < paused_until {
                        Some(paused_until)
                    } else {
                        attempts.push(request());
                        starts.next().map(|start| start.max(now + patience))
                    };
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::time::sleep;

    use super::*;
    use crate::error::StorageProblem;

    /// The duration of an attempt on a dead connection, in seconds.
    const DEAD: u64 = 120;

    fn busy() -> Failure {
        Failure::busy("503".to_owned())
    }

    fn timed_out() -> Failure {
        StorageProblem::Unavailable("timed out".to_owned()).into()
    }

    /// Runs attempts with the given durations and results. Returns when each has started, when the
    /// request has ended, and its result. All times are in seconds.
    async fn run(
        hedger: &Hedger,
        attempts: &[(u64, Result<(), Failure>)],
    ) -> (Vec<u64>, u64, Result<(), Failure>) {
        let (started, starts) = (Instant::now(), RefCell::new(Vec::new()));
        let request = || async {
            let (seconds, result) = &attempts[starts.borrow().len()];
            starts.borrow_mut().push(started.elapsed().as_secs());
            sleep(Duration::from_secs(*seconds)).await;
            result.clone()
        };
        let result = hedger.run(patience(0), request).await;
        (starts.into_inner(), started.elapsed().as_secs(), result)
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_repeated_only_while_it_has_no_response() {
        let (hedger, lost, good) = (Hedger::new(), || (DEAD, Err(timed_out())), || (1, Ok(())));
        assert_eq!(run(&hedger, &[good()]).await, (vec![0], 1, Ok(())));
        assert_eq!(run(&hedger, &[(1, Err(timed_out()))]).await, (vec![0], 1, Err(timed_out())));
        assert_eq!(run(&hedger, &[lost(), good()]).await, (vec![0, 2], 3, Ok(())));
        assert_eq!(run(&hedger, &[lost(), lost(), good()]).await, (vec![0, 2, 10], 11, Ok(())));
        let all_lost = run(&hedger, &[lost(), lost(), lost()]).await;
        assert_eq!(all_lost, (vec![0, 2, 10], 10 + DEAD, Err(timed_out())));
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_success_wins() {
        let denied = Failure::from(StorageProblem::Denied("403".to_owned()));
        for failure in [busy(), timed_out(), denied] {
            let copy_fails = [(4, Ok(())), (0, Err(failure.clone()))];
            assert_eq!(run(&Hedger::new(), &copy_fails).await, (vec![0, 2], 4, Ok(())));
            let first_fails = [(3, Err(failure)), (4, Ok(()))];
            assert_eq!(run(&Hedger::new(), &first_fails).await, (vec![0, 2], 6, Ok(())));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_missing_file_is_reported_without_waiting_for_a_dead_connection() {
        let missing = || Err(StorageProblem::NotFound.into());
        let attempts = [(DEAD, Err(timed_out())), (0, missing())];
        assert_eq!(run(&Hedger::new(), &attempts).await, (vec![0, 2], 2, missing()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_bucket_gets_no_copy_of_any_request_for_a_while() {
        let hedger = Hedger::new();
        let refused = [(12, Ok(())), (0, Err(busy()))];
        assert_eq!(run(&hedger, &refused).await, (vec![0, 2], 12, Ok(())));
        assert_eq!(run(&hedger, &[(12, Ok(()))]).await, (vec![0], 12, Ok(())));
        let dead = [(DEAD, Err(timed_out())), (1, Ok(()))];
        assert_eq!(run(&hedger, &dead).await, (vec![0, 8], 9, Ok(())));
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
