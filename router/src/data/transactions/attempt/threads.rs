//! Shell. Chooses the thread on which a rehearsal continues.

use std::sync::Arc;
use std::sync::mpsc::channel;

use runner::{Progress, Rehearsal, Scripts};
use shell::blocking;
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::{AbortReason, Attempt, internal_error};
use crate::data::transactions::cause::Cause;
use crate::data::transactions::memory::Reservation;

/// While no thread is free for waiting, a request goes on guessing for up to this many rounds.
const MAX_SOLO_ROUNDS: usize = 1_000;

impl Attempt<'_, '_> {
    /// Runs a rehearsal until it needs a round or is done.
    pub(super) async fn advance(
        &self,
        mut rehearsal: Rehearsal,
        memory: &mut Reservation,
    ) -> Result<(Rehearsal, Progress), AbortReason> {
        let budget = &self.service.thread.router.budget;
        let permit = match rehearsal.n_solo_rounds() {
            0 => None,
            1..MAX_SOLO_ROUNDS => budget.waiting_rehearsals.try_acquire().ok(),
            _ => Some(Box::pin(self.queue_for(&budget.waiting_rehearsals)).await?),
        };
        if permit.is_none()
            && let Some(progress) = rehearsal.run_briefly(&mut self.service.scripts.borrow_mut())
        {
            return Ok((rehearsal, progress));
        }
        if self.batch.is_mixed {
            Err(AbortReason::Slow)
        } else if permit.is_some() {
            Box::pin(self.run_waiting(rehearsal, memory)).await
        } else {
            Box::pin(self.run_long(rehearsal)).await
        }
    }

    async fn queue_for<'a>(
        &self,
        threads: &'a Semaphore,
    ) -> Result<SemaphorePermit<'a>, AbortReason> {
        let permit = timeout(self.service.thread.retry_timeout(), threads.acquire()).await;
        permit.ok().and_then(Result::ok).ok_or(AbortReason::Retry(Cause::Overloaded))
    }

    /// Continues a rehearsal that takes too long for a thread that serves clients.
    async fn run_long(
        &self,
        mut rehearsal: Rehearsal,
    ) -> Result<(Rehearsal, Progress), AbortReason> {
        let _permit = self.queue_for(&self.service.thread.router.budget.long_rehearsals).await?;
        let supervisor = Arc::clone(&self.service.thread.router.supervisor);
        let running = blocking::run(move || {
            let progress = rehearsal.run(&mut Scripts::new(supervisor), None);
            (rehearsal, progress)
        });
        running.await.map_err(|_| internal_error())
    }

    /// Continues a rehearsal on a thread that waits for each round, and runs those rounds.
    async fn run_waiting(
        &self,
        mut rehearsal: Rehearsal,
        memory: &mut Reservation,
    ) -> Result<(Rehearsal, Progress), AbortReason> {
        let (asking, mut asked) = unbounded_channel();
        let (answering, answered) = channel();
        let supervisor = Arc::clone(&self.service.thread.router.supervisor);
        let running = blocking::run(move || {
            let fetch = |needs, held_bytes| {
                asking.send((needs, held_bytes)).ok()?;
                blocking::receive(&answered).ok()
            };
            let progress = rehearsal.run(&mut Scripts::new(supervisor), Some(&fetch));
            (rehearsal, progress)
        });
        // A failure closes both channels, which stops the script.
        let serving = async move {
            while let Some((needs, held_bytes)) = asked.recv().await {
                let responses = self.round(needs, held_bytes, None, memory).await?;
                answering.send(responses).map_err(|_| internal_error())?;
            }
            Ok(())
        };
        let (result, served) = tokio::join!(running, serving);
        served.and_then(|()| result.map_err(|_| internal_error()))
    }
}
