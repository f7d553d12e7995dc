//! Shell. Fills empty databases, which are closed to clients until they equal the backup (ADR 78).
//!
//! The order of the steps makes every crash recoverable: close, check, set the marker, write,
//! compare, finish the marker, open. Whatever is still closed is written and compared again.

use std::cell::RefCell;
use std::time::Duration;

use bulk::{Digest, Marker, MarkerState, SourceSettings, Write};
use planted::Bug;
use rdb::Item;
use ring::DatabaseSet;

use super::adopt::Occupancy;
use super::keys::renumber;
use super::target::{Step, Target};
use super::{MAX_PAUSE, MAX_PAUSE_IN_USE, Restored, Run};
use crate::error::Error;

/// What a restore holds while it writes.
struct Claim {
    /// Its marker, if it has the whole cluster.
    marker: Option<Marker>,
    /// The databases that get keys.
    filled: DatabaseSet,
    /// Those of them that are closed.
    closed: DatabaseSet,
    max_pause: Duration,
}

impl Run<'_> {
    /// Makes empty or partly restored databases equal to those of the backup.
    pub(super) async fn fill(&self, target: &Target) -> Result<Restored, Error> {
        let step = target.step(self.source()).map_err(Error::Target)?;
        if step == Step::AlreadyFinished {
            let restored = Box::pin(self.confirm()).await?;
            if self.options.replace_libraries {
                self.load_libraries().await?;
            }
            return Ok(restored);
        }
        match Box::pin(self.claim_and_write(target, step)).await {
            Ok(()) => Ok(self.result()),
            // A concurrent run of the same restore has finished first.
            Err(
                Error::Target(_)
                | Error::Mismatch { .. }
                | Error::Cluster(bulk::Error::Occupied(_)),
            ) if step == Step::Write
                && target.marker != Some(self.source().marker(MarkerState::Finished))
                && self.has_marker(MarkerState::Finished).await? =>
            {
                let restored = Box::pin(self.confirm()).await?;
                self.cluster.reopen(self.closed().await?).await?;
                Ok(restored)
            }
            Err(cause) => Err(Box::pin(self.explain(cause)).await),
        }
    }

    /// Checks a restore that another run has finished. Its marker outlives changes by clients.
    async fn confirm(&self) -> Result<Restored, Error> {
        let filled = Box::pin(self.take_inventory()).await?.databases();
        let start_ms = self.cluster.now_ms().await?;
        let expected = self.digest("checking", start_ms, &async |_: &[Write]| Ok(())).await?;
        let selected = self.check_equality(filled, &expected, start_ms, MAX_PAUSE_IN_USE).await?;
        let all = self.backup.manifest.summary().keys;
        let keys = if self.options.databases.is_all() { all } else { selected };
        Ok(Restored { keys, already_finished: true, ..self.result() })
    }

    async fn claim_and_write(&self, target: &Target, step: Step) -> Result<(), Error> {
        let running = self.source().marker(MarkerState::Running);
        let is_resumed = target.marker.as_ref() == Some(&running);
        let written = if is_resumed { DatabaseSet::ALL } else { DatabaseSet::EMPTY };
        let closed = if planted::is(Bug::RestoreAdmitsClients) {
            DatabaseSet::EMPTY
        } else {
            self.cluster.close(self.possibly_filled(), self.source().closure(), written).await?
        };
        let (marker, max_pause) = match step {
            Step::Write => (Some(running), MAX_PAUSE),
            _ => (None, MAX_PAUSE_IN_USE),
        };
        let mut claim = Claim { marker, filled: closed, closed, max_pause };
        let settings = match Box::pin(self.begin(target, &mut claim)).await {
            Ok(settings) => settings,
            Err(refusal) => {
                if !self.has_marker(MarkerState::Running).await? {
                    let closed = self.closed().await?;
                    self.cluster.reopen(self.cluster.empty_among(closed).await?).await?;
                }
                return Err(refusal);
            }
        };
        let start_ms = self.cluster.now_ms().await?;
        let write = async |batch: &[Write]| {
            self.check_claim(&claim).await?;
            self.write(batch).await
        };
        let expected = self.digest("restoring", start_ms, &write).await?;
        self.check_claim(&claim).await?;
        self.adopt_after_keys(&settings).await?;
        self.check_equality(claim.filled, &expected, start_ms, claim.max_pause).await?;
        // A flush during the comparison must not leave the record of a restore.
        self.check_claim(&claim).await?;
        require_claim(claim.marker.is_none() || self.finish().await?)?;
        Ok(self.cluster.reopen(claim.closed).await?)
    }

    /// Takes the steps between closing the databases and writing to them.
    async fn begin(&self, target: &Target, claim: &mut Claim) -> Result<SourceSettings<'_>, Error> {
        let inventory = Box::pin(self.take_inventory()).await?;
        claim.filled = inventory.databases();
        self.cluster.reopen(claim.closed - claim.filled).await?;
        claim.closed = claim.closed & claim.filled;
        let occupancy = if claim.marker.is_some() { Occupancy::Vacant } else { Occupancy::InUse };
        let settings = Box::pin(self.prepare(&inventory, occupancy, claim.max_pause)).await?;
        if let Some(running) = &claim.marker {
            require_claim(self.cluster.set_marker(target.marker.as_ref(), running).await?)?;
            // Another restore may have been interrupted before it had claimed the cluster.
            let closures = self.cluster.closures().await?;
            let others = closures.matching(|_| true) - closures.of(self.source().closure());
            self.cluster.reopen(self.cluster.empty_among(others).await?).await?;
        }
        Ok(settings)
    }

    /// The target databases, without those for which the manifest counts no keys.
    fn possibly_filled(&self) -> DatabaseSet {
        let may_have_keys = |target: &u8| {
            let source = self.options.databases.source((*target).into());
            source.is_some_and(|it| self.backup.manifest.database_keys.get(it as usize) != Some(&0))
        };
        DatabaseSet::ALL.iter().filter(may_have_keys).collect()
    }

    /// Like [`Self::read`], and returns the digest of the selected databases.
    async fn digest(
        &self,
        phase: &'static str,
        start_ms: u64,
        consume: &impl AsyncFn(&[Write]) -> Result<(), Error>,
    ) -> Result<Digest, Error> {
        let databases = self.options.databases.clone();
        let add = move |digest: &mut Digest, item| match renumber(item, &databases) {
            Some(Item::Entry(entry)) => digest.add(&entry),
            Some(Item::Part(part)) => digest.add_part(&part),
            _ => {}
        };
        let total = RefCell::new(Digest::new(start_ms));
        let read = async |rdb, digest: Digest| {
            total.borrow_mut().merge(&digest);
            self.for_each_batch(rdb, consume).await
        };
        Box::pin(self.backup.for_each_chunk(
            phase,
            self.progress,
            add,
            Digest::new(start_ms),
            read,
        ))
        .await?;
        Ok(total.into_inner())
    }

    /// Fails once the claim is lost. After another run has finished, this one would undo what
    /// clients delete.
    async fn check_claim(&self, claim: &Claim) -> Result<(), Error> {
        require_claim(claim.marker.is_none() || self.cluster.marker().await? == claim.marker)?;
        require_claim(claim.closed.is_empty() || (claim.closed - self.closed().await?).is_empty())
    }

    /// The databases that are closed for this restore.
    async fn closed(&self) -> Result<DatabaseSet, Error> {
        Ok(self.cluster.closures().await?.of(self.source().closure()))
    }

    /// Adds to an error how to go on, if databases stay closed.
    async fn explain(&self, cause: Error) -> Error {
        let databases = match cause {
            // Asking would take as long again.
            Error::Cluster(bulk::Error::Unavailable { .. }) => self.possibly_filled(),
            _ => self.closed().await.unwrap_or_default(),
        };
        if databases.is_empty() || matches!(cause, Error::NotColocated(_)) {
            return cause;
        }
        Error::Unfinished { cause: Box::new(cause), id: self.source().to_string(), databases }
    }
}

fn require_claim(is_held: bool) -> Result<(), Error> {
    const LOST: &str = "another restore, an import or a flush has changed the cluster; find out \
                        who else is using it, or restore into a new cluster";
    is_held.then_some(()).ok_or_else(|| Error::Target(LOST.to_owned()))
}
