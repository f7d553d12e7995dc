//! Pure. Checks all safety invariants across one transition.

use std::borrow::Cow;

use handoff::invariants::{self, Records, Snapshot};
use ring::RangeSet;

use crate::node::{Node, name};
use crate::scenario::Scenario;
use crate::shell::Outcome;
use crate::world::World;

/// Checks the invariants on the new state, and on the change to each shard.
pub(crate) fn check_step(scenario: &Scenario, before: &World, after: &World) -> Outcome {
    let visible: Vec<_> = after.nodes.iter().map(|node| visible(after, node)).collect();
    let nodes = after.nodes.iter().zip(&visible);
    let nodes: Vec<Snapshot<'_>> = nodes
        .map(|(node, records)| Snapshot { serving: node.serving(), ..snapshot(node, records) })
        .collect();
    invariants::one_owner(&nodes)?;
    invariants::all_acknowledged(&nodes, &after.ledger)?;
    invariants::no_orphan(&nodes, &scenario.all())?;
    let on_disk = |node| snapshot(node, &node.disk.records);
    for (old, new) in before.nodes.iter().zip(&after.nodes) {
        if old.is(new) || old.decisions.server() != new.decisions.server() {
            continue;
        }
        invariants::one_handoff(&new.decisions)?;
        invariants::epoch_monotone(&old.decisions, &new.decisions)?;
        invariants::term_monotone(&old.decisions, &new.decisions)?;
        let mut durable = old.disk.records.clone();
        durable.retain(|name, stored| old.store.records.get(name) == Some(stored));
        invariants::no_delete_before_owned(&snapshot(old, &durable), &on_disk(new))?;
        for source in &after.nodes {
            invariants::no_serve_before_data(&on_disk(source), &old.decisions, &on_disk(new))?;
        }
    }
    for target in &after.nodes {
        let target = snapshot(target, &target.store.records);
        for source in &after.nodes {
            invariants::no_denied_write(&on_disk(source), &target)?;
        }
    }
    after.histories.as_ref().map_or(Ok(()), |histories| histories.check())
}

/// A snapshot with the given records, for invariants that ignore the served ranges.
fn snapshot<'a>(node: &'a Node, records: &'a Records) -> Snapshot<'a> {
    Snapshot { decisions: &node.decisions, serving: RangeSet::default(), records }
}

/// The records visible to commands. An unacknowledged deletion counts as a tombstone.
fn visible<'a>(world: &World, node: &'a Node) -> Cow<'a, Records> {
    let mut visible = Cow::Borrowed(&node.store.records);
    let under_way = world.clients.iter().filter_map(|client| client.doing.as_ref());
    for doing in under_way.filter(|doing| doing.node == node.index) {
        if let Some(removed) = doing.found.filter(|found| !found.live)
            && !visible.contains_key(&name(doing.point))
        {
            visible.to_mut().insert(name(doing.point), removed);
        }
    }
    visible
}
