//! Shell. Sends writes in batches, and retries them without changing their order.
//!
//! A request whose outcome is unknown may still be running, and could overwrite a later write to
//! the same key. Every request therefore carries a deadline, after which no router forwards its
//! commands, and the writer waits for that deadline before it continues.

use std::time::Duration;

use resp::redis::ErrorKind;
use tokio::time::{Instant, sleep_until};

use crate::Error;
use crate::batch::{Batch, Outcome, Write, Written};
use crate::cluster::{Cluster, Failed, error_text, should_retry};

/// The time from sending a batch to its deadline. It doubles whenever a batch needs longer, as a
/// large value does on a slow link.
const MIN_BATCH_TIME: Duration = Duration::from_secs(10);
const MAX_BATCH_TIME: Duration = Duration::from_secs(80);
/// The time allowed for a command that a router has already forwarded to take effect.
const SETTLE_TIME: Duration = Duration::from_secs(5);

impl Cluster {
    /// Applies the writes in order, one bounded request at a time. For more throughput, write
    /// disjoint sets of keys concurrently. Expiry is judged by the cluster's clock.
    ///
    /// # Errors
    /// [`Error::WriteRefused`] names a key that the cluster does not accept. After any error, any
    /// of the writes may have been applied.
    pub async fn write(&self, writes: &[Write]) -> Result<Written, Error> {
        writes.iter().try_for_each(Write::check_database)?;
        let (mut rest, mut written, mut retry) = (writes, Written::default(), self.retry());
        let (mut batch_time, mut may_group) = (MIN_BATCH_TIME, true);
        while !rest.is_empty() {
            let now_ms = self.now_ms().await?;
            let batch = Batch::new(rest, now_ms, may_group);
            let outcome = match self.send_batch(&batch, now_ms, &mut batch_time).await {
                Ok(outcome) => outcome,
                // Only a write that has a batch of its own can be this large.
                Err(Failed::Fatal(Error::Refused(problem))) if problem.status == 413 => {
                    let reason = "it is too large for the cluster; raise its --max-value-bytes, or \
                                  give its routers more memory (--max-clients-bytes)";
                    return Err(rest
                        .first()
                        .map_or(Error::Refused(problem), |it| it.refused(reason)));
                }
                Err(failed) => {
                    retry.wait(failed).await?;
                    continue;
                }
            };
            written += outcome.written;
            rest = rest.get(outcome.n_done..).unwrap_or_default();
            if outcome.n_done > 0 {
                retry = self.retry();
            }
            let Some((error, write)) = outcome.error.zip(rest.first()) else { continue };
            let text = String::from_utf8_lossy(&error);
            if should_retry(&error) {
                retry.wait(Failed::Transient(text.into_owned())).await?;
            } else if outcome.is_group_error {
                // Single commands reveal which key is refused.
                may_group = false;
            } else {
                return Err(write.refused(&text));
            }
        }
        Ok(written)
    }

    /// Sends a batch once. If it overwrites keys, returns only when it has no further effects.
    async fn send_batch(
        &self,
        batch: &Batch,
        now_ms: u64,
        batch_time: &mut Duration,
    ) -> Result<Outcome, Failed> {
        let deadline = Instant::now() + *batch_time;
        let deadline_ms = now_ms.saturating_add(batch_time.as_millis() as u64);
        let path = format!("/pipeline?deadline_ms={deadline_ms}");
        let result = self.send_pipeline(&path, batch.body.clone(), *batch_time).await;
        let now = Instant::now();
        // The router's deadline comes slightly earlier, because `now_ms` lags.
        if now + *batch_time / 10 >= deadline {
            *batch_time = (*batch_time * 2).min(MAX_BATCH_TIME);
        }
        let running_until = match &result {
            Ok(replies) => {
                let mut errors = replies.iter().filter_map(error_text).map(ErrorKind::of);
                errors.any(|kind| kind == ErrorKind::OutcomeUnknown).then_some(now)
            }
            Err(Failed::Lost(_)) => Some(deadline),
            Err(Failed::Transient(_) | Failed::Fatal(_)) => None,
        };
        if let Some(running_until) = running_until.filter(|_| batch.overwrites()) {
            self.record_unknown_outcome();
            sleep_until(running_until + SETTLE_TIME).await;
        }
        Ok(batch.outcome(&result?)?)
    }
}
