//! Shell. Counts keys on the shards, for the status, previews and the free-space check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use ring::Move;
use shard_api::{Count, NodeClient, ServerAddresses};
use shell::clock::Clock;

use crate::change::{moves_to, receivers_without_space, with_members};
use crate::shared::{Counts, Facts, Shared};
use crate::status::{Change, ChangeError, Preview, PreviewMove};

/// Recounts each shard's keys and bytes, unless the last count is more recent than `max_age`.
pub(crate) async fn count_servers(shared: &Shared, max_age: Duration) {
    let _one_at_a_time = shared.counting.lock().await;
    let now = shared.clock.monotonic();
    let last = shared.counts.borrow().counted_at;
    if last.is_some_and(|last| now.saturating_sub(last) < max_age) {
        return;
    }
    let facts = shared.facts.borrow().clone();
    let counted = join_all(facts.observed.states.iter().map(|(name, state)| async {
        let address = &facts.addresses.get(name)?.http;
        let count = shared.client.count(address, state.owned.ranges()).await.ok()?;
        Some((name.clone(), count))
    }));
    let by_server: BTreeMap<String, Count> = counted.await.into_iter().flatten().collect();
    shared.status.send_modify(|status| {
        for server in &mut Arc::make_mut(status).servers {
            if let Some(count) = by_server.get(&server.name) {
                (server.keys, server.bytes) = (count.keys, count.bytes);
            }
        }
    });
    shared.counts.send_replace(Counts { counted_at: Some(now), by_server });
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
    client: &NodeClient,
    addresses: &BTreeMap<String, ServerAddresses>,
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
    facts: &Arc<Facts>,
    members: &[String],
) -> Result<Vec<Move>, ChangeError> {
    let _one_at_a_time = shared.planning.lock().await;
    let (facts, members) = (Arc::clone(facts), members.to_vec());
    let computed = shell::blocking::run(move || {
        let document = facts.document.clone().ok_or(ChangeError::Starting)?;
        let next = with_members(document, &members, &facts.observed)?;
        Ok(moves_to(&next, &facts.observed)?)
    });
    computed.await.unwrap_or(Err(ChangeError::Starting))
}

/// Reports what scaling would move, and what would block it.
pub(crate) async fn preview(shared: &Shared, replicas: usize) -> Result<Preview, ChangeError> {
    let facts = shared.facts.borrow().clone();
    let document = facts.document.as_ref().ok_or(ChangeError::Starting)?;
    let mut wish = shared.wish.borrow().clone();
    wish.scale(replicas, &shared.config.name_prefix)?;
    let moves = moves_of(shared, &facts, &wish.members).await?;
    let members = document.members.iter().map(|one| one.name.clone()).collect();
    let change = Change::between(members, wish.members);
    let silent = facts.observed.silent.iter();
    let mut preview = Preview {
        from: change.from.len(),
        to: change.to.len(),
        joining: change.joining,
        leaving: change.leaving,
        refused: silent.map(|(name, why)| format!("{name} is unreachable: {why}")).collect(),
        ..Preview::default()
    };
    match count_moves(&shared.client, &facts.addresses, moves, Precision::Exact).await {
        Ok(counted) => {
            preview.refused.extend(receivers_without_space(&counted, &facts.observed));
            preview.keys = counted.iter().map(|(_, count)| count.keys).sum();
            preview.bytes = counted.iter().map(|(_, count)| count.bytes).sum();
            let moves = counted.into_iter().map(|(one, count)| PreviewMove {
                arc_share: one.ranges.share(),
                source: one.source,
                target: one.target,
                keys: count.keys,
                bytes: count.bytes,
            });
            preview.moves = moves.collect();
        }
        Err(problem) => preview.refused.push(problem),
    }
    Ok(preview)
}
