//! Pure. Plans the host commands that give each shard its replicas. [`crate::ReplicaGroup`] decides
//! where replicas should be, and when one may be deleted.

use std::sync::Arc;

use capacity::Placer;
use handoff::Shard;
use rebalance::{ClusterState, ShardRole};
use shard_api::{DesiredMembership, HostCommand, HostOperation, HostedReplica, Membership};

use super::{Group, Groups};
use crate::replica_group::PlacementStep;
use crate::view::{Desired, View};

/// The operations on one shard's replicas, each with the host that should execute it.
type Operations = Vec<(String, HostOperation)>;

impl Groups {
    /// Plans the commands to send now. `accepted_losses` are the data losses that a user has
    /// accepted. `new_id` proposes the ID of a new group; if necessary, it is raised above every
    /// group ID reported for the shard.
    pub fn commands(
        &mut self,
        view: &View<'_>,
        accepted_losses: &[Shard],
        new_id: impl Fn() -> u64,
    ) -> Vec<HostCommand> {
        let account = view.account(&self.hosts);
        let Desired { shards, replication_factor, .. } = view.desired;
        Arc::make_mut(&mut self.layout).update(
            shards,
            &self.sites,
            *replication_factor,
            account.max_replicas(),
        );
        let layout = Arc::clone(&self.layout);
        let mut placer = Placer::new(&layout, account, view.conditions(&self.hosts));
        let mut commands = Vec::new();
        for shard in self.shards() {
            let max_group_id =
                self.hosts.replicas_of(&shard).filter_map(|(.., replica)| replica.group).max();
            let bootstrap = || {
                HostOperation::Bootstrap(new_id().max(max_group_id.unwrap_or(0).saturating_add(1)))
            };
            let mut operations = Operations::new();
            match self.by_shard.remove(&shard) {
                Some(group) if self.is_obsolete(view, &shard, &group) => {
                    self.obsolete.insert((shard.clone(), Some(group.id)));
                }
                Some(mut group) => {
                    let is_accepted = |(_, loss): &(String, _)| {
                        accepted_losses.iter().any(|it| it.name == shard && it.incarnation == *loss)
                    };
                    operations =
                        match group.survivor_and_loss_id(&shard, &self.hosts).filter(is_accepted) {
                            Some((survivor, _)) => vec![(survivor, bootstrap())],
                            None => self.reconcile_group(view, &shard, &mut group, &mut placer),
                        };
                    self.by_shard.insert(shard.clone(), group);
                }
                None if self.may_be_superseded(view, &shard) => continue,
                None if self.may_bootstrap(view, &shard) => {
                    operations.push((shard.clone(), bootstrap()));
                }
                // An empty host must return to unreplicated mode to create its own shard.
                None if view.desired.replication_factor == 1
                    && self.n_replicas_on(&shard) == Some(0) =>
                {
                    operations.push((shard.clone(), HostOperation::Dissolve));
                }
                None => {}
            }
            operations.extend(self.discard_former_replicas(&shard));
            commands.extend(operations.into_iter().filter_map(|(host, operation)| {
                let expected =
                    self.hosts.reachable(&host)?.replicas.get(&shard).map(|it| it.identity());
                Some(HostCommand { host, shard: shard.clone(), expected, operation })
            }));
        }
        commands
    }

    /// Whether the shard's group may still have a quorum that can elect a leader. The shard's
    /// unreplicated store may then be a restored backup. Two voters are the sign, because a
    /// dissolved group leaves at most one replica that still considers itself a voter. Unreachable
    /// hosts together count as one possible voter.
    fn may_be_superseded(&self, view: &View<'_>, shard: &str) -> bool {
        let Some(unreplicated) = self.unreplicated_shard(shard) else { return false };
        let may_vote = |replica: &HostedReplica| {
            (replica.group.is_some() && replica.incarnation == unreplicated.incarnation)
                && replica.state.as_ref().is_none_or(|it| it.voters.contains(&it.replica_id))
        };
        let n_voters =
            self.hosts.replicas_of(shard).filter(|(.., replica)| may_vote(replica)).count();
        n_voters + usize::from(!self.all_volumes_reachable(view.infrastructure)) >= 2
    }

    /// Whether to bootstrap a group for a shard that has none.
    fn may_bootstrap(&self, view: &View<'_>, shard: &str) -> bool {
        let Some(own) = self.hosts.reachable(shard) else { return false };
        let is_needed = view.desired.replication_factor > 1
            && (view.desired.is_desired(shard) || view.is_listed(shard));
        is_needed
            && match own.replicas.get(shard) {
                Some(replica) if replica.group.is_some() => false,
                // Routers of an older release cannot find a replicated shard, so wait for the
                // upgrade to finish, unless another shard is replicated already.
                Some(unreplicated) if self.lists(shard, unreplicated.incarnation) => {
                    !view.infrastructure.has_mixed_releases
                        || self.by_shard.keys().any(|it| view.is_listed(it))
                }
                // The group would start empty, but the shard's data may be on an unreachable host.
                _ => self.is_unlisted(shard) || self.all_volumes_reachable(view.infrastructure),
            }
    }

    /// Whether a group can be deleted because it holds no keys and will never receive any: it has
    /// lost all its data, it has lost its quorum while owning nothing, or its shard was removed.
    fn is_obsolete(&self, view: &View<'_>, shard: &str, group: &Group) -> bool {
        let is_leaderless = group.replicas.leader().is_none();
        let own = self.hosts.replicas_of(shard).filter(|(.., it)| it.group == Some(group.id));
        let reported: Option<Vec<_>> = own.map(|(.., replica)| replica.state.as_ref()).collect();
        let reported =
            reported.filter(|_| is_leaderless && self.all_volumes_reachable(view.infrastructure));
        let is_lost = reported.is_some_and(|reported| {
            reported.iter().all(|it| !it.has_data)
                || self.is_unlisted(shard) && group.replicas.survivor().is_some()
        });
        let has_left = self.is_unlisted(shard)
            && !view.desired.is_desired(shard)
            && view.is_ring_current
            && (view.shard(shard).is_some_and(|it| it.role == ShardRole::Retired)
                || is_leaderless && view.ring.state == ClusterState::Converged);
        is_lost || has_left
    }

    /// Plans the operations that move a group one step towards its desired hosts.
    fn reconcile_group(
        &self,
        view: &View<'_>,
        shard: &str,
        group: &mut Group,
        placer: &mut Placer<'_>,
    ) -> Operations {
        let mut operations = Operations::new();
        // `None` if the host is unreachable or has no replica of the shard.
        let is_in_group = |host: &str| {
            let replica = self.hosts.reachable(host)?.replicas.get(shard)?;
            Some(replica.group == Some(group.id))
        };
        let policy = view.desired.policy();
        // Shrinking to the shard's own host would leave the only replica on a terminating volume.
        let is_unsafe = policy.replication_factor == 1
            && view.infrastructure.terminating_volumes.contains(shard);
        match if is_unsafe { None } else { group.replicas.plan(policy, placer, self.now) } {
            Some(PlacementStep::Remove(host)) => {
                group.replicas.mark_removed(&host);
                operations.extend(
                    (is_in_group(&host) == Some(true)).then_some((host, HostOperation::Discard)),
                );
            }
            Some(PlacementStep::Dissolve) if self.n_replicas_on(shard) == Some(1) => {
                operations.push((shard.to_owned(), HostOperation::Dissolve));
            }
            Some(PlacementStep::Add(_) | PlacementStep::Dissolve) | None => {}
        }
        let own = || self.hosts.replicas_of(shard).filter(|(.., it)| it.group == Some(group.id));
        let with_data = own().filter(|(.., it)| it.state.as_ref().is_some_and(|it| it.has_data));
        // The group displaces an unreplicated store on the shard's own host. But without a ring
        // document, a lone leaderless replica may be older than that store.
        let prevails =
            self.listed.is_some() || group.replicas.leader().is_some() || with_data.count() > 1;
        if prevails && self.unreplicated_shard(shard).is_some() {
            operations.push((shard.to_owned(), HostOperation::Discard));
        }
        let Membership { version, desired_voters: desired_hosts, .. } = group.replicas.membership();
        // Add replicas even without a leader: after a power loss, the other replicas wait for a
        // missing voter until a new replica on the same host proves that the voter is gone.
        for host in &desired_hosts {
            group.replicas.mark_added(host);
            if is_in_group(host).is_none()
                && self.unreplicated_shard(host).is_none()
                && group.replicas.may_add(host)
            {
                operations.push((host.clone(), HostOperation::Join(group.incarnation, group.id)));
            }
        }
        let max_bytes_per_second = view.desired.max_bytes_per_second;
        let membership = DesiredMembership { version, voters: desired_hosts, max_bytes_per_second };
        let outdated = own().filter(|(.., replica)| replica.desired != membership);
        operations.extend(
            outdated.map(|(host, ..)| (host.clone(), HostOperation::Configure(membership.clone()))),
        );
        operations
    }

    /// Discards the replicas of former groups once they cannot hold the shard's only data.
    fn discard_former_replicas(&self, shard: &str) -> Operations {
        let group = self.by_shard.get(shard);
        let serving = match group {
            Some(group) => group.replicas.leader().map(|_| group.incarnation),
            None => self.unreplicated_shard(shard).map(|unreplicated| unreplicated.incarnation),
        };
        let is_safe = self.is_unlisted(shard) || serving.is_some_and(|it| self.lists(shard, it));
        let remaining = self.hosts.replicas_of(shard).filter(|(.., replica)| {
            let is_former = replica.group.is_some() && replica.group != group.map(|group| group.id);
            is_former && (is_safe || self.is_obsolete_replica(shard, replica))
        });
        remaining.map(|(host, ..)| (host.clone(), HostOperation::Discard)).collect()
    }

    fn n_replicas_on(&self, host: &str) -> Option<usize> {
        Some(self.hosts.reachable(host)?.replicas.len())
    }
}
