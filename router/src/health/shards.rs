//! Pure. Problems with shards, their replicas, and scaling.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rebalance::{
    ClusterState, LostVolume, ReplicationStatus, ShardRole, ShardStatus, Status, SurvivingReplica,
};
use shard_api::SyncState;

use super::{Facts, Kind, Problem, TRANSITION_GRACE, list, sentence};
use crate::routing::table::Owner;

/// How long a new shard or replica may take to start before that is a problem.
const JOIN_GRACE: Duration = Duration::from_secs(30);

struct Shards<'a> {
    facts: &'a Facts<'a>,
    status: &'a Status,
    /// The grace period of an outage, which is zero unless the cluster is starting or changing.
    grace: Duration,
}

/// What is wrong with a replica of a shard that is still serving.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault<'a> {
    Unreachable,
    NotStarted,
    Diverged,
    Unhealthy(&'a str),
    Lagging,
}

pub(super) fn problems(facts: &Facts<'_>, status: &Status) -> Vec<Problem> {
    let is_changing = status.state == ClusterState::Moving
        || status.shards.iter().any(|shard| shard.role != ShardRole::Member);
    let grace = if is_changing || facts.is_starting() { TRANSITION_GRACE } else { Duration::ZERO };
    let shards = Shards { facts, status, grace };
    match status.state {
        ClusterState::Bootstrapping => Vec::new(),
        // The coordinator of an existing cluster also starts in this state, and may be stuck in it.
        ClusterState::Starting if facts.is_starting() || status.epoch == 0 => Vec::new(),
        _ => shards.problems(),
    }
}

impl<'a> Shards<'a> {
    fn problems(&self) -> Vec<Problem> {
        let (serving, down): (Vec<_>, Vec<_>) = self.owners().partition(|shard| shard.ready);
        let mut problems: Vec<_> = self.status.lost.iter().map(|lost| self.lost(lost)).collect();
        problems.extend(self.status.colocation_refusals.iter().map(|refusal| {
            let summary = "A database is not placed as requested.";
            Problem::new(Kind::ChangeBlocked, summary, sentence(refusal))
        }));
        let (mut leaderless, mut stopped) = (Vec::new(), Vec::new());
        for shard in &down {
            let survivor = shard.replication.as_ref().and_then(|group| group.survivor.as_ref());
            problems.extend(survivor.and_then(|survivor| self.lost_quorum(&shard.name, survivor)));
            match &shard.replication {
                _ if survivor.is_some_and(|survivor| !survivor.is_starting) => {}
                Some(ReplicationStatus { leader: None, .. }) => leaderless.push(*shard),
                _ => stopped.push(*shard),
            }
        }
        problems.extend(self.leaderless(&leaderless));
        problems.extend(self.stopped(&stopped));
        // An outage blocks scaling, so that needs no entry of its own.
        if problems.is_empty() {
            problems.extend(self.blocked());
        }
        let explained = down.iter().flat_map(|shard| unreachable_hosts(shard)).collect();
        problems.extend(self.replica_problems(&serving, &explained));
        problems.extend(serving.iter().filter_map(|shard| self.read_error(shard)));
        problems
    }

    /// The shards that commands are routed to, except those whose volume is lost. A shard that owns
    /// nothing is starting or stopping, which affects no client.
    fn owners(&self) -> impl Iterator<Item = &'a ShardStatus> {
        let (table, lost) = (self.facts.table, &self.status.lost);
        let owners = table.owners.iter().filter_map(|(_, owner)| {
            let (Owner::Claimed { shard, .. } | Owner::Expected(shard)) = *owner;
            Some(&*table.shard(shard)?.name)
        });
        let owners: BTreeSet<&str> = owners.collect();
        self.status.shards.iter().filter(move |shard| {
            // A member without an address is missing from the routing table.
            let is_unrouted =
                shard.role == ShardRole::Member && !table.admin_addresses.contains_key(&shard.name);
            (is_unrouted || owners.contains(&*shard.name))
                && lost.iter().all(|lost| lost.shard.name != shard.name)
        })
    }

    fn accept_loss(&self, shard: &str) -> Option<String> {
        match &self.facts.kubernetes {
            Some(cluster) => cluster.loss_commands.get(shard).cloned(),
            None => Some(format!("ringkv accept-loss {shard} --url {}", self.facts.url)),
        }
    }

    fn lost(&self, lost: &LostVolume) -> Problem {
        let (shard, percent) = (&lost.shard.name, lost.share * 100.0);
        let summary =
            format!("The volume of {shard} is lost, and with it {percent:.0}% of the keys.");
        let remedy = "Commands on those keys fail, and the cluster cannot scale. Bring the volume \
                      back if you can. Otherwise, accept the loss, which discards those keys.";
        Problem::new(Kind::DataLost, summary, remedy)
            .with_command(self.accept_loss(shard))
            .with_topic("all-replicas-of-a-shard-are-lost")
    }

    fn lost_quorum(&self, shard: &str, survivor: &SurvivingReplica) -> Option<Problem> {
        let grace = match survivor.is_starting {
            false => self.grace,
            // On Kubernetes, the status has no history, so the router measures the time itself.
            true => self.facts.kubernetes.as_ref().map(|_| SurvivingReplica::GRACE)?,
        };
        let survivor = survivor.has_data.then_some(&survivor.host);
        let problem = match survivor {
            Some(host) => Problem::new(
                Kind::DataLost,
                format!("Shard {shard} has lost its quorum: only the replica on {host} is left."),
                "Commands on its keys fail. Bring another replica back, and no data is lost. If \
                 both are gone for good, accept the loss, which discards any writes that the \
                 remaining replica has not received.",
            )
            .with_topic("two-replicas-of-a-shard-are-lost"),
            None => Problem::new(
                Kind::DataLost,
                format!("All replicas of {shard} are empty."),
                "Commands on its keys fail. Check that the original volumes are mounted.",
            )
            .with_topic("all-replicas-of-a-shard-are-lost"),
        };
        Some(problem.with_command(survivor.and_then(|_| self.accept_loss(shard))).with_grace(grace))
    }

    fn leaderless(&self, shards: &[&ShardStatus]) -> Option<Problem> {
        let summary = about(shards, "has no leader", "have no leader")?;
        let hosts: BTreeSet<_> = shards.iter().flat_map(|it| unreachable_hosts(it)).collect();
        let mut remedy =
            "The affected keys are unavailable until a leader is elected, which takes \
                          a few seconds if two replicas are running."
                .to_owned();
        if !hosts.is_empty() {
            let hosts = list(&Vec::from_iter(hosts.iter().copied()));
            remedy += &format!(" Find out why the replicas on {hosts} are unreachable.");
        }
        let command = hosts.first().and_then(|host| self.describe_pod(host));
        let problem = Problem::new(Kind::ShardDown, summary, remedy).with_topic("replica-states");
        Some(problem.with_command(command).with_grace(self.grace))
    }

    fn stopped(&self, shards: &[&ShardStatus]) -> Option<Problem> {
        let (summary, first) = (about(shards, "is down", "are down")?, shards.first()?);
        let cause = first.error.as_ref().map(|error| sentence(&format!("{}: {error}", first.name)));
        let remedy = format!("The affected keys are unavailable. {}", self.check_host());
        let remedy = cause.map_or_else(|| remedy.clone(), |cause| format!("{remedy} {cause}"));
        let leader = first.replication.as_ref().and_then(|it| it.leader.as_ref());
        Some(Problem {
            command: self.describe_pod(leader.unwrap_or(&first.name)),
            topic: self.facts.kubernetes.as_ref().map(|_| "a-node-has-failed".to_owned()),
            ..Problem::new(Kind::ShardDown, summary, remedy).with_grace(self.grace)
        })
    }

    /// On Kubernetes, the operator reports this instead, because it also sees pods and volumes.
    fn blocked(&self) -> Option<Problem> {
        let Status { state, reasons, shards, .. } = self.status;
        let mut groups = shards.iter().filter_map(|shard| shard.replication.as_ref());
        let lacks_replicas = groups.any(|group| group.hosts.len() < group.desired);
        let summary = match state {
            ClusterState::Blocked | ClusterState::Starting => "Scaling is blocked.",
            _ if lacks_replicas => "Replication is blocked.",
            _ => return None,
        };
        if reasons.is_empty() || self.facts.kubernetes.is_some() {
            return None;
        }
        let is_joining =
            shards.iter().any(|shard| !shard.ready && shard.role != ShardRole::Retired);
        let remedy: Vec<_> = reasons.iter().map(|reason| sentence(reason)).collect();
        let problem = Problem::new(Kind::ChangeBlocked, summary, remedy.join(" "));
        Some(problem.with_grace(if is_joining { JOIN_GRACE } else { TRANSITION_GRACE }))
    }

    /// Returns one problem for each host and fault. Hosts in `explained` are already known to be
    /// unreachable.
    fn replica_problems(
        &self,
        serving: &[&'a ShardStatus],
        explained: &BTreeSet<&str>,
    ) -> Vec<Problem> {
        let mut faults: BTreeMap<(Fault<'_>, &str), Vec<&str>> = BTreeMap::new();
        for shard in serving {
            let Some(group) = &shard.replication else { continue };
            let is_short = group.in_sync < group.desired;
            for (host, state) in &group.hosts {
                let fault = match (group.errors.get(host), state) {
                    (Some(error), _) => Fault::Unhealthy(error),
                    (_, SyncState::Diverged) => Fault::Diverged,
                    (_, SyncState::Unreachable) if is_short && !explained.contains(&**host) => {
                        match group.joining.contains(host) {
                            true => Fault::NotStarted,
                            false => Fault::Unreachable,
                        }
                    }
                    // New replicas lag while they are being filled.
                    (_, SyncState::Lagging | SyncState::CatchingUp { .. })
                        if is_short && self.status.state != ClusterState::Moving =>
                    {
                        Fault::Lagging
                    }
                    _ => continue,
                };
                faults.entry((fault, host)).or_default().push(&shard.name);
            }
        }
        faults.iter().map(|((fault, host), shards)| self.fault(*fault, host, shards)).collect()
    }

    fn fault(&self, fault: Fault<'_>, host: &str, shards: &[&str]) -> Problem {
        let (replicas, is, has) = if shards.len() == 1 {
            ("replica of shard", "is", "has")
        } else {
            ("replicas of shards", "are", "have")
        };
        let subject = format!("The {replicas} {} on host {host}", list(shards));
        let logs = self.facts.kubectl(&format!("logs {host}"));
        match fault {
            Fault::Unreachable => {
                let remedy =
                    format!("Another failure could cause an outage. {}", self.check_host());
                Problem::new(Kind::ReplicaUnhealthy, format!("{subject} {is} unreachable."), remedy)
                    .with_command(self.describe_pod(host))
                    .with_topic("replica-states")
                    .with_grace(self.grace)
            }
            Fault::NotStarted => {
                let summary = format!("{subject} {has} not started.");
                Problem::new(Kind::ReplicaUnhealthy, summary, self.check_host())
                    .with_command(self.describe_pod(host))
                    .with_topic("replica-states")
                    .with_grace(JOIN_GRACE)
            }
            Fault::Diverged => {
                let remedy = "Check the memory and disks of both machines, and then rebuild the \
                              replica on the faulty one.";
                let summary = format!("{subject} {has} diverged from the leader.");
                Problem::new(Kind::ReplicaDiverged, summary, remedy)
                    .with_topic("rebuilding-a-replica")
            }
            Fault::Unhealthy(error) => {
                let remedy =
                    format!("{} Check the disk and the log of that host.", sentence(error));
                Problem::new(Kind::ReplicaUnhealthy, format!("{subject} {is} unhealthy."), remedy)
                    .with_command(logs)
                    .with_topic("replica-states")
            }
            Fault::Lagging => {
                let remedy = "A replica normally catches up by itself. If it does not, check the \
                              disk and the network of its host.";
                Problem::new(Kind::ReplicaUnhealthy, format!("{subject} {is} lagging."), remedy)
                    .with_command(logs)
                    .with_topic("replica-states")
                    .with_grace(TRANSITION_GRACE)
            }
        }
    }

    fn read_error(&self, shard: &ShardStatus) -> Option<Problem> {
        // An unhealthy replica has its own entry.
        let is_reported = shard.replication.as_ref().is_some_and(|group| {
            group.leader.as_ref().is_some_and(|leader| group.errors.contains_key(leader))
        });
        let error = shard.error.as_ref().filter(|_| !is_reported)?;
        let summary = format!("Shard {} cannot read some of its data.", shard.name);
        Some(
            Problem::new(Kind::DataUnreadable, summary, sentence(error))
                .with_topic("storage-errors"),
        )
    }

    fn check_host(&self) -> &'static str {
        self.facts.either(
            "`ringkv local` restarts processes that exit. If the problem persists, read the logs \
             in the data directory.",
            "Check the pod and its node.",
        )
    }

    fn describe_pod(&self, host: &str) -> Option<String> {
        self.facts.kubectl(&format!("describe pod/{host}"))
    }
}

fn unreachable_hosts(shard: &ShardStatus) -> impl Iterator<Item = &str> {
    let hosts = shard.replication.iter().flat_map(|group| &group.hosts);
    hosts.filter(|(_, state)| **state == SyncState::Unreachable).map(|(host, _)| &**host)
}

/// Builds a sentence about these shards, if there are any.
fn about(shards: &[&ShardStatus], singular: &str, plural: &str) -> Option<String> {
    let names: Vec<&str> = shards.iter().map(|shard| &*shard.name).collect();
    match names[..] {
        [] => None,
        [name] => Some(format!("Shard {name} {singular}.")),
        _ => Some(format!("Shards {} {plural}.", list(&names))),
    }
}
