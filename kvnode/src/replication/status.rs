//! Shell. Publishes a replica's state to the admin API, the metrics and the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::{CopyId, Follower, ServerCopy};
use shard_api::{CopyState, Standing};
use shell::clock::{Clock as _, SystemClock};

use super::peers::Peers;
use super::storage::CopyDisk;
use crate::admin::CopyApi;

/// The reported state that Raft itself does not track.
#[derive(Default)]
pub(super) struct Status {
    /// Progress of the outgoing snapshot transfers, in percent.
    pub(super) filling: BTreeMap<CopyId, u8>,
    /// Replicas that an audit has found to differ from this one.
    pub(super) different: BTreeSet<CopyId>,
    /// The term in which this replica last received `MsgTimeoutNow`.
    pub(super) called_in: Option<u64>,
    /// The last known leader and its term.
    leader: Option<(CopyId, u64)>,
    leaderless_since_ms: Option<u64>,
}

impl Status {
    /// Publishes the current state. `is_serving` is whether this replica is running the shard.
    pub(super) fn publish(
        &mut self,
        api: &CopyApi,
        copy: &mut ServerCopy<CopyDisk>,
        peers: &Peers,
        acts: bool,
        trouble: Option<String>,
        now: Duration,
    ) {
        self.note_leader(api, copy, peers);
        let (metrics, followers) = (&api.metrics, copy.followers(now));
        let voters = || followers.iter().filter(|it| it.votes);
        let n_complete = voters().filter(|it| it.complete_for.is_some()).count();
        metrics.complete.set(i64::from(acts) + i64::try_from(n_complete).unwrap_or(0));
        metrics.lag.set(voters().map(|it| it.lag).max().unwrap_or_default().as_secs_f64());
        metrics.lease.set(copy.answers_until().unwrap_or(now).saturating_sub(now).as_secs_f64());
        metrics.term.set(i64::try_from(copy.term()).unwrap_or(i64::MAX));
        metrics.leads.set(i64::from(acts));
        metrics.filling.set(i64::try_from(self.filling.len()).unwrap_or(0));
        let standing = |it: &Follower| Some((peers.get(it.id)?.host.clone(), self.standing(it)));
        api.state.send_if_modified(|known| {
            let state = CopyState {
                generation: known.generation,
                roster: peers.roster.version,
                copy: copy.id(),
                term: copy.term(),
                leads: acts,
                leaderless_since_ms: self.leaderless_since_ms,
                has_data: !copy.log().is_empty(),
                voters: copy.voters(),
                trouble,
                followers: followers.iter().filter_map(standing).collect(),
            };
            let is_new = state != *known;
            *known = CopyState { generation: state.generation + u64::from(is_new), ..state };
            is_new
        });
    }

    fn standing(&self, follower: &Follower) -> Standing {
        match self.filling.get(&follower.id) {
            Some(&percent) => Standing::Filling { percent },
            None if self.different.contains(&follower.id) => Standing::Different,
            None if follower.complete_for.is_some() => Standing::Complete,
            None => Standing::Behind,
        }
    }

    fn note_leader(&mut self, api: &CopyApi, copy: &ServerCopy<CopyDisk>, peers: &Peers) {
        let term = copy.term();
        let Some(leader) = copy.leader() else {
            if self.leader.is_some() {
                self.leaderless_since_ms.get_or_insert_with(|| SystemClock::new().unix_ms());
            }
            return;
        };
        self.leaderless_since_ms = None;
        let former = self.leader.replace((leader, term));
        if former == self.leader {
            return;
        }
        api.metrics.leader_changes.inc_by(u64::from(former.is_some()));
        if leader != copy.id() {
            tracing::info!(
                term,
                host = peers.get(leader).map(|it| &it.host),
                "following a new leader"
            );
        } else if self.called_in == term.checked_sub(1) {
            tracing::info!(term, "became leader through a leadership transfer");
        } else if former.is_some() {
            tracing::warn!(term, "became leader after the previous leader timed out");
        } else {
            tracing::info!(term, "became leader after finding no leader at startup");
        }
    }
}
