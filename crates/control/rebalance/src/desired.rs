//! Pure. The desired set of shards, and how add, remove and scale requests change it.

use std::collections::BTreeSet;

use handoff::Shard;
use ring::{ClusterVersion, DatabaseSet, MAX_MEMBERS};

use crate::status::{ChangeError, MemberChange};

/// The state of the cluster that users have requested.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredState {
    /// The members in join order, oldest first.
    pub members: Vec<String>,
    /// Former members that still exist, in the order of their removal.
    pub leavers: Vec<String>,
    /// Retired shards whose process and volume are being removed.
    pub being_removed: BTreeSet<String>,
    /// Losses that have been accepted and are not yet in the ring document.
    pub accepted_losses: BTreeSet<Shard>,
    /// The number of shards to which a scale-in may go although it leaves a volume almost full.
    pub forced_shard_count: Option<usize>,
    /// Whether the restore that the ring was created for has finished.
    pub is_restored: bool,
    /// The databases to colocate. `None` keeps those of the ring.
    pub colocated: Option<DatabaseSet>,
    /// The cluster version to upgrade to, as far as the shards support it.
    pub max_version: ClusterVersion,
    /// The ID of a requested balance, until its ring document has been committed.
    pub balance_request: Option<String>,
    /// The ID of the last request that has been carried out.
    pub completed_balance: Option<String>,
}

impl DesiredState {
    /// Adds a shard. If no name is given, the most recently removed shard that still exists
    /// rejoins; if there is none, the new shard gets the number after the highest in use.
    pub(crate) fn add(
        &mut self,
        name: Option<&str>,
        prefix: &str,
    ) -> Result<MemberChange, ChangeError> {
        let name = match name {
            Some(name) => name.to_owned(),
            None => self.next_name(prefix),
        };
        if self.members.contains(&name) {
            return Err(ChangeError::AlreadyMember(name));
        }
        if self.being_removed.contains(&name) {
            return Err(ChangeError::BeingRemoved(name));
        }
        if !ring::is_valid_name(&name) {
            return Err(ring::DocumentError::InvalidName(name).into());
        }
        if self.members.len() >= MAX_MEMBERS {
            return Err(ChangeError::InvalidShardCount(self.members.len() + 1));
        }
        let before = self.members.clone();
        self.leavers.retain(|leaver| *leaver != name);
        self.members.push(name);
        self.forced_shard_count = None;
        Ok(MemberChange::between(before, self.members.clone()))
    }

    /// Removes the named shard, or the newest one if no name is given.
    pub(crate) fn remove(&mut self, name: Option<&str>) -> Result<MemberChange, ChangeError> {
        let position = match name {
            None => self.members.len().checked_sub(1),
            Some(name) => self.members.iter().position(|member| member == name),
        };
        let position = position.ok_or_else(|| ChangeError::UnknownShard {
            name: name.unwrap_or_default().to_owned(),
            shards: self.members.clone(),
        })?;
        if self.members.len() == 1 {
            return Err(ChangeError::LastShard);
        }
        let before = self.members.clone();
        let leaver = self.members.remove(position);
        self.leavers.push(leaver);
        Ok(MemberChange::between(before, self.members.clone()))
    }

    /// Adds shards, or removes the newest ones, until there are `shard_count` members.
    pub(crate) fn scale(
        &mut self,
        shard_count: usize,
        prefix: &str,
    ) -> Result<MemberChange, ChangeError> {
        if !(1..=MAX_MEMBERS).contains(&shard_count) {
            return Err(ChangeError::InvalidShardCount(shard_count));
        }
        let before = self.members.clone();
        while self.members.len() > shard_count {
            self.remove(None)?;
        }
        while self.members.len() < shard_count {
            self.add(None, prefix)?;
        }
        Ok(MemberChange::between(before, self.members.clone()))
    }

    /// Sets the members to exactly these shards, of which there must be at least one. A shard that
    /// is still being removed is skipped; the caller should retry once it is gone.
    pub(crate) fn set(&mut self, members: &[String]) -> Result<MemberChange, ChangeError> {
        if !(1..=MAX_MEMBERS).contains(&members.len()) {
            return Err(ChangeError::InvalidShardCount(members.len()));
        }
        let before = self.members.clone();
        for name in members {
            if !self.members.contains(name) && !self.being_removed.contains(name) {
                self.add(Some(name), "")?;
            }
        }
        let extra: Vec<String> =
            self.members.iter().filter(|name| !members.contains(name)).cloned().collect();
        for name in extra.iter().rev() {
            self.remove(Some(name))?;
        }
        Ok(MemberChange::between(before, self.members.clone()))
    }

    /// Whether both desired states ask for the same result, ignoring shards that are still leaving.
    pub(crate) fn has_same_goal(&self, other: &Self) -> bool {
        (&self.members, &self.accepted_losses, self.colocated)
            == (&other.members, &other.accepted_losses, other.colocated)
            && self.balance_request == other.balance_request
    }

    /// All shards that should exist, including those that are still leaving.
    pub(crate) fn shards(&self) -> BTreeSet<String> {
        self.members.iter().chain(&self.leavers).cloned().collect()
    }

    fn next_name(&self, prefix: &str) -> String {
        if let Some(last) = self.leavers.last() {
            return last.clone();
        }
        let number =
            |name: &String| name.strip_prefix(prefix)?.strip_prefix('-')?.parse::<u64>().ok();
        let highest = self.members.iter().chain(&self.being_removed).filter_map(number).max();
        format!("{prefix}-{}", highest.map_or(0, |highest| highest.saturating_add(1)))
    }
}

#[cfg(test)]
mod tests;
