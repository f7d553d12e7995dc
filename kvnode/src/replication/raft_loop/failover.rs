//! Shell. Helps replicas tell a failed peer from a busy one: schedules keepalives, passes on exit
//! notices, and keeps slow disks from breaking elections (ADR 16).

use std::time::Duration;

use consensus::{Entry, Message, TICK, keepalive_time};
use shard_api::LeaderChangeCause;
use shell::clock::since_boot;

use super::RaftLoop;
use crate::replication::keepalive::Keepalive;
use crate::replication::send_queue::entry_bytes;

#[derive(Default)]
pub(super) struct Failover {
    /// The time that the keepalive thread was last given.
    keepalives_due_at: Option<Duration>,
    /// A vote for a candidate whose connection has timed out, as it may while the candidate stores
    /// its own vote. Raft would not send it again.
    pub(super) unsent_vote: Option<Message>,
}

impl RaftLoop {
    pub(super) fn apply_exit_notices(&mut self) {
        for notice in &self.peers.membership.exited_leaders {
            self.replica.on_leader_exit(notice.replica_id, notice.term, since_boot());
            // A hung leader may be killed long after it has been replaced.
            if !self.replica.is_leader() {
                self.status.succession.record_end(notice.term, LeaderChangeCause::Crashed);
            }
        }
    }

    pub(super) fn resend_vote(&mut self) {
        if let Some(vote) = self.failover.unsent_vote.take() {
            self.send(vec![vote]);
        }
    }

    /// Passes the replica's timing on to the connections and the keepalive thread.
    pub(super) fn share_timing(&mut self) {
        *self.links.timeout_margin.lock() = self.replica.timeout_margin(since_boot());
        let due_at = self.replica.keepalives_due_at();
        let has_changed = match (self.failover.keepalives_due_at, due_at) {
            // Without leases, every command moves the time a little.
            (Some(old), Some(new)) => old.abs_diff(new) >= TICK / 2,
            (old, new) => old != new,
        };
        if has_changed {
            self.failover.keepalives_due_at = due_at;
            self.keepalives.postpone(self.addressed_keepalives(), due_at);
        }
    }

    /// Prevents an election for as long as it may take to send, store or apply these entries.
    pub(super) fn keep_alive(&self, entries: &[Entry]) {
        let duration = keepalive_time(entry_bytes(entries));
        if !duration.is_zero() {
            self.keepalives.repeat(self.addressed_keepalives(), duration);
        }
    }

    fn addressed_keepalives(&self) -> Vec<Keepalive> {
        self.replica.keepalives().into_iter().filter_map(|it| self.peers.address(it)).collect()
    }
}
