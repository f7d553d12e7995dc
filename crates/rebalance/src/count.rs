//! Shell. Counts keys on the shards, for the status, previews and the free-space check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ring::Move;
use shard_api::{Count, ShardAddresses, ShardClient};
use shell::clock::Clock;

use crate::change::{moves_to, targets_without_space, with_members};
use crate::shared::{Counts, Observation, Shared};
use crate::status::{ChangeError, MemberChange, Preview, PreviewMove};

/// Recounts each shard's keys and bytes, unless the last count is more recent than `max_age`.
pub(crate) async fn count_shards(shared: &Shared, max_age: Duration) {
    let _guard = shared.count_lock.lock().await;
    let now = shared.clock.monotonic();
    let last = shared.counts.borrow().counted_at;
    if last.is_some_and(|last| now.saturating_sub(last) < max_age) {
        return;
    }
    let observation = shared.observation.borrow().clone();
    let counted = join_all(observation.observed.states.iter().map(|(name, state)| async {
        let address = &observation.addresses.get(name)?.http;
        let count = shared.client.count(address, state.owned.ranges()).await.ok()?;
        Some((name.clone(), count))
    }));
    let by_shard: BTreeMap<String, Count> = counted.await.into_iter().flatten().collect();
    shared.status.send_modify(|status| {
        for shard in &mut Arc::make_mut(status).shards {
            if let Some(count) = by_shard.get(&shard.name) {
                (shard.keys, shard.bytes) = (count.keys, count.bytes);
            }
        }
    });
    shared.counts.send_replace(Counts { counted_at: Some(now), by_shard });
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

/// Computes the moves that a ring of `members` would require. This takes seconds of CPU time for
/// large rings, so it runs on a blocking thread, one request at a time.
async fn moves_of(
    shared: &Shared,
    observation: &Arc<Observation>,
    members: &[String],
) -> Result<Vec<Move>, ChangeError> {
    let _guard = shared.preview_lock.lock().await;
    let (observation, members) = (Arc::clone(observation), members.to_vec());
    let computed = shell::blocking::run(move || {
        let document = observation.document.clone().ok_or(ChangeError::Starting)?;
        let next = with_members(document, &members, &observation.observed)?;
        Ok(moves_to(&next, &observation.observed)?)
    });
    computed.await.unwrap_or(Err(ChangeError::Starting))
}

/// Reports what scaling would move, and what would block it.
pub(crate) async fn preview(shared: &Shared, shard_count: usize) -> Result<Preview, ChangeError> {
    let observation = shared.observation.borrow().clone();
    let document = observation.document.as_ref().ok_or(ChangeError::Starting)?;
    let mut desired = shared.desired.borrow().clone();
    desired.scale(shard_count, &shared.config.name_prefix)?;
    let moves = moves_of(shared, &observation, &desired.members).await?;
    let members = document.members.iter().map(|one| one.name.clone()).collect();
    let change = MemberChange::between(members, desired.members);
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
    match count_moves(&shared.client, &observation.addresses, moves, Precision::Exact).await {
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
