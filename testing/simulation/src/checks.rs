//! Shell. Checks the protocol's invariants against the simulated disks and the running shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use engine::Engine;
use handoff::invariants::{self, Records, Snapshot};
use handoff::{Decisions, Side, TargetState};
use kvnode::simulated::{decisions, records};
use rebalance::ClusterState;
use ring::{ClusterVersion, RangeSet, Ring, RingRange};
use store::{Durability, Store, StoreConfig, TransactionRecordKind};
use transactions::{Limits, Participant, Usage};

use crate::coverage::Situation;
use crate::pages::{self, Census};
use crate::shared::Shared;
use crate::violation::{Invariant, require};

/// The stored state of each shard, by name.
pub(crate) type Stores = BTreeMap<String, Arc<dyn Engine>>;

/// Checks OneOwner for unreplicated shards, and the pages in each range that one of them has
/// started to serve.
pub(crate) fn one_owner(shared: &Shared) -> anyhow::Result<()> {
    let mut is_changed = false;
    for (name, probe) in shared.probes.borrow_mut().iter_mut() {
        if let Some(serving) = probe.serving() {
            let before = shared.serving.borrow_mut().insert(name.clone(), serving.clone());
            if let Some(disk) = shared.disks.borrow().get(name).cloned() {
                take_over(shared, name, disk.engine, &before.unwrap_or_default(), &serving)?;
            }
            is_changed = true;
        }
    }
    if is_changed { no_overlap(&shared.serving.borrow()) } else { Ok(()) }
}

/// Checks OneOwner: no two shards serve the same range at this instant.
pub(crate) fn no_overlap(serving: &BTreeMap<String, RangeSet>) -> anyhow::Result<()> {
    let mut seen: Vec<(&String, &RangeSet)> = Vec::new();
    for (name, ranges) in serving {
        for (other, others) in &seen {
            let both = ranges.intersection(others);
            require!(both.is_empty(), OneOwner, "{name} and {other} serve {both:?}");
        }
        seen.push((name, ranges));
    }
    Ok(())
}

/// Checks that no collection lacks a page, and that no page, expired field, intent, decision, vote
/// or marker is left behind.
pub(crate) fn no_garbage(shared: &Shared, stores: &Stores) -> anyhow::Result<()> {
    for (name, engine) in stores {
        let census = census(shared, name, Arc::clone(engine), &RangeSet::full())?;
        require!(census.unfinished.is_empty(), NoGarbage, "{name} keeps {:?}", census.unfinished);
        let n_pages = census.n_garbage;
        require!(n_pages == 0, NoGarbage, "{name} keeps {n_pages} pages of former collections");
        require!(census.n_expiring_hashes == 0, NoGarbage, "{name} keeps fields with TTLs");
        let Usage { votes, markers, .. } = stored_units(Arc::clone(engine))?;
        require!(votes == 0, NoGarbage, "{name} keeps {votes} votes");
        let is_clean = markers == 0 || !shared.plan.awaits_markers;
        require!(is_clean, NoGarbage, "{name} keeps {markers} markers");
    }
    Ok(())
}

/// Counts the votes and markers that a new leader would load.
fn stored_units(engine: Arc<dyn Engine>) -> anyhow::Result<Usage> {
    let store = Store::without_thread(engine, StoreConfig::small(Durability::Always));
    let mut writer = store.writer().context("a new store has no writer")?;
    let mut participant = Participant::<()>::new(Limits { lock_bytes: 0, intent_bytes: 0 });
    ensure!(participant.load_votes(writer.votes(), Duration::ZERO), "the log of votes is damaged");
    Ok(participant.usage())
}

/// Checks the ranges that a process has started to serve.
pub(crate) fn take_over(
    shared: &Shared,
    name: &str,
    engine: Arc<dyn Engine>,
    before: &RangeSet,
    after: &RangeSet,
) -> anyhow::Result<Census> {
    let census = census(shared, name, Arc::clone(&engine), &after.subtract(before))?;
    if census.n_expiring_hashes > 0 {
        shared.coverage.count(Situation::FieldTtlsTakenOver);
    }
    if let Some(key) = census.unfinished.first()
        && let Some(decisions) = decisions(engine)?
    {
        let mut handoffs = decisions.handoffs().values();
        let is_received = handoffs.any(|it| {
            it.side == Side::Target(TargetState::Owned) && it.ranges.contains(key.point())
        });
        match (is_received, before.is_empty()) {
            (true, false) => shared.coverage.count(Situation::TransactionHandedOff),
            (false, true) => shared.coverage.count(Situation::TransactionInherited),
            _ => {}
        }
    }
    Ok(census)
}

/// The IDs of the transactions that have a stored decision.
pub(crate) fn decided_transactions(stores: Stores) -> anyhow::Result<BTreeSet<u64>> {
    let mut ids = BTreeSet::new();
    for engine in stores.into_values() {
        let store = Store::without_thread(engine, StoreConfig::small(Durability::Always));
        for record in store.transaction_records(RingRange::FULL) {
            let record = record?;
            ids.extend((record.kind == TransactionRecordKind::Decision).then_some(record.id));
        }
    }
    Ok(ids)
}

/// Whether any shard has an intent or a decision.
pub(crate) fn has_transaction_records(shared: &Shared) -> bool {
    shared.disks.borrow().values().any(|disk| {
        let engine = Arc::clone(&disk.engine);
        let store = Store::without_thread(engine, StoreConfig::small(Durability::Always));
        store.transaction_records(RingRange::FULL).next().is_some()
    })
}

/// Checks the collections in some ranges of a shard.
fn census(
    shared: &Shared,
    name: &str,
    engine: Arc<dyn Engine>,
    ranges: &RangeSet,
) -> anyhow::Result<Census> {
    let census = pages::check(engine, ranges).with_context(|| format!("on {name}"))?;
    shared.n_pages.set(shared.n_pages.get() + census.n_reachable);
    Ok(census)
}

/// Checks LastOut for a shard that is about to be removed.
pub(crate) fn last_out(shared: &Shared, name: &str) -> anyhow::Result<()> {
    let disk = shared.disks.borrow().get(name).cloned();
    let disk = disk.ok_or_else(|| anyhow!("{name} is being removed but has no volume"))?;
    let Some(decisions) = decisions(disk.engine)? else {
        bail!(Invariant::LastOut.violated(format!("{name} has no stored decisions")))
    };
    Ok(invariants::last_out(&decisions)?)
}

/// Checks that the cluster has converged to the desired state, with no work pending.
pub(crate) fn converged(
    shared: &Shared,
    stores: &Stores,
    serving: &BTreeMap<String, RangeSet>,
) -> anyhow::Result<()> {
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
    ensure!(
        document.version() == ClusterVersion::NEWEST,
        "the ring has format {}",
        document.format
    );
    let left: Vec<&String> = stores.keys().filter(|name| !desired.contains(name)).collect();
    ensure!(left.is_empty(), "{left:?} have not been removed");

    let mut shards: Vec<(Decisions, Records)> = Vec::new();
    for (name, engine) in stores {
        let decisions = decisions(Arc::clone(engine))?;
        let decisions = decisions.ok_or_else(|| anyhow!("{name} has no stored decisions"))?;
        let serving = serving.get(name).cloned().unwrap_or_default();
        ensure!(serving == decisions.owned().ranges(), "{name} does not serve what it owns");
        shards.push((decisions, records(Arc::clone(engine))?));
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
