//! Pure. Builds the per-shard part of the status from one round's observations.

use std::collections::{BTreeMap, BTreeSet};

use ring::RingDocument;
use shard_api::Count;

use crate::shared::Facts;
use crate::status::{ServerRole, ServerStatus};
use crate::wish::Wish;

/// The inputs for the shards' status.
pub(crate) struct Seen<'a> {
    pub(crate) document: Option<&'a RingDocument>,
    pub(crate) wish: &'a Wish,
    pub(crate) facts: &'a Facts,
    pub(crate) counts: &'a BTreeMap<String, Count>,
}

impl Seen<'_> {
    /// The status of every shard, starting with the members in join order.
    pub(crate) fn servers(&self) -> Vec<ServerStatus> {
        let listed = self.document.iter().flat_map(|document| document.listed());
        let others = self.wish.members.iter().chain(self.facts.addresses.keys());
        let mut told = BTreeSet::new();
        let names = listed.map(|member| &member.name).chain(others);
        names.filter(|name| told.insert(*name)).map(|name| self.server(name)).collect()
    }

    fn server(&self, name: &str) -> ServerStatus {
        let state = self.facts.observed.states.get(name);
        let count = self.counts.get(name).copied().unwrap_or_default();
        let trouble = state
            .and_then(|state| state.admission_error.clone().or_else(|| state.read_error.clone()));
        ServerStatus {
            name: name.to_owned(),
            incarnation: state.map(|state| state.server.incarnation.to_string()),
            address: self.facts.addresses.get(name).map(|addresses| addresses.resp.clone()),
            ready: state.is_some_and(|state| state.admitted),
            role: self.role(name),
            keys: count.keys,
            bytes: count.bytes,
            arc_share: state.map_or(0.0, |state| state.owned.ranges().share()),
            error: trouble.or_else(|| self.facts.observed.silent.get(name).cloned()),
            copies: None,
        }
    }

    fn role(&self, name: &str) -> ServerRole {
        let wanted = self.wish.members.iter().any(|member| member == name);
        let is_member = self.document.is_some_and(|document| document.member(name).is_some());
        match (is_member, wanted) {
            (true, true) => ServerRole::Member,
            (false, true) => ServerRole::Joining,
            (false, false) if self.is_retired(name) => ServerRole::Retired,
            _ => ServerRole::Leaving,
        }
    }

    /// The shards whose process and volume may be removed.
    pub(crate) fn removable(&self) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = self.facts.addresses.keys().cloned().collect();
        names.retain(|name| {
            self.role(name) == ServerRole::Retired && !self.wish.departing.contains(name)
        });
        names
    }

    fn is_retired(&self, name: &str) -> bool {
        let mut leaving = self.document.iter().flat_map(|document| &document.leaving);
        let state = self.facts.observed.states.get(name);
        leaving.all(|member| member.name != name)
            && state.is_some_and(|state| state.retired.is_some() && state.owned.is_empty())
    }
}
