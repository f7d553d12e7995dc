//! Shell. Publishes a replica's state to the admin API, the metrics and the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::{Follower, Replica, ReplicaId};
use shard_api::{ReplicaState, SyncState};
use shell::clock::{Clock as _, SystemClock};

use super::peers::Peers;
use super::storage::ReplicaStorage;
use crate::admin::ReplicaApi;

/// The reported state that Raft itself does not track.
#[derive(Default)]
pub(super) struct Status {
    /// Progress of the outgoing snapshot transfers, in percent.
    pub(super) snapshots: BTreeMap<ReplicaId, u8>,
    /// Replicas that an audit has found to differ from this one.
    pub(super) diverged: BTreeSet<ReplicaId>,
    /// The term in which this replica last received `MsgTimeoutNow`.
    pub(super) transfer_term: Option<u64>,
    /// The last known leader and its term.
    leader: Option<(ReplicaId, u64)>,
    leaderless_since_ms: Option<u64>,
}

impl Status {
    /// Publishes the current state. `is_serving` is whether this replica is running the shard.
    pub(super) fn publish(
        &mut self,
        api: &ReplicaApi,
        replica: &mut Replica<ReplicaStorage>,
        peers: &Peers,
        is_serving: bool,
        error_message: Option<String>,
        now: Duration,
    ) {
        self.record_leader(api, replica, peers);
        let (metrics, followers) = (&api.metrics, replica.followers(now));
        let voters = || followers.iter().filter(|it| it.is_voter);
        let n_in_sync = voters().filter(|it| it.in_sync_for.is_some()).count();
        metrics.in_sync.set(i64::from(is_serving) + i64::try_from(n_in_sync).unwrap_or(0));
        metrics.lag.set(voters().map(|it| it.lag).max().unwrap_or_default().as_secs_f64());
        metrics.lease.set(replica.lease_expiry().unwrap_or(now).saturating_sub(now).as_secs_f64());
        metrics.term.set(i64::try_from(replica.term()).unwrap_or(i64::MAX));
        metrics.is_leader.set(i64::from(is_serving));
        metrics.snapshots_in_progress.set(i64::try_from(self.snapshots.len()).unwrap_or(0));
        let reachable = || followers.iter().filter_map(|it| Some((&peers.get(it.id)?.host, it)));
        api.lag.send_replace(reachable().map(|(host, it)| (host.clone(), it.lag)).collect());
        let states = reachable().map(|(host, it)| (host.clone(), self.follower_state(it)));
        api.state.send_if_modified(|known| {
            let state = ReplicaState {
                generation: known.generation,
                membership_version: peers.membership.version,
                replica_id: replica.id(),
                process_id: known.process_id,
                term: replica.term(),
                is_leader: is_serving,
                leaderless_since_ms: self.leaderless_since_ms,
                has_data: !replica.log().is_empty(),
                voters: replica.voters(),
                error: error_message,
                followers: states.collect(),
            };
            let is_new = state != *known;
            *known = ReplicaState { generation: state.generation + u64::from(is_new), ..state };
            is_new
        });
    }

    fn follower_state(&self, follower: &Follower) -> SyncState {
        match self.snapshots.get(&follower.id) {
            Some(&percent) => SyncState::CatchingUp { percent },
            None if self.diverged.contains(&follower.id) => SyncState::Diverged,
            None if follower.in_sync_for.is_some() => SyncState::InSync,
            None => SyncState::Lagging,
        }
    }

    fn record_leader(
        &mut self,
        api: &ReplicaApi,
        replica: &Replica<ReplicaStorage>,
        peers: &Peers,
    ) {
        let term = replica.term();
        let Some(leader) = replica.leader() else {
            if self.leader.is_some() {
                self.leaderless_since_ms.get_or_insert_with(|| SystemClock::new().unix_ms());
            }
            return;
        };
        self.leaderless_since_ms = None;
        let previous = self.leader.replace((leader, term));
        if previous == self.leader {
            return;
        }
        api.metrics.leader_changes.inc_by(u64::from(previous.is_some()));
        if leader != replica.id() {
            tracing::info!(
                term,
                host = peers.get(leader).map(|it| &it.host),
                "following a new leader"
            );
        } else if self.transfer_term == term.checked_sub(1) {
            tracing::info!(term, "became leader through a leadership transfer");
        } else if previous.is_some() {
            tracing::warn!(term, "became leader after the previous leader timed out");
        } else {
            tracing::info!(term, "became leader after finding no leader at startup");
        }
    }
}
