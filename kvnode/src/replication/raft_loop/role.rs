//! Shell. The transitions of a replica between following, leading and transferring leadership.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use consensus::{
    Degradation, HealthIssue, HealthMetrics, Log as _, ReplicaId, TransferReason, may_discard_data,
    transfer_target,
};
use shell::clock::since_boot;

use super::RaftLoop;
use crate::replication::succession::cause_of;
use crate::replication::wire::LeadershipReport;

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
        let metrics = self.health_metrics(now);
        let fitness = self.peers.fitness(&self.links.assignment.host, self.health_issue(), metrics);
        let degradation = Degradation {
            slow_fsync: self.replica.log().fsyncs.latency.sustained(now),
            lacks_routers: self.api.lacks_routers.load(Relaxed),
        };
        let is_backing_up = self.api.open_snapshots.get() > 0;
        let reason = self.transfers.reason(fitness, degradation, &others, now);
        match reason.filter(|it| it.is_urgent() || !is_backing_up) {
            // Skip the drain, which needs both the disk and the routers.
            Some(
                reason @ (TransferReason::Unhealthy(HealthIssue::DiskHangs)
                | TransferReason::Unreachable),
            ) => {
                self.announce_step_down(term, reason);
                self.transfer_leadership(reason);
            }
            Some(reason) => {
                self.announce_step_down(term, reason);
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

    /// Measures the disk of the replica that leadership would return to. With `everysec`, an idle
    /// shard appends audit entries, but never syncs them.
    pub(super) fn probe_preferred_disk(&mut self) -> io::Result<()> {
        let preferred = self.peers.membership.desired_voters.first();
        let awaits_return =
            !self.replica.is_leader() && preferred == Some(&self.links.assignment.host);
        let log = self.replica.log();
        if awaits_return && log.fsyncs.n_unsynced_bytes > 0 { log.sync() } else { Ok(()) }
    }

    fn health_metrics(&mut self, now: Duration) -> HealthMetrics {
        let latency = &self.replica.log().fsyncs.latency;
        HealthMetrics {
            fsync_latency: latency.recent(now),
            has_slow_disk: latency.is_suspect(now),
            is_polled: Some(self.peers.membership.is_polled_by_routers),
        }
    }

    pub(super) fn leadership_report(&mut self) -> LeadershipReport {
        let now = since_boot();
        let metrics = self.health_metrics(now);
        let gray_transfer = self.transfers.cooldown.latest(now);
        LeadershipReport { metrics, gray_transfer, ..self.links.report.borrow().leadership }
    }

    pub(super) fn on_leadership_report(&mut self, report: LeadershipReport) {
        if let Some(transfer) = report.gray_transfer {
            self.transfers.cooldown.learn(transfer, since_boot());
        }
        if let Some((term, cause)) = report.step_down {
            self.status.succession.record_end(term, cause);
        }
    }

    /// Reports the reason and the cooldown at once, because this process is about to forget them.
    fn announce_step_down(&mut self, term: u64, reason: TransferReason) {
        if reason.is_gray_failure() {
            self.transfers.cooldown.start(term, since_boot());
        }
        let step_down = Some((term, cause_of(reason)));
        let leadership = LeadershipReport { step_down, ..self.leadership_report() };
        self.links.report.send_modify(|report| report.leadership = leadership);
    }

    pub(super) fn transfer_leadership(&mut self, reason: TransferReason) {
        let now = since_boot();
        let others = self.peers.with_fitness(&self.replica.followers(now));
        let Some(next) = transfer_target(reason, &others) else {
            self.role = Role::Stopped;
            return;
        };
        let to = self.peers.get(next).map(|connected| &connected.host);
        if reason.is_urgent() && reason != TransferReason::Unhealthy(HealthIssue::Stopping) {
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
