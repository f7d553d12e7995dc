//! Shell. Checks the protocol's invariants against the simulated disks and the running shards.

use std::sync::Arc;

use anyhow::{anyhow, bail, ensure};
use handoff::Decisions;
use handoff::invariants::{self, Records, Snapshot};
use kvnode::simulated::{decisions, records};
use rebalance::ClusterState;
use ring::{HashTags, RangeSet, Ring};

use crate::pages;
use crate::shared::Shared;

/// Checks OneOwner: no two running shards serve the same range at this instant. Also checks the
/// pages in each range that a shard has started to serve.
pub(crate) fn one_owner(shared: &Shared) -> anyhow::Result<()> {
    let mut is_changed = false;
    for (name, probe) in shared.probes.borrow_mut().iter_mut() {
        if let Some(serving) = probe.serving() {
            let before = shared.serving.borrow_mut().insert(name.clone(), serving.clone());
            count_garbage(shared, name, &serving.subtract(&before.unwrap_or_default()))?;
            is_changed = true;
        }
    }
    if !is_changed {
        return Ok(());
    }
    let serving = shared.serving.borrow();
    let mut seen: Vec<(&String, &RangeSet)> = Vec::new();
    for (name, ranges) in serving.iter() {
        for (other, others) in &seen {
            let both = ranges.intersection(others);
            ensure!(both.is_empty(), "OneOwner: {name} and {other} serve {both:?}");
        }
        seen.push((name, ranges));
    }
    Ok(())
}

/// Checks that no collection lacks a page, and that no page is left behind.
pub(crate) fn no_garbage(shared: &Shared) -> anyhow::Result<()> {
    for name in shared.disks.borrow().keys() {
        let n_pages = count_garbage(shared, name, &RangeSet::full())?;
        ensure!(n_pages == 0, "NoGarbage: {name} keeps {n_pages} pages of former collections");
    }
    Ok(())
}

/// Checks the collections in some ranges of a shard, and returns the number of other pages there.
fn count_garbage(shared: &Shared, name: &str, ranges: &RangeSet) -> anyhow::Result<usize> {
    let Some(disk) = shared.disks.borrow().get(name).cloned() else { return Ok(0) };
    let census = pages::check(&disk, ranges).map_err(|error| anyhow!("{error:#} on {name}"))?;
    shared.n_pages.set(shared.n_pages.get() + census.n_reachable);
    Ok(census.n_garbage)
}

/// Checks LastOut for a shard that is about to be removed.
pub(crate) fn last_out(shared: &Shared, name: &str) -> anyhow::Result<()> {
    let disk = shared.disks.borrow().get(name).cloned();
    let disk = disk.ok_or_else(|| anyhow!("{name} is being removed but has no volume"))?;
    let Some(decisions) = decisions(disk.engine)? else {
        bail!("LastOut: {name} is being removed but has no stored decisions")
    };
    Ok(invariants::last_out(&decisions)?)
}

/// Checks that the cluster has converged to the desired state, with no work pending.
pub(crate) fn converged(shared: &Shared) -> anyhow::Result<()> {
    let desired = shared.desired.borrow().clone();
    let Some(document) = shared.document.borrow().1.clone() else { bail!("there is no ring") };
    let members: Vec<String> = document.members.iter().map(|one| one.name.clone()).collect();
    let mut sorted = members.clone();
    sorted.sort();
    ensure!(sorted == desired, "the ring has {members:?}, not {desired:?}");
    let coordinator = shared.coordinator.borrow().clone();
    let coordinator = coordinator.ok_or_else(|| anyhow!("no coordinator is running"))?;
    let status = coordinator.status();
    ensure!(
        status.state == ClusterState::Converged,
        "the coordinator is {:?}: {:?}",
        status.state,
        status.reasons
    );
    ensure!(document.hash_tags() == HashTags::On, "{:?}", document.hash_tags());
    ensure!(document.supports_store_format_13(), "the ring has format {}", document.format);
    let disks = shared.disks.borrow().clone();
    let left: Vec<&String> = disks.keys().filter(|name| !desired.contains(name)).collect();
    ensure!(left.is_empty(), "{left:?} have not been removed");

    let mut shards: Vec<(Decisions, Records)> = Vec::new();
    for (name, disk) in &disks {
        let decisions = decisions(Arc::clone(&disk.engine) as _)?;
        let decisions = decisions.ok_or_else(|| anyhow!("{name} has no stored decisions"))?;
        let serving = shared.serving.borrow().get(name).cloned().unwrap_or_default();
        ensure!(serving == decisions.owned().ranges(), "{name} does not serve what it owns");
        shards.push((decisions, records(Arc::clone(&disk.engine) as _)?));
    }
    let snapshots: Vec<Snapshot<'_>> = shards
        .iter()
        .map(|(decisions, records)| Snapshot {
            decisions,
            serving: decisions.owned().ranges(),
            records,
        })
        .collect();
    let ring = Ring::from_document(&document)?;
    invariants::no_orphan(&snapshots, &RangeSet::full())?;
    invariants::eventually_done(&snapshots, &ring.assignment())?;
    for snapshot in &snapshots {
        invariants::one_handoff(snapshot.decisions)?;
    }
    Ok(())
}
