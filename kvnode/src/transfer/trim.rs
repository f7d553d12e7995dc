//! Shell. Deletes obsolete data in the background: records of ranges that were handed off or
//! refused, and tombstones left by a finished handoff. Unfinished work resumes after a restart.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use handoff::TrimKind;
use shell::clock::thread_time;
use store::{MetaKey, StoreError, Task, TrimProgress};
use tokio::time::{Instant, timeout};

use super::Context;
use crate::ownership::{Message, TrimJob};
use crate::store_work;

/// Maximum sleep between checks of the stop flag.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Delay after a non-fatal error. It is long because unreadable data may stay unreadable.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Runs the job and notifies the actor, unless shutdown interrupts it.
pub(super) async fn run(context: Arc<Context>, job: TrimJob) {
    let (id, kind, ranges) = (job.id, job.kind, job.ranges.clone());
    let deleted = store_work::run({
        let context = Arc::clone(&context);
        move || delete(&context, &job)
    });
    let is_finished = match deleted.await {
        Ok(TrimProgress { n_records, is_finished, .. }) => {
            tracing::debug!(%id, ?kind, n_records, is_finished, "trimmed");
            is_finished
        }
        Err(error) => {
            tracing::error!(%id, %error, "cannot delete records");
            let _ = timeout(RETRY_DELAY, context.drain.signaled()).await;
            false
        }
    };
    if is_finished || !context.drain.is_draining() {
        let done = is_finished.then_some(ranges);
        context.ownership.notify(Message::Trimmed { id, kind, done }).await;
    }
}

fn delete(context: &Context, job: &TrimJob) -> Result<TrimProgress, StoreError> {
    if job.kind == TrimKind::Tombstones {
        // The scan would miss those that are still waiting for their commit.
        context.store.sync()?;
    }
    let should_stop = || job.stop.load(Ordering::Acquire) || context.drain.is_draining();
    let records_per_second = context.limits.trim_records_per_second.max(1);
    let (mut cpu_time_before, mut n_before, mut resume_at) = (thread_time(), 0, Instant::now());
    let trimmed =
        context.store.delete_ranges(&job.ranges, job.max_version, job.kind, |trimmed| {
            let work = thread_time().saturating_sub(cpu_time_before);
            let pause_until = Instant::now() + context.throttle.pause_after(Task::Trim, work);
            let min_delay_us =
                (trimmed.n_records - n_before).saturating_mul(1_000_000) / records_per_second;
            resume_at = pause_until.max(resume_at + Duration::from_micros(min_delay_us));
            while !should_stop() {
                let pause = resume_at.saturating_duration_since(Instant::now());
                if pause.is_zero() {
                    (cpu_time_before, n_before) = (thread_time(), trimmed.n_records);
                    return true;
                }
                shell::blocking::sleep(pause.min(STOP_POLL_INTERVAL));
            }
            false
        })?;
    if job.kind == TrimKind::Records && trimmed.is_finished && trimmed.n_records > 0 {
        let now = context.clock.expiry_now().to_be_bytes();
        context.store.put_meta(MetaKey::TrimmedAt, now.to_vec().into())?;
    }
    Ok(trimmed)
}
