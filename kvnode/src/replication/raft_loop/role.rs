//! Shell. The transitions of a replica between following, leading and transferring leadership.

use std::time::Duration;

use consensus::{
    HealthIssue, ReplicaId, TransferReason, may_discard_data, transfer_reason, transfer_target,
};
use shell::clock::since_boot;

use super::RaftLoop;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// The lifecycle of the process. It may skip states, but never returns to an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Following,
    Leading { term: u64 },
    Draining { term: u64, reason: TransferReason, until: Duration },
    Transferring { next: ReplicaId, reason: TransferReason, until: Duration },
    Stopped,
}

impl RaftLoop {
    /// Starts a leadership transfer if needed, or else moves towards the desired membership.
    pub(super) fn run_leader_duties(&mut self) {
        let Role::Leading { term } = self.role else { return };
        let (now, own) = (since_boot(), self.replica.id());
        let others = self.peers.with_fitness(&self.replica.followers(now));
        let fitness = self.peers.fitness(&self.links.assignment.host, self.health_issue());
        let is_backing_up = self.api.open_snapshots.get() > 0;
        match transfer_reason(fitness, &others).filter(|it| it.is_urgent() || !is_backing_up) {
            // Skip the drain, which cannot finish while the disk hangs.
            Some(reason @ TransferReason::Unhealthy(HealthIssue::DiskHangs)) => {
                self.transfer_leadership(reason);
            }
            Some(reason) => {
                self.role = Role::Draining { term, reason, until: now + DRAIN_TIMEOUT };
                self.shutdown.drain.cancel();
            }
            None => {
                let desired = self.peers.desired_voter_ids(own);
                // The leader remains a member until a desired replica can take over.
                let known: Vec<_> = desired.iter().flatten().copied().chain([own]).collect();
                if desired.is_empty() || desired.contains(&None) {
                    self.replica.add_learners(&known);
                } else {
                    self.replica.reconcile_members(&known);
                }
            }
        }
    }

    pub(super) fn transfer_leadership(&mut self, reason: TransferReason) {
        let now = since_boot();
        let others = self.peers.with_fitness(&self.replica.followers(now));
        let Some(next) = transfer_target(&others) else {
            self.role = Role::Stopped;
            return;
        };
        let to = self.peers.get(next).map(|connected| &connected.host);
        if matches!(reason, TransferReason::Unhealthy(issue) if issue != HealthIssue::Stopping) {
            tracing::warn!(to, "transferring leadership: {reason}");
        } else {
            tracing::info!(to, "transferring leadership: {reason}");
        }
        // Revoke the lease before the target can start its election.
        self.engine.lease.renew(None, None);
        self.replica.transfer_leadership(next);
        self.should_be_rebuilt = reason == TransferReason::Unhealthy(HealthIssue::Unreadable)
            && may_discard_data(&others);
        self.role = Role::Transferring { next, reason, until: now + TRANSFER_TIMEOUT };
    }

    /// Renews the lease and makes any role transition that is due.
    pub(super) fn advance_role(&mut self) {
        let (now, is_leader) = (since_boot(), self.replica.is_leader());
        // Stay until the transfer completes, as the new leader may need this replica's vote and
        // acknowledgements: during a replacement the group has four voters and a quorum of three.
        let is_transfer_complete =
            || !is_leader && self.replica.has_caught_up() && self.replica.voters().len() % 2 == 1;
        match self.role {
            // Serve only once a quorum has confirmed this replica's leadership.
            Role::Following if self.replica.confirmed_at().is_some() => {
                self.role = Role::Leading { term: self.replica.term() };
                self.publish();
            }
            Role::Leading { term } | Role::Draining { term, .. }
                if !is_leader || term != self.replica.term() =>
            {
                if !self.shutdown.stop.is_cancelled() {
                    let reason = if term != self.replica.term() {
                        "another replica has started a higher term"
                    } else if self.replica.members().voters.contains(&self.replica.id()) {
                        "no quorum is responding"
                    } else {
                        "this replica is being removed from its group"
                    };
                    tracing::warn!(term, "stepping down: {reason}");
                }
                self.role = Role::Stopped;
            }
            Role::Draining { reason, until, .. } if now >= until => {
                self.transfer_leadership(reason);
            }
            Role::Transferring { next, reason, .. }
                if is_leader && self.peers.get(next).is_none() =>
            {
                self.transfer_leadership(reason);
            }
            Role::Transferring { until, .. } if is_transfer_complete() || now >= until => {
                self.role = Role::Stopped;
            }
            _ => {}
        }
        if let Role::Leading { .. } | Role::Draining { .. } = self.role {
            let until = self.replica.lease_expiry().filter(|_| self.uses_leases);
            self.engine.lease.renew(until, self.replica.confirmed_at());
        }
    }
}
