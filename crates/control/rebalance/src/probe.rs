//! Shell. Carries out the steps of [`crate::colocation`], and probes the shards for keys.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::try_join_all;
use ring::{ClusterVersion, DatabaseSet, Point};
use shard_api::TagStep;
use shell::clock::Clock as _;

use crate::colocation::{Colocation, Refused};
use crate::driver::Driver;
use crate::store::RingStore;

/// The minimum pause before a database that was not empty is probed again.
const MIN_PROBE_PAUSE: Duration = Duration::from_secs(1);
/// The pause is also this many times as long as the probe, which may have read most of the data.
const PROBE_PAUSE_FACTOR: u32 = 10;

impl<S: RingStore> Driver<S> {
    fn colocation(&self) -> Option<Colocation<'_>> {
        Some(Colocation { document: self.document.as_ref()?, desired: self.desired.colocated })
    }

    /// Takes the next step towards the desired colocation, and returns whether there was one. The
    /// cluster must have converged.
    pub(crate) async fn colocate(&mut self) -> Result<bool, Vec<String>> {
        let Some(document) =
            self.document.clone().filter(|ring| ring.version() >= ClusterVersion::V0_2)
        else {
            return Ok(false);
        };
        let colocation = Colocation { document: &document, desired: self.desired.colocated };
        let (databases, started_at) = (colocation.to_probe(), self.shared.clock.monotonic());
        let is_paused = databases == self.refused.databases && started_at < self.refused.retry_at;
        if is_paused && document.closed_databases.is_empty() {
            return Ok(false);
        }
        self.refused.databases = self.refused.databases & colocation.changing();
        let mut empty = DatabaseSet::EMPTY;
        if !databases.is_empty() {
            let probed = self.find_empty(databases, document.epoch).await;
            let now = self.shared.clock.monotonic();
            let pause = (now.saturating_sub(started_at) * PROBE_PAUSE_FACTOR).max(MIN_PROBE_PAUSE);
            empty = probed.clone().unwrap_or_default();
            self.refused = Refused {
                databases: databases - empty,
                error: probed.err(),
                retry_at: now + pause,
            };
        }
        let Some(next) = colocation.next(empty) else { return Ok(false) };
        self.commit(next).await.map(|()| true)
    }

    /// Returns those of `databases` in which no shard has a key.
    async fn find_empty(
        &mut self,
        databases: DatabaseSet,
        ring_epoch: u64,
    ) -> Result<DatabaseSet, String> {
        let owners = self.owners();
        let shards: BTreeSet<&str> = owners.iter().map(|(_, (_, owner))| &*owner.name).collect();
        let found = try_join_all(shards.into_iter().map(|shard| self.probe(shard, databases)));
        let empty = found.await?.into_iter().fold(databases, |all, empty| all & empty);
        // A handoff could have moved keys past the probe, and a delayed proposal could have opened
        // the database.
        self.poll().await;
        let mut states = self.observation.observed.states.values();
        let is_complete = owners.ranges().complement().is_empty();
        if !is_complete || self.owners() != owners || states.any(|it| it.ring_epoch > ring_epoch) {
            return Err("the ring changed while it was searched for keys; retrying".to_owned());
        }
        Ok(empty)
    }

    /// Returns those of `databases` in which one shard has no key.
    async fn probe(&self, shard: &str, mut databases: DatabaseSet) -> Result<DatabaseSet, String> {
        let mut next = Some(Point::MIN);
        while let Some(from) = next.filter(|_| !databases.is_empty()) {
            let response = self.send_tag_step(shard, TagStep::Probe { databases, from }).await?;
            (databases, next) = (databases - response.occupied, response.next);
        }
        Ok(databases)
    }

    /// Returns a message for each refused change of colocation, and whether any other is pending.
    pub(crate) fn colocation_status(&self) -> (Vec<String>, bool) {
        let Some(colocation) = self.colocation() else { return Default::default() };
        let changing = colocation.changing();
        let (refused, cause) = match colocation.obstacle() {
            Some(obstacle) => (changing, Some(obstacle)),
            None => (changing & self.refused.databases, self.refused.error.as_deref()),
        };
        let pending = (changing - refused) | colocation.document.closed_databases;
        let refusals = refused.iter().map(|database| colocation.refusal(database, cause));
        (refusals.collect(), !pending.is_empty())
    }
}
