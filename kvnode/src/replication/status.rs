//! Shell. Publishes a replica's state to the admin API, the metrics and the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::{Follower, Replica, ReplicaId};
use shard_api::{LeaderChange, LeaderChangeCause, ReplicaState, SyncState};
use shell::clock::{Clock as _, SystemClock};

use super::peers::Peers;
use super::storage::ReplicaStorage;
use super::succession::Succession;
use crate::admin::ReplicaApi;

/// The reported state that Raft itself does not track.
#[derive(Default)]
pub(super) struct Status {
    /// Progress of the outgoing snapshot transfers, in percent.
    pub(super) snapshots: BTreeMap<ReplicaId, u8>,
    /// Replicas that an audit has found to differ from this one.
    pub(super) diverged: BTreeSet<ReplicaId>,
    pub(super) succession: Succession,
    leader: Option<Leader>,
    previous_leader: Option<Leader>,
    leaderless_since_ms: Option<u64>,
}

/// A leader that this process has known.
struct Leader {
    id: ReplicaId,
    term: u64,
    /// `None` if it is this replica, or has not been connected to.
    host: Option<String>,
    /// When this process learned of it, in Unix milliseconds.
    since_ms: u64,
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
                has_slow_disk: replica.log().fsyncs.latency.is_suspect(now),
                is_handing_off: api.outgoing_handoffs.get() > 0,
                leader_change: is_serving.then(|| self.leader_change()).flatten(),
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

    /// The cause may become known only after the election, so it is not stored.
    fn leader_change(&self) -> Option<LeaderChange> {
        let leader = self.leader.as_ref()?;
        let previous = self.previous_leader.as_ref();
        Some(LeaderChange {
            cause: self.succession.cause(previous.map(|it| it.term), leader.term)?,
            from: previous.and_then(|it| it.host.clone()),
            at_ms: leader.since_ms,
        })
    }

    fn record_leader(
        &mut self,
        api: &ReplicaApi,
        replica: &Replica<ReplicaStorage>,
        peers: &Peers,
    ) {
        let term = replica.term();
        let Some(id) = replica.leader() else {
            if self.leader.is_some() {
                self.leaderless_since_ms.get_or_insert_with(|| SystemClock::new().unix_ms());
            }
            return;
        };
        self.leaderless_since_ms = None;
        let host = peers.host_of(id);
        if let Some(known) = self.leader.as_mut().filter(|it| it.id == id && it.term == term) {
            known.host = known.host.take().or_else(|| host.cloned());
            return;
        }
        let since_ms = SystemClock::new().unix_ms();
        self.previous_leader =
            self.leader.replace(Leader { id, term, host: host.cloned(), since_ms });
        api.metrics.leader_changes.inc_by(u64::from(self.previous_leader.is_some()));
        match self.leader_change().map(|change| change.cause) {
            _ if id != replica.id() => tracing::info!(term, host, "following a new leader"),
            Some(cause @ (LeaderChangeCause::Crashed | LeaderChangeCause::Unresponsive)) => {
                tracing::warn!(term, "became leader because {cause}");
            }
            Some(cause) => tracing::info!(term, "became leader because {cause}"),
            None => tracing::info!(term, "became leader after finding no leader at startup"),
        }
    }
}
