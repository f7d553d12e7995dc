//! Shell. Counts keys on the shards, for the status, previews and the free-space check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ring::Move;
use shard_api::{Count, ShardAddresses, ShardClient};
use shell::clock::{Clock, SystemClock};
use tokio::sync::{Mutex, watch};

use crate::change::{moves_to, targets_without_space, with_members};
use crate::observe::Observation;
use crate::status::{ChangeError, MemberChange, Preview, PreviewMove, Status};

/// Counts keys on behalf of clients. Concurrent requests share a count or take turns, which bounds
/// the load on the shards.
pub(crate) struct Counter {
    client: ShardClient,
    clock: SystemClock,
    /// The most recent count of each shard.
    pub(crate) by_shard: watch::Sender<BTreeMap<String, Count>>,
    /// The monotonic time of that count. Locked while counting.
    counted_at: Mutex<Option<Duration>>,
    /// Serializes the ring computations for previews.
    ring_lock: Mutex<()>,
    /// Serializes the scans for exact previews.
    scan_lock: Mutex<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precision {
    /// Scans every record.
    Exact,
    /// Extrapolates from a sample, so the time taken does not depend on the amount of data.
    Estimate,
}

/// Counts the data of each move at its source.
pub(crate) async fn count_moves(
    client: &ShardClient,
    addresses: &BTreeMap<String, ShardAddresses>,
    moves: Vec<Move>,
    precision: Precision,
) -> Result<Vec<(Move, Count)>, String> {
    let counted = moves.into_iter().map(|one| async {
        let address = addresses.get(&one.source).map_or("", |addresses| &addresses.http);
        let count = match precision {
            Precision::Exact => client.count(address, one.ranges.clone()).await,
            Precision::Estimate => client.estimate(address, one.ranges.clone()).await,
        };
        match count {
            Ok(count) => Ok((one, count)),
            Err(error) => Err(format!("cannot count the keys on {}: {error}", one.source)),
        }
    });
    try_join_all(counted).await
}

impl Counter {
    pub(crate) fn new(client: ShardClient) -> Self {
        let (by_shard, counted_at, ring_lock, scan_lock) = Default::default();
        Self { client, clock: SystemClock::new(), by_shard, counted_at, ring_lock, scan_lock }
    }

    /// Recounts each shard's keys and bytes, unless the last count is more recent than `max_age`.
    pub(crate) async fn recount(&self, observation: &Observation, max_age: Duration) {
        // Read the clock first, so that requests that queue up behind a slow count share the next.
        let requested_at = self.clock.monotonic();
        let mut counted_at = self.counted_at.lock().await;
        if counted_at.is_some_and(|last| requested_at < last.saturating_add(max_age)) {
            return;
        }
        let started_at = self.clock.monotonic();
        let counted = join_all(observation.observed.states.iter().map(|(name, state)| async {
            let address = &observation.addresses.get(name)?.http;
            let count = self.client.count(address, state.owned.ranges()).await.ok()?;
            Some((name.clone(), count))
        }));
        self.by_shard.send_replace(counted.await.into_iter().flatten().collect());
        *counted_at = Some(started_at);
    }

    /// Copies the most recent counts into `status`.
    pub(crate) fn fill_in(&self, status: &mut Status) {
        let by_shard = self.by_shard.borrow();
        for shard in &mut status.shards {
            if let Some(count) = by_shard.get(&shard.name) {
                (shard.keys, shard.bytes) = (count.keys, count.bytes);
            }
        }
    }

    /// Computes the moves that a ring of `members` would require. This takes seconds of CPU time
    /// for large rings, so it runs on a blocking thread, one request at a time.
    async fn moves_of(
        &self,
        observation: &Arc<Observation>,
        members: &[String],
    ) -> Result<Vec<Move>, ChangeError> {
        let _guard = self.ring_lock.lock().await;
        let (observation, members) = (Arc::clone(observation), members.to_vec());
        let computed = shell::blocking::run(move || {
            let document = observation.document.clone().ok_or(ChangeError::Starting)?;
            let next = with_members(document, &members, &observation.observed)?;
            Ok(moves_to(&next, &observation.observed)?)
        });
        computed.await.unwrap_or(Err(ChangeError::Starting))
    }

    /// Reports what a change to these members would move, and what would block it.
    pub(crate) async fn preview(
        &self,
        observation: &Arc<Observation>,
        members: Vec<String>,
        estimate: bool,
    ) -> Result<Preview, ChangeError> {
        let document = observation.document.as_ref().ok_or(ChangeError::Starting)?;
        let moves = self.moves_of(observation, &members).await?;
        let current = document.members.iter().map(|one| one.name.clone()).collect();
        let change = MemberChange::between(current, members);
        let unreachable = observation.observed.unreachable.iter();
        let mut preview = Preview {
            from: change.from.len(),
            to: change.to.len(),
            joining: change.joining,
            leaving: change.leaving,
            refused: unreachable
                .map(|(name, reason)| format!("{name} is unreachable: {reason}"))
                .collect(),
            ..Preview::default()
        };
        let (precision, _guard) = match estimate {
            true => (Precision::Estimate, None),
            false => (Precision::Exact, Some(self.scan_lock.lock().await)),
        };
        match count_moves(&self.client, &observation.addresses, moves, precision).await {
            Ok(counted) => {
                preview.refused.extend(targets_without_space(&counted, &observation.observed));
                preview.keys = counted.iter().map(|(_, count)| count.keys).sum();
                preview.bytes = counted.iter().map(|(_, count)| count.bytes).sum();
                let moves = counted.into_iter().map(|(one, count)| PreviewMove {
                    ring_share: one.ranges.share(),
                    source: one.source,
                    target: one.target,
                    keys: count.keys,
                    bytes: count.bytes,
                });
                preview.moves = moves.collect();
            }
            Err(message) => preview.refused.push(message),
        }
        Ok(preview)
    }
}
