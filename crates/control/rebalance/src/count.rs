//! Shell. Counts keys on the shards, for the status, previews and the free-space check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use capacity::Sites;
use futures_util::future::{join, join_all, try_join_all};
use ring::{Move, RingDocument};
use shard_api::{Count, ShardAddresses, ShardClient};
use shell::clock::{Clock, SystemClock};
use tokio::sync::{Mutex, Semaphore, watch};

use crate::balance::{self, LoadHistory, Measurement, Shares};
use crate::change::{check_space, moves_to, with_members};
use crate::observe::Observation;
use crate::profiles;
use crate::space::Space;
use crate::status::{
    ChangeError, KeyCount, MemberChange, OversizedSlot, Preview, PreviewMove, Status, is_large,
};
use crate::view::assignment_of;

/// How many moves are counted at once. A large change has thousands, and each needs a connection.
const MAX_PARALLEL_COUNTS: usize = 64;

/// Counts keys on behalf of clients. Concurrent requests share a count or take turns, which bounds
/// the load on the shards.
pub(crate) struct Counter {
    client: ShardClient,
    clock: SystemClock,
    /// The mean size of the shards below which their sizes are not balanced, in bytes.
    min_bytes: u64,
    /// The result of the most recent complete measurement.
    pub(crate) oversized_slots: watch::Sender<Vec<OversizedSlot>>,
    /// The load of the last day. Only a coordinator takes samples.
    pub(crate) history: watch::Sender<LoadHistory>,
    pub(crate) sites: watch::Sender<Sites>,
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

#[derive(Clone, Copy, Debug)]
pub(crate) enum Precision<'a> {
    /// Scans every record.
    Exact,
    /// Extrapolates from a sample, so the time taken does not depend on the amount of data.
    /// That fails for the bytes of uneven data, so those come from any measurement.
    Estimate(Option<&'a Measurement>),
}

/// Counts the data of each move at its source.
pub(crate) async fn count_moves(
    client: &ShardClient,
    addresses: &BTreeMap<String, ShardAddresses>,
    moves: Vec<Move>,
    precision: Precision<'_>,
) -> Result<Vec<(Move, Count)>, String> {
    let permits = Semaphore::new(MAX_PARALLEL_COUNTS);
    let counted = moves.into_iter().map(|one| async {
        let _permit = permits.acquire().await;
        let address = addresses.get(&one.source).map_or("", |addresses| &addresses.http);
        let count = match precision {
            Precision::Exact => client.count(address, one.ranges.clone()).await,
            Precision::Estimate(measured) => {
                let sampled = client.estimate(address, one.ranges.clone()).await;
                let bytes = measured.and_then(|measured| measured.uneven_bytes_of(&one));
                sampled.map(|count| Count { bytes: bytes.unwrap_or(count.bytes), ..count })
            }
        };
        match count {
            Ok(count) => Ok((one, count)),
            Err(error) => Err(format!("cannot count the keys on {}: {error}", one.source)),
        }
    });
    try_join_all(counted).await
}

impl Counter {
    pub(crate) fn new(client: ShardClient, min_bytes: u64) -> Self {
        Self {
            client,
            clock: SystemClock::new(),
            min_bytes,
            oversized_slots: watch::Sender::default(),
            history: watch::Sender::default(),
            sites: watch::Sender::default(),
            by_shard: watch::Sender::default(),
            counted_at: Mutex::default(),
            ring_lock: Arc::default(),
            scan_lock: Mutex::default(),
            sample_lock: Mutex::default(),
        }
    }

    /// Recounts the keys and bytes of each shard that is not [large](is_large), unless the last
    /// count is more recent than `max_age`.
    pub(crate) async fn recount(&self, observation: &Observation, max_age: Duration) {
        // Read the clock first, so that requests that queue up behind a slow count share the next.
        let requested_at = self.clock.monotonic();
        let mut counted_at = self.counted_at.lock().await;
        if counted_at.is_some_and(|last| requested_at < last.saturating_add(max_age)) {
            return;
        }
        let started_at = self.clock.monotonic();
        let small = observation.observed.states.iter().filter(|(_, state)| !is_large(state.usage));
        let counted = join_all(small.map(|(name, state)| async {
            let address = &observation.addresses.get(name)?.http;
            let count = self.client.count(address, state.owned.ranges()).await.ok()?;
            Some((name.clone(), count))
        }));
        // A shard that does not respond is reported elsewhere.
        let (counted, _) = join(counted, self.measure(observation, false)).await;
        self.by_shard.send_replace(counted.into_iter().flatten().collect());
        *counted_at = Some(started_at);
    }

    /// Copies the most recent counts into `status`.
    pub(crate) fn fill_in(&self, status: &mut Status) {
        status.balance.oversized_slots.clone_from(&self.oversized_slots.borrow());
        let by_shard = self.by_shard.borrow();
        for shard in &mut status.shards {
            if let Some(count) = by_shard.get(&shard.name) {
                shard.count = Some(KeyCount { keys: count.keys, bytes: count.bytes });
            }
        }
    }

    /// Measures the shards as [`profiles::measure`] does, and notes the oversized slots.
    pub(crate) async fn measure(
        &self,
        observation: &Observation,
        is_fresh: bool,
    ) -> Result<Option<Measurement>, String> {
        let measured =
            profiles::measure(&self.client, observation, self.min_bytes, is_fresh).await?;
        let complete = measured.as_ref().filter(|it| it.is_complete());
        if let Some((measured, document)) = complete.zip(observation.document.as_ref()) {
            self.oversized_slots.send_replace(measured.oversized_slots(document));
        }
        Ok(measured)
    }

    /// The space on the volumes, for a change to the members of `next`.
    pub(crate) fn space(&self, observation: &Observation, next: &RingDocument) -> Space {
        Space::new(&observation.observed, next, &self.sites.borrow())
    }

    /// Computes the document that a change to `members` would commit, or else a balance. This takes
    /// seconds of CPU time for large rings, so it runs on a blocking thread, one request at a time.
    async fn document_with(
        &self,
        observation: &Arc<Observation>,
        members: Option<Vec<String>>,
        measured: Option<Arc<Measurement>>,
    ) -> Result<RingDocument, ChangeError> {
        let guard = Arc::clone(&self.ring_lock).lock_owned().await;
        let observation = Arc::clone(observation);
        let sites = self.sites.borrow().clone();
        let computed = shell::blocking::run(move || {
            // The work continues if the request is cancelled, so it must own the lock.
            let _guard = guard;
            let document = observation.document.clone().ok_or(ChangeError::Starting)?;
            let measured = measured.filter(|_| balance::check_supported(&document).is_ok());
            let space = |next: &RingDocument| Space::new(&observation.observed, next, &sites);
            let Some(members) = members else {
                let next = measured.and_then(|measured| {
                    balance::improve(&document, &measured, &space(&document), Shares::Any)
                });
                return Ok(next.unwrap_or(document));
            };
            let next = with_members(document.clone(), &members, &observation.observed)?;
            Ok(match measured.filter(|_| next != document) {
                Some(measured) => balance::for_new_members(next.clone(), &measured, &space(&next)),
                None => next,
            })
        });
        computed.await.unwrap_or(Err(ChangeError::Starting))
    }

    /// Reports what a change to these members would move, and what would block it. Without members,
    /// reports on a balance of the present ones. If any shard is large, it is always an estimate.
    pub(crate) async fn preview(
        &self,
        observation: &Arc<Observation>,
        members: Option<Vec<String>>,
        estimate: bool,
    ) -> Result<Preview, ChangeError> {
        let Observation { document, addresses, observed } = &**observation;
        let document = document.as_ref().ok_or(ChangeError::Starting)?;
        let current: Vec<String> = document.members.iter().map(|one| one.name.clone()).collect();
        let change = MemberChange::between(current.clone(), members.clone().unwrap_or(current));
        let unreachable = observed.unreachable.iter();
        let mut refused: Vec<String> =
            unreachable.map(|(name, reason)| format!("{name} is unreachable: {reason}")).collect();
        let unsupported = balance::check_supported(document).err().filter(|_| members.is_none());
        refused.extend(unsupported.map(|error| error.to_string()));

        let estimate = estimate || observed.states.values().any(|state| is_large(state.usage));
        let _guard = if estimate { &self.sample_lock } else { &self.scan_lock }.lock().await;
        let measured = self.measure(observation, true).await;
        let measured = measured.map_err(|message| refused.push(message)).ok().flatten();
        let measured = measured.map(|measured| Arc::new(self.history.borrow().filled_in(measured)));
        let next = self.document_with(observation, members, measured.clone()).await?;
        let mut preview =
            Preview { from: change.from.len(), to: change.to.len(), refused, ..Preview::default() };
        let space = self.space(observation, &next);
        preview.warnings = self.space(observation, document).layout.risks_of(&change.to);
        preview.warnings.extend(space.layout.advice());
        if let Some(measured) = &measured {
            let assignment = assignment_of(Some(&next));
            let skew = balance::skew_warning(balance::ring_shares(&assignment).into_iter());
            preview.warnings.extend(skew.filter(|_| next.has_chosen_tokens()));
            preview.volumes = space.compare(observed, measured.sizes(&assignment));
            // The forecast leaves out garbage and logs, which stay if nothing moves.
            if assignment == *measured.ownership() {
                let kept = preview.volumes.iter_mut();
                for volume in kept.filter(|it| it.replicas_before == it.replicas_after) {
                    volume.used_bytes_after = volume.used_bytes_before;
                }
            }
            let names: Vec<&String> = change.from.iter().chain(&change.joining).collect();
            preview.shards = measured.compare(&assignment, &names);
            preview.oversized_slots = measured.oversized_slots(&next);
        }
        let precision =
            if estimate { Precision::Estimate(measured.as_deref()) } else { Precision::Exact };
        match count_moves(&self.client, addresses, moves_to(&next, observed)?, precision).await {
            Ok(counted) => {
                let is_scale_in = preview.to < preview.from;
                let obstacles = check_space(
                    &next,
                    observed,
                    &counted,
                    measured.as_deref(),
                    &space,
                    is_scale_in,
                );
                preview.refused.extend(obstacles.reasons());
                preview.keys = counted.iter().map(|(_, count)| count.keys).sum();
                preview.bytes = counted.iter().map(|(_, count)| count.bytes).sum();
                preview.moves = counted.into_iter().map(preview_of_move).collect();
            }
            Err(message) => {
                preview.refused.push(message);
                preview.is_partial = true;
            }
        }
        preview.is_partial |= !observed.unreachable.is_empty();
        preview.estimated = estimate;
        Ok(Preview { joining: change.joining, leaving: change.leaving, ..preview })
    }
}

fn preview_of_move((one, count): (Move, Count)) -> PreviewMove {
    PreviewMove {
        ring_share: one.ranges.share(),
        source: one.source,
        target: one.target,
        keys: count.keys,
        bytes: count.bytes,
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
            let counter = Counter::new(ShardClient::new(TIMEOUT), 0);
            assert!(counter.document_with(&Arc::default(), None, None).now_or_never().is_none());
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
