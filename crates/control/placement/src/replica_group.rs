//! Pure. Decides which hosts should hold one shard's replicas, and plans the next step.
//!
//! The caller passes the replicas' reports to a [`ReplicaGroup`] and executes the steps that it
//! returns. Raft elects the leader independently, so a group keeps working without a planner.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use capacity::{Placer, Replicas};
use rebalance::{ReplicationStatus, SurvivingReplica};
use shard_api::{Membership, ReplicaState, SyncState};

/// How long a host is avoided after its replica was given up. When the host is tried again, the
/// substitute stays until the new replica is in sync.
const AVOID_DURATION: Duration = Duration::from_secs(3_600);

/// The placement inputs that all shards share.
#[derive(Clone, Copy, Debug)]
pub struct PlacementPolicy<'a> {
    /// The desired hosts, in placement order. Each is named after its own shard.
    pub hosts: &'a [String],
    /// The replication factor.
    pub replication_factor: usize,
    /// How long a replica may be unreachable, unhealthy or lagging before it is replaced.
    pub replace_after: Duration,
}

/// The next action to take for a replica group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementStep {
    /// Start an empty replica on this host.
    Add(String),
    /// Stop and delete the replica on this host. All remaining replicas know that it does not vote.
    Remove(String),
    /// Convert the last replica, which is on the shard's own host, to an unreplicated shard.
    Dissolve,
}

/// The observed and desired replicas of one shard.
#[derive(Debug)]
pub struct ReplicaGroup {
    shard: String,
    /// The existing replicas, by host.
    replicas: BTreeMap<String, Replica>,
    /// Hosts whose replica was given up, each with the time until which other hosts are preferred.
    avoided: BTreeMap<String, Duration>,
    desired_hosts: Vec<String>,
    /// The desired hosts on which a new replica would not fit.
    overfull_hosts: Vec<String>,
    /// A host that would get a replica if it had room.
    lacks_room: Option<String>,
    version: u64,
    /// Since when the group has had neither a leader nor a report from every replica.
    silent_since: Option<Duration>,
    /// Whether that has lasted longer than [`SurvivingReplica::GRACE`].
    is_overdue: bool,
    /// Whether a running host withholds its report. Any such host may have a replica.
    pub(crate) may_have_hidden_replicas: bool,
}

#[derive(Debug, Default)]
struct Replica {
    /// The latest report, or `None` while the replica is unreachable.
    state: Option<ReplicaState>,
    /// Since when the replica has been unreachable, unhealthy or lagging.
    missing_since: Option<Duration>,
}

impl ReplicaGroup {
    /// Creates the group of a shard that has replicas on `hosts`.
    pub fn new(shard: &str, hosts: impl IntoIterator<Item = String>) -> Self {
        let replicas = hosts.into_iter().map(|host| (host, Replica::default())).collect();
        let (shard, avoided) = (shard.to_owned(), BTreeMap::new());
        Self {
            shard,
            replicas,
            avoided,
            desired_hosts: Vec::new(),
            overfull_hosts: Vec::new(),
            lacks_room: None,
            version: 0,
            silent_since: None,
            is_overdue: false,
            may_have_hidden_replicas: false,
        }
    }

    /// Records the state of the replica on `host`; `None` means that it is unreachable.
    pub fn observe(&mut self, host: &str, state: Option<ReplicaState>) {
        if let Some(replica) = self.replicas.get_mut(host) {
            replica.state = state;
        }
    }

    /// Records that [`PlacementStep::Add`] has been executed.
    pub fn mark_added(&mut self, host: &str) {
        self.replicas.entry(host.to_owned()).or_default();
    }

    /// Records that `host` is reachable again, so that it is no longer avoided.
    pub fn mark_reachable(&mut self, host: &str) {
        self.avoided.remove(host);
        if let Some(replica) = self.replicas.get_mut(host) {
            replica.missing_since = None;
        }
    }

    /// Records the desired membership that a replica holds, which an earlier planner may have sent.
    /// A new planner adopts the first one that it sees, so that a restart changes nothing. If it
    /// later sees a newer or conflicting one, it supersedes that by raising its own version.
    pub fn observe_membership(&mut self, version: u64, desired_hosts: &[String]) {
        if self.version == 0 {
            (self.version, self.desired_hosts) = (version, desired_hosts.to_vec());
        } else if version > self.version
            || version == self.version && desired_hosts != self.desired_hosts
        {
            self.version = version.saturating_add(1);
        }
    }

    /// The hosts that have a replica.
    pub fn hosts(&self) -> impl Iterator<Item = &String> {
        self.replicas.keys()
    }

    /// Records that [`PlacementStep::Remove`] has been executed.
    pub fn mark_removed(&mut self, host: &str) {
        self.replicas.remove(host);
    }

    /// The desired membership, without addresses or a rate limit.
    #[must_use]
    pub fn membership(&self) -> Membership {
        Membership {
            version: self.version,
            desired_voters: self.desired_hosts.clone(),
            ..Membership::default()
        }
    }

    /// The host of the current leader, if any.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        self.leader_state().map(|(host, _)| host.as_str())
    }

    /// The number of voters that the leader reports; 0 without a leader or while the voters change.
    #[must_use]
    pub fn n_voters(&self) -> usize {
        self.leader_state().map_or(0, |(_, state)| state.voters.len())
    }

    /// Updates the desired hosts and returns the next step. `now` is from a monotonic clock.
    pub fn plan(
        &mut self,
        policy: PlacementPolicy<'_>,
        placer: &mut Placer<'_>,
        now: Duration,
    ) -> Option<PlacementStep> {
        self.track_missing(policy.replace_after, now);
        self.choose_hosts(placer);
        self.track_silence(now);
        // Only a user may recover a leaderless group: an empty directory may be an unmounted disk.
        self.leader_state()?;
        if let Some(new) = self.desired_hosts.iter().find(|host| !self.replicas.contains_key(*host))
        {
            return Some(PlacementStep::Add(new.clone()));
        }
        if !self.has_desired_voters() {
            return None;
        }
        match self.replicas.keys().find(|host| !self.desired_hosts.contains(host)) {
            Some(surplus) => Some(PlacementStep::Remove(surplus.clone())),
            None => (policy.replication_factor == 1).then_some(PlacementStep::Dissolve),
        }
    }

    /// Summarizes the state of the replicas.
    #[must_use]
    pub fn status(&self, policy: PlacementPolicy<'_>) -> ReplicationStatus {
        let status = self.reported_status(policy.replication_factor);
        ReplicationStatus { settled: status.settled && self.is_placed(policy), ..status }
    }

    /// Like [`Self::status`], but trusts that the desired hosts are the right ones.
    #[must_use]
    pub fn reported_status(&self, replication_factor: usize) -> ReplicationStatus {
        let created = self
            .hosts()
            .filter(|host| self.state(host).is_some() || !self.overfull_hosts.contains(host));
        let hosts = created.map(|host| (host.clone(), self.sync_state(host)));
        let hosts: BTreeMap<_, _> = hosts.collect();
        let in_sync = hosts.values().filter(|it| **it == SyncState::InSync).count();
        let errors =
            self.reachable().filter_map(|(host, it)| Some((host.clone(), it.error.clone()?)));
        let slow = self.reachable().filter(|(_, state)| state.has_slow_disk);
        ReplicationStatus {
            desired: replication_factor,
            in_sync,
            leader: self.leader().map(ToOwned::to_owned),
            leader_change: self.leader_state().and_then(|(_, state)| state.leader_change.clone()),
            slow_disks: slow.map(|(host, _)| host.clone()).collect(),
            settled: replication_factor > 1
                && self.has_desired_voters()
                && in_sync == replication_factor
                && in_sync == hosts.len(),
            joining: hosts.keys().filter(|host| self.is_joining(host)).cloned().collect(),
            hosts,
            lag_ms: BTreeMap::new(),
            errors: errors.collect(),
            survivor: self.survivor(),
        }
    }

    /// Whether the replicas are on desired hosts that are not leaving, and all of them vote. A
    /// follower that is down or lags does not change that.
    #[must_use]
    pub fn is_placed(&self, policy: PlacementPolicy<'_>) -> bool {
        let is_member = |host: &String| policy.hosts.contains(host);
        let all_vote = |state: &ReplicaState| {
            state.membership_version == self.version
                && state.voters.len() == policy.replication_factor
        };
        policy.replication_factor > 1
            && self.replicas.len() == policy.replication_factor
            && (!is_member(&self.shard) || self.desired_hosts.iter().all(is_member))
            && self.leader_state().is_some_and(|(_, state)| all_vote(state))
    }

    /// Describes the problems that a user should know about, with their remedies.
    #[must_use]
    pub fn reasons(&self) -> Vec<String> {
        let shard = &self.shard;
        let replica_problems = self.replicas.iter().filter_map(|(host, replica)| {
            let problem = match (&replica.state, self.sync_state(host)) {
                (Some(ReplicaState { error: Some(error), .. }), _) => {
                    format!("is unhealthy: {error}")
                }
                _ if self.overfull_hosts.contains(host) => return None,
                _ if self.is_joining(host) => {
                    "is being added; if that lasts, check its log".to_owned()
                }
                (_, SyncState::Unreachable) => "is unreachable; check its log".to_owned(),
                (_, SyncState::Diverged) => "has diverged from the leader; check the memory and \
                    disks of both, and move the `store` directory of the faulty one aside"
                    .to_owned(),
                _ => return None,
            };
            Some(format!("the replica of {shard} on {host} {problem}"))
        });
        let survivor = self.survivor().filter(|survivor| !survivor.is_starting);
        let loss = survivor.map(|SurvivingReplica { host, has_data, .. }| {
            let exception = if has_data { format!(" except on {host}") } else { String::new() };
            format!(
                "{shard} has no replica left{exception}; bring the others back, or review the \
                 cost of continuing without them: ringkv accept-loss {shard}"
            )
        });
        loss.into_iter().chain(self.shortage()).chain(replica_problems).collect()
    }

    /// Returns the replica from which to recover a group that has lost its quorum. There is one if
    /// exactly one reachable replica has data, and it is neither the leader nor the sole voter. If
    /// all replicas are reachable and empty, any of them is returned. There is none while a
    /// running host withholds its report, because the group may then still have its quorum.
    #[must_use]
    pub fn survivor(&self) -> Option<SurvivingReplica> {
        if self.may_have_hidden_replicas {
            return None;
        }
        let (with_data, empty): (Vec<_>, Vec<_>) =
            self.reachable().partition(|(_, it)| it.has_data);
        let (host, state) = match with_data[..] {
            [(host, state)] if !state.is_leader && state.voters != [state.replica_id] => {
                (host, state)
            }
            [] if empty.len() == self.replicas.len() => *empty.first()?,
            _ => return None,
        };
        let ReplicaState { has_data, leaderless_since_ms, .. } = *state;
        let is_starting = !self.is_overdue && !self.do_all_report();
        Some(SurvivingReplica { host: host.clone(), has_data, leaderless_since_ms, is_starting })
    }

    /// Whether a new replica may start on a desired host. Without a leader, it stays empty.
    pub(crate) fn may_add(&self, host: &String) -> bool {
        !self.overfull_hosts.contains(host) || self.leader_state().is_none()
    }

    /// Explains why a replica cannot be added or moved yet, if that is for lack of room.
    #[must_use]
    pub fn shortage(&self) -> Option<String> {
        Some(format!(
            "a replica of {} is waiting for disk space or memory on {}; add shards, or grow the \
             volumes",
            self.shard,
            self.lacks_room.as_ref()?
        ))
    }

    fn choose_hosts(&mut self, placer: &mut Placer<'_>) {
        let others = self.replicas.keys().filter(|host| !self.desired_hosts.contains(host));
        let hosts: Vec<String> = self.desired_hosts.iter().chain(others).cloned().collect();
        let avoided: Vec<String> = self.avoided.keys().cloned().collect();
        let choice =
            placer.place(Replicas { shard: &self.shard, hosts: &hosts, avoided: &avoided });
        self.overfull_hosts = choice.overfull;
        self.lacks_room = choice.lacks_room;
        if choice.hosts != self.desired_hosts {
            self.desired_hosts = choice.hosts;
            self.version = self.version.saturating_add(1);
        }
    }

    /// Starts avoiding hosts whose replica has been missing for `replace_after`. Without a leader
    /// no replica can be in sync, so none is marked as missing.
    fn track_missing(&mut self, replace_after: Duration, now: Duration) {
        self.avoided.retain(|_, until| now < *until);
        let Some((leader, state)) = self.leader_state() else { return };
        let (leader, followers) = (leader.clone(), state.followers.clone());
        for (host, replica) in &mut self.replicas {
            let is_healthy = replica.state.as_ref().is_some_and(|state| state.error.is_none());
            let lags = matches!(followers.get(host), None | Some(SyncState::Lagging));
            if *host == leader || is_healthy && !lags {
                replica.missing_since = None;
                self.avoided.remove(host);
            } else if now.saturating_sub(*replica.missing_since.get_or_insert(now)) >= replace_after
            {
                self.avoided.insert(host.clone(), now + AVOID_DURATION);
            }
        }
    }

    fn track_silence(&mut self, now: Duration) {
        let is_silent = self.leader().is_none() && !self.do_all_report();
        self.silent_since = is_silent.then(|| self.silent_since.unwrap_or(now));
        self.is_overdue =
            self.silent_since.is_some_and(|it| now.saturating_sub(it) >= SurvivingReplica::GRACE);
    }

    fn do_all_report(&self) -> bool {
        // A new planner knows only the replicas whose hosts have reported.
        self.hosts().chain(&self.desired_hosts).all(|host| self.state(host).is_some())
    }

    /// Whether a desired replica is silent, and new: all voters are on other hosts.
    fn is_joining(&self, host: &String) -> bool {
        let is_elsewhere =
            |id| self.reachable().any(|(other, state)| other != host && state.replica_id == id);
        let voters = self.leader_state().map(|(_, state)| &state.voters);
        self.desired_hosts.contains(host)
            && self.sync_state(host) == SyncState::Unreachable
            && voters.is_some_and(|voters| voters.iter().copied().all(is_elsewhere))
    }

    fn sync_state(&self, host: &str) -> SyncState {
        let Some(state) = self.state(host) else { return SyncState::Unreachable };
        let Some((leader, leader_state)) = self.leader_state() else {
            return if state.has_data { SyncState::Lagging } else { SyncState::Empty };
        };
        let votes = state.voters == leader_state.voters && state.voters.contains(&state.replica_id);
        match leader_state.followers.get(host) {
            _ if host == leader => SyncState::InSync,
            Some(SyncState::InSync) if !votes => SyncState::Lagging,
            Some(sync_state) => *sync_state,
            None if !leader_state.voters.contains(&state.replica_id) => SyncState::Lagging,
            None => SyncState::Unreachable,
        }
    }

    /// Whether every desired replica reports exactly the desired replicas as voters, and one leads.
    /// A replica with an outdated set of voters could wait for the vote of a deleted replica.
    fn has_desired_voters(&self) -> bool {
        let states: Option<Vec<_>> =
            self.desired_hosts.iter().map(|host| self.state(host)).collect();
        states.is_some_and(|states| {
            let mut ids: Vec<_> = states.iter().map(|it| it.replica_id).collect();
            ids.sort_unstable();
            states.iter().all(|it| it.membership_version == self.version && it.voters == ids)
                && states.iter().any(|it| it.is_leader)
        })
    }

    fn leader_state(&self) -> Option<(&String, &ReplicaState)> {
        self.reachable().filter(|(_, state)| state.is_leader).max_by_key(|(_, state)| state.term)
    }

    fn state(&self, host: &str) -> Option<&ReplicaState> {
        self.replicas.get(host)?.state.as_ref()
    }

    fn reachable(&self) -> impl Iterator<Item = (&String, &ReplicaState)> {
        self.replicas.iter().filter_map(|(host, replica)| Some((host, replica.state.as_ref()?)))
    }
}
