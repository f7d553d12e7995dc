//! Shell. Keeps the target's flushes in step with the records that it receives.

use anyhow::{Context as _, ensure};
use store::Flushes;
use tokio::sync::oneshot;

use super::Driver;
use crate::executor::{ControlRequest, DatabaseRequest};
use crate::store_work;

impl Driver {
    /// Fails while a flush from an earlier ownership of the ranges remains. The deletion of its
    /// records could miss some that arrive now, and after a data loss it could take newer ones.
    pub(super) async fn check_unflushed(&self) -> anyhow::Result<()> {
        let store = self.context.store.clone();
        let flushes = store_work::run(move || store.flushes()).await?;
        ensure!(
            flushes.restrict(&self.terms.ranges).is_empty(),
            "the target is still deleting flushed keys; the handoff will continue afterwards"
        );
        Ok(())
    }

    /// Makes the source's flushes durable. Call this after the last record has been applied, so
    /// that the deletion of the flushed ones finds them all.
    pub(super) async fn adopt_flushes(&self, flushes: &Flushes) -> anyhow::Result<()> {
        let flushes = flushes.restrict(&self.terms.ranges);
        self.context.clock.observe(flushes.max_version())?;
        let (written, batch) = oneshot::channel();
        let request = DatabaseRequest::AdoptFlushes { flushes, written };
        let _ = self.context.control.send(ControlRequest::Databases(request));
        let batch = batch.await.context("the shard is shutting down")?;
        store_work::durable(&self.context.store, batch).await;
        Ok(())
    }
}
