//! Pure. Builds the per-shard part of the status from one round's observations.

use std::collections::{BTreeMap, BTreeSet};

use ring::RingDocument;
use shard_api::Count;

use crate::desired::DesiredState;
use crate::observe::Observation;
use crate::status::{KeyCount, ShardRole, ShardStatus};

/// The inputs for the shards' status.
pub(crate) struct StatusInput<'a> {
    pub(crate) document: Option<&'a RingDocument>,
    pub(crate) desired: &'a DesiredState,
    pub(crate) observation: &'a Observation,
    pub(crate) counts: &'a BTreeMap<String, Count>,
}

impl StatusInput<'_> {
    /// The status of every shard, starting with the members in join order.
    pub(crate) fn shards(&self) -> Vec<ShardStatus> {
        let listed = self.document.iter().flat_map(|document| document.listed());
        let others = self.desired.members.iter().chain(self.observation.addresses.keys());
        let mut seen = BTreeSet::new();
        let names = listed.map(|member| &member.name).chain(others);
        names.filter(|name| seen.insert(*name)).map(|name| self.shard(name)).collect()
    }

    fn shard(&self, name: &str) -> ShardStatus {
        let state = self.observation.observed.states.get(name);
        let count = self.counts.get(name).map(|it| KeyCount { keys: it.keys, bytes: it.bytes });
        let role = self.role(name);
        let owns_nothing =
            self.document.is_some() && matches!(role, ShardRole::Joining | ShardRole::Retired);
        let error = state
            .and_then(|state| state.admission_error.clone().or_else(|| state.read_error.clone()));
        ShardStatus {
            name: name.to_owned(),
            incarnation: state.map(|state| state.shard.incarnation.to_string()),
            address: self.observation.addresses.get(name).map(|addresses| addresses.resp.clone()),
            ready: state.is_some_and(|state| state.admitted),
            role,
            count: count.or_else(|| owns_nothing.then(KeyCount::default)),
            commands_per_second: None,
            ring_share: state.map_or(0.0, |state| state.owned.ranges().share()),
            error: error.or_else(|| self.observation.observed.unreachable.get(name).cloned()),
            usage: state.and_then(|state| state.usage),
            eviction: state.and_then(|state| state.eviction),
            replication: None,
            has_open_snapshot: state.is_some_and(|state| state.has_open_snapshot),
        }
    }

    fn role(&self, name: &str) -> ShardRole {
        let is_desired = self.desired.members.iter().any(|member| member == name);
        let is_member = self.document.is_some_and(|document| document.member(name).is_some());
        match (is_member, is_desired) {
            (true, true) => ShardRole::Member,
            (false, true) => ShardRole::Joining,
            (false, false) if self.is_retired(name) => ShardRole::Retired,
            _ => ShardRole::Leaving,
        }
    }

    /// The shards whose process and volume may be removed.
    pub(crate) fn removable(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = self.observation.addresses.keys().cloned().collect();
        names.retain(|name| {
            self.role(name) == ShardRole::Retired && !self.desired.being_removed.contains(name)
        });
        names
    }

    fn is_retired(&self, name: &str) -> bool {
        let mut leaving = self.document.iter().flat_map(|document| &document.leaving);
        let state = self.observation.observed.states.get(name);
        leaving.all(|member| member.name != name)
            && state.is_some_and(|state| state.retired.is_some() && state.owned.is_empty())
    }
}
