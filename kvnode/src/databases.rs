//! Shell. The background tasks that delete flushed records, and index small databases (ADR 38).

use std::sync::Arc;
use std::time::Duration;

use commands::collection::Head;
use ring::{DatabaseSet, PageRange};
use shell::drain::DrainToken;
use store::{Flushes, Pass, RecordKey, Reindexing, Store, StoreError, Task};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::executor::{ControlRequest, ControlSender, DatabaseRequest};
use crate::store_work;

/// Pause between two checks for work.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Pause after an error. It is long because unreadable data may stay unreadable.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// Limits the pause after a step, which may have waited for a commit.
const MAX_STEP_PAUSE: Duration = Duration::from_millis(100);

/// The inputs and outputs of a task.
pub(crate) struct Upkeep {
    pub(crate) store: Store,
    pub(crate) requests: ControlSender,
    pub(crate) drain: DrainToken,
}

impl Upkeep {
    /// Deletes flushed records and then has their flushes forgotten, until the drain signal.
    pub(crate) async fn purge_flushed(self) {
        let mut purged = Flushes::default();
        while self.pause(ROUND_PAUSE).await.is_some() {
            purged = self.purge_round(purged).await.unwrap_or_default();
        }
    }

    /// Builds and drops indexes as the sizes of the databases change, until the drain signal.
    pub(crate) async fn maintain_indexes(self) {
        // Unknown at first, because an interrupted change may have left entries behind.
        let mut indexed = None;
        while self.pause(ROUND_PAUSE).await.is_some() {
            let wanted = self.request(|wanted| DatabaseRequest::PlanIndexes { wanted }).await;
            if let Some(wanted) = wanted.flatten().filter(|wanted| indexed != Some(*wanted)) {
                indexed = self.reindex(wanted).await.map(|()| wanted);
            }
        }
    }

    /// Takes and returns the flushes whose records are known to have been deleted.
    async fn purge_round(&self, purged: Flushes) -> Option<Flushes> {
        let retire =
            |remaining| DatabaseRequest::RetireFlushes { purged: purged.clone(), remaining };
        let (remaining, batch) = self.request(retire).await?;
        let due = Arc::new(remaining.subtract(&purged));
        let passes: Vec<_> =
            due.scopes().map(|(scope, ranges)| Pass::new(scope, &ranges)).collect();
        for pass in passes {
            tokio::select! {
                biased;
                () = self.drain.signaled() => return None,
                () = store_work::durable(&self.store, batch) => {}
            }
            self.purge(pass, &due).await?;
        }
        Some(remaining)
    }

    async fn purge(&self, mut pass: Pass, flushes: &Arc<Flushes>) -> Option<()> {
        while !pass.is_finished() {
            let flushes = Arc::clone(flushes);
            let step = self.step("cannot delete flushed keys", move |store| {
                let mut pages = Vec::new();
                store.purge_step(&mut pass, &flushes, |key, header| {
                    if header.kind.is_tree() {
                        pages.extend(pages_of(store, key));
                    }
                })?;
                Ok((pass, pages))
            });
            let (advanced, pages) = step.await?;
            pass = advanced;
            if !pages.is_empty() {
                self.request(|done| DatabaseRequest::Nominate { pages, done }).await?;
            }
        }
        Some(())
    }

    async fn reindex(&self, wanted: DatabaseSet) -> Option<()> {
        let mut reindexing = Reindexing::new(wanted);
        while !reindexing.is_finished() {
            let step =
                move |store: &Store| store.reindex_step(&mut reindexing).map(|()| reindexing);
            reindexing = self.step("cannot index the small databases", step).await?;
        }
        tracing::debug!(databases = ?wanted, "indexed the small databases");
        Some(())
    }

    /// Runs blocking work, and then pauses. Returns `None` after an error, and at shutdown.
    async fn step<T: Send + 'static>(
        &self,
        failure: &str,
        work: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Option<T> {
        let store = self.store.clone();
        let started = Instant::now();
        let result = store_work::run(move || work(&store)).await;
        let pause = self.store.pacer().pause_after(Task::Databases, started.elapsed());
        self.pause(pause.min(MAX_STEP_PAUSE)).await?;
        if let Err(error) = &result {
            tracing::warn!(%error, "{failure}; retrying");
            self.pause(RETRY_PAUSE).await?;
        }
        result.ok()
    }

    /// Returns `None` if the data thread has exited.
    async fn request<T>(
        &self,
        build: impl FnOnce(oneshot::Sender<T>) -> DatabaseRequest,
    ) -> Option<T> {
        let (sender, response) = oneshot::channel();
        let _ = self.requests.send(ControlRequest::Databases(build(sender)));
        response.await.ok()
    }

    /// Returns `None` if shutdown starts first.
    async fn pause(&self, duration: Duration) -> Option<()> {
        timeout(duration, self.drain.signaled()).await.err().map(drop)
    }
}

/// The store reports a failed read itself, so here it only delays the collection of the pages.
fn pages_of(store: &Store, key: &RecordKey) -> Option<PageRange> {
    let head = store.get(key).ok()?.filter(|record| record.kind.is_tree())?.value?;
    Head::decode(&head).ok()?.pages(key)
}
