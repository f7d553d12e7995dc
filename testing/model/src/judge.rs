//! Pure. Checks all safety invariants across one transition.

use std::borrow::Cow;

use handoff::invariants::{self, Records, Snapshot};
use ring::RangeSet;

use crate::scenario::Scenario;
use crate::shard::{ShardModel, name};
use crate::shell::CheckResult;
use crate::world::World;

/// Checks the invariants on the new state, and on the change to each shard.
pub(crate) fn check_step(scenario: &Scenario, before: &World, after: &World) -> CheckResult {
    let visible: Vec<_> = after.shards.iter().map(|shard| visible(after, shard)).collect();
    let shards = after.shards.iter().zip(&visible);
    let shards: Vec<Snapshot<'_>> = shards
        .map(|(shard, records)| Snapshot { serving: shard.serving(), ..snapshot(shard, records) })
        .collect();
    invariants::one_owner(&shards)?;
    invariants::all_acknowledged(&shards, &after.ledger)?;
    invariants::no_orphan(&shards, &scenario.all())?;
    let on_disk = |shard| snapshot(shard, &shard.disk.records);
    for (old, new) in before.shards.iter().zip(&after.shards) {
        if old.is(new) || old.decisions.shard() != new.decisions.shard() {
            continue;
        }
        invariants::one_handoff(&new.decisions)?;
        invariants::epoch_monotone(&old.decisions, &new.decisions)?;
        invariants::term_monotone(&old.decisions, &new.decisions)?;
        let mut durable = old.disk.records.clone();
        durable.retain(|name, stored| old.store.records.get(name) == Some(stored));
        invariants::no_delete_before_owned(&snapshot(old, &durable), &on_disk(new))?;
        for source in &after.shards {
            invariants::no_serve_before_data(&on_disk(source), &old.decisions, &on_disk(new))?;
        }
    }
    for target in &after.shards {
        let target = snapshot(target, &target.store.records);
        for source in &after.shards {
            invariants::no_denied_write(&on_disk(source), &target)?;
        }
    }
    after.histories.as_ref().map_or(Ok(()), |histories| histories.check())
}

/// A snapshot with the given records, for invariants that ignore the served ranges.
fn snapshot<'a>(shard: &'a ShardModel, records: &'a Records) -> Snapshot<'a> {
    Snapshot { decisions: &shard.decisions, serving: RangeSet::default(), records }
}

/// The records visible to commands. An unacknowledged deletion counts as a tombstone.
fn visible<'a>(world: &World, shard: &'a ShardModel) -> Cow<'a, Records> {
    let mut visible = Cow::Borrowed(&shard.store.records);
    let pending = world.clients.iter().filter_map(|client| client.in_flight.as_ref());
    for in_flight in pending.filter(|in_flight| in_flight.shard == shard.index) {
        if let Some(removed) = in_flight.found.filter(|found| !found.live)
            && !visible.contains_key(&name(in_flight.point))
        {
            visible.to_mut().insert(name(in_flight.point), removed);
        }
    }
    visible
}
