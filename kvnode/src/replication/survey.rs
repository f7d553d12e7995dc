//! Shell. Lets a host ask the replicas of a group for reports that are newer than the question.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::{HealthIssue, ReplicaId, Witness, confirms_discard};
use futures_util::future::join_all;
use shard_api::Access;
use tokio::time::sleep;

use super::links::{Dialer, PEER_TIMEOUT, next_frame};
use super::wire::{Frame, Report};
use crate::config::ReplicaAssignment;

/// How long the slower of two replicas gets to reach the end of the other's log.
const CATCH_UP_TIME: Duration = Duration::from_millis(500);

/// What a host learns from asking its own replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Working,
    /// A read of its files has failed.
    Damaged,
    /// It needs a snapshot that does not fit next to its data.
    LacksSpace,
    /// It is not running, or its Raft loop is blocked.
    Silent,
}

/// Asks on behalf of one host.
pub(crate) struct Survey {
    own: ReplicaAssignment,
    dialer: Dialer,
}

impl Survey {
    pub(crate) const fn new(own: ReplicaAssignment, access: Access) -> Self {
        Self { dialer: Dialer { group: own.group, access }, own }
    }

    /// Asks the host's own replica, which listens on `address`.
    pub(crate) async fn condition(&self, address: &str) -> Condition {
        match self.fresh_report(&self.own.host, address).await.map(|(_, report)| report) {
            Some(Report { lacks_space: true, .. }) => Condition::LacksSpace,
            Some(Report { health_issue: Some(HealthIssue::Unreadable), .. }) => Condition::Damaged,
            Some(_) => Condition::Working,
            None => Condition::Silent,
        }
    }

    /// If two other voters are healthy and have every committed entry, returns the size of their
    /// data in bytes. That is evidence only if the host's replica stopped before the call.
    pub(crate) async fn confirm_redundancy(
        &self,
        addresses: &BTreeMap<String, String>,
    ) -> Option<u64> {
        let (earlier, _) = self.witnesses(addresses).await;
        sleep(CATCH_UP_TIME).await;
        let (later, sizes) = self.witnesses(addresses).await;
        let is_confirmed = confirms_discard(self.own.new_replica_id(), &earlier, &later);
        sizes.into_iter().max().filter(|_| is_confirmed)
    }

    /// The statements of the healthy replicas on other hosts, and the sizes of their data.
    async fn witnesses(&self, addresses: &BTreeMap<String, String>) -> (Vec<Witness>, Vec<u64>) {
        let others = addresses.iter().filter(|(host, _)| **host != self.own.host);
        let asking: Vec<_> = others.map(|(host, at)| self.fresh_report(host, at)).collect();
        let witnesses = join_all(asking).await.into_iter().flatten().filter_map(|(id, report)| {
            let voters = report.voters.filter(|_| report.health_issue.is_none())?;
            Some((Witness { id, voters, last: report.last }, report.stored_bytes))
        });
        witnesses.unzip()
    }

    async fn fresh_report(&self, host: &str, address: &str) -> Option<(ReplicaId, Report)> {
        let (mut link, id) = self.dialer.connect(host, address).await.ok()?;
        // The first report is older than the connection.
        next_frame(&mut link, PEER_TIMEOUT).await.ok()?;
        match next_frame(&mut link, PEER_TIMEOUT).await {
            Ok(Frame::Report(report)) => Some((id, report)),
            _ => None,
        }
    }
}
