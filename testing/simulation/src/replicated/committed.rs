//! Shell. Checks the states that replicas have applied, which their groups have committed.

use std::collections::BTreeMap;
use std::ops::Bound::Unbounded;
use std::sync::Arc;

use bytes::Bytes;
use engine::{ColumnFamily, Engine};
use handoff::Decisions;
use store::{Durability, MetaKey, Record, RecordKey, Store, StoreConfig};

use crate::violation::require;

/// The highest committed version of every key, on whichever shard.
#[derive(Default)]
pub(super) struct Versions(BTreeMap<RecordKey, u64>);

impl Versions {
    /// Checks VersionMonotone on the newest state of a shard: no key has gone back to a lower
    /// version, and a leader that started from this state would issue only higher ones.
    pub(super) fn check(
        &mut self,
        state: &Arc<dyn Engine>,
        decisions: &Decisions,
    ) -> anyhow::Result<()> {
        let store =
            Store::without_thread(Arc::clone(state), StoreConfig::small(Durability::Always));
        let limit = store.get_meta(MetaKey::VersionLimit)?.unwrap_or_default();
        let limit = u64::from_be_bytes(limit[..].try_into()?);
        // The target of an open handoff may already be writing to its ranges.
        let ranges = decisions.owned().ranges().subtract(&decisions.captured());
        for entry in ranges.iter().flat_map(|range| store.scan(range, None)) {
            let (key, record) = entry?;
            let version = Record::decode(record)?.version;
            let before = self.0.insert(key.clone(), version).unwrap_or(0);
            require!(version >= before, VersionMonotone, "{key:?} went from {before} to {version}");
            require!(
                version <= limit,
                VersionMonotone,
                "{key:?} has version {version}, but a new leader starts at {limit}"
            );
        }
        Ok(())
    }
}

/// Checks ReplicasAgree for two states with the same applied index.
pub(super) fn compare(one: &dyn Engine, other: &dyn Engine) -> anyhow::Result<()> {
    for family in
        [ColumnFamily::Records, ColumnFamily::Headers, ColumnFamily::Expiry, ColumnFamily::Meta]
    {
        let one = entries(one, family)?;
        let other = entries(other, family)?;
        require!(
            one == other,
            ReplicasAgree,
            "only one replica has {:?} in {family:?}",
            one.iter().chain(&other).find(|it| !one.contains(it) || !other.contains(it))
        );
    }
    Ok(())
}

fn entries(state: &dyn Engine, family: ColumnFamily) -> anyhow::Result<Vec<(Bytes, Bytes)>> {
    let mut entries: Vec<_> = state.scan(family, Unbounded, Unbounded).collect::<Result<_, _>>()?;
    if family == ColumnFamily::Meta
        && let Some((_, value)) = entries.iter_mut().find(|(key, _)| key == "members")
    {
        // raft-rs lists the members of a group in the order of its hash sets.
        let mut members = consensus::decode_members(value.clone())?;
        members.voters.sort_unstable();
        members.voters_outgoing.sort_unstable();
        members.learners.sort_unstable();
        *value = consensus::encode_members(&members).into();
    }
    Ok(entries)
}
