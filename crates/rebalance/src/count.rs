//! Shell. Counts keys on the shards, for the status, previews and the free-space check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ring::Move;
use shard_api::{Count, ShardAddresses, ShardClient};
use shell::clock::{Clock, SystemClock};
use tokio::sync::{Mutex, Semaphore, watch};

use crate::change::{moves_to, targets_without_space, with_members};
use crate::observe::Observation;
use crate::status::{ChangeError, MemberChange, Preview, PreviewMove, Status};

/// How many moves are counted at once. A large change has thousands, and each needs a connection.
const MAX_PARALLEL_COUNTS: usize = 64;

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
    ring_lock: Arc<Mutex<()>>,
    /// Serializes the scans for exact previews.
    scan_lock: Mutex<()>,
    /// Serializes estimates, which should not wait for a scan.
    sample_lock: Mutex<()>,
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
    let permits = Semaphore::new(MAX_PARALLEL_COUNTS);
    let counted = moves.into_iter().map(|one| async {
        let _permit = permits.acquire().await;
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
        let (by_shard, counted_at, ring_lock, scan_lock, sample_lock) = Default::default();
        let clock = SystemClock::new();
        Self { client, clock, by_shard, counted_at, ring_lock, scan_lock, sample_lock }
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
        let guard = Arc::clone(&self.ring_lock).lock_owned().await;
        let (observation, members) = (Arc::clone(observation), members.to_vec());
        let computed = shell::blocking::run(move || {
            // The work continues if the request is cancelled, so it must own the lock.
            let _guard = guard;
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
            true => (Precision::Estimate, self.sample_lock.lock().await),
            false => (Precision::Exact, self.scan_lock.lock().await),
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

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use ring::{RangeSet, RingRange};
    use shard_api::CountResponse;
    use tokio::sync::Barrier;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn a_cancelled_preview_keeps_its_turn_until_its_ring_is_computed() {
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build();
        runtime.unwrap().block_on(async {
            let (release, gate) = std::sync::mpsc::channel::<()>();
            tokio::task::spawn_blocking(move || gate.recv());
            let counter = Counter::new(ShardClient::new(TIMEOUT));
            assert!(counter.moves_of(&Arc::default(), &[]).now_or_never().is_none());
            assert!(counter.ring_lock.try_lock().is_err());
            drop(release);
            drop(counter.ring_lock.lock().await);
        });
    }

    #[tokio::test]
    async fn only_a_limited_number_of_moves_are_counted_at_once() {
        let limit = MAX_PARALLEL_COUNTS;
        let state = Arc::new((Semaphore::new(limit), Barrier::new(limit)));
        let count = move || {
            let state = Arc::clone(&state);
            async move {
                let _permit = state.0.try_acquire().expect("too many requests at once");
                state.1.wait().await;
                axum::Json(CountResponse { count: Count::default(), rest: RangeSet::default() })
            }
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = listener.local_addr().unwrap().to_string();
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(count)).into_future());

        let at = ShardAddresses { resp: String::new(), http, peer: String::new() };
        let ranges = [RingRange::FULL].into_iter().collect();
        let moves = vec![Move { source: "a".into(), target: "b".into(), ranges }; 2 * limit];
        let (client, addresses) = (ShardClient::new(TIMEOUT), [("a".to_owned(), at)].into());
        let counted = count_moves(&client, &addresses, moves, Precision::Exact).await;
        assert_eq!(counted.unwrap().len(), 2 * limit);
    }
}
