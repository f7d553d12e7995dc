//! Pure. Plans the host commands that give each shard its replicas. [`crate::CopyGroup`] decides
//! where replicas should be, and when one may be deleted.

use handoff::Server;
use rebalance::{ClusterState, ServerRole};
use shard_api::{CopyWish, HostOrder, HostTask, HostedCopy, Roster};

use super::{Group, Groups};
use crate::copy_group::CopyStep;
use crate::view::View;

/// The operations on one shard's replicas, each with the host that should execute it.
type Tasks = Vec<(String, HostTask)>;

impl Groups {
    /// Plans the commands to send now. `accepted` lists the losses that a user has accepted. The
    /// closure generates the ID of a new group, which is raised above the shard's reported IDs.
    pub fn orders(
        &mut self,
        view: &View<'_>,
        accepted: &[Server],
        draw: impl Fn() -> u64,
    ) -> Vec<HostOrder> {
        let mut orders = Vec::new();
        for server in self.servers() {
            let known = self.hosts.copies_of(&server).filter_map(|(.., copy)| copy.group).max();
            let found = || HostTask::Found(draw().max(known.unwrap_or(0).saturating_add(1)));
            let mut tasks = Tasks::new();
            match self.by_server.remove(&server) {
                Some(group) if self.is_over(view, &server, &group) => {
                    self.ended.insert((server.clone(), Some(group.id)));
                }
                Some(mut group) => {
                    let is_accepted = |(_, name): &(String, _)| {
                        accepted.iter().any(|it| it.name == server && it.incarnation == *name)
                    };
                    tasks = match group.loss(&server, &self.hosts).filter(is_accepted) {
                        Some((last, _)) => vec![(last, found())],
                        None => self.tend(view, &server, &mut group),
                    };
                    self.by_server.insert(server.clone(), group);
                }
                None if self.is_contested(view, &server) => continue,
                None if self.may_found(view, &server) => tasks.push((server.clone(), found())),
                // An empty host must return to unreplicated mode to create its own shard.
                None if view.desired.replication_factor == 1
                    && self.n_copies_on(&server) == Some(0) =>
                {
                    tasks.push((server.clone(), HostTask::Dissolve));
                }
                None => {}
            }
            tasks.extend(self.leftovers(&server));
            orders.extend(tasks.into_iter().filter_map(|(host, task)| {
                let seen = self.hosts.answering(&host)?.copies.get(&server).map(|it| it.identity());
                Some(HostOrder { host, server: server.clone(), seen, task })
            }));
        }
        orders
    }

    /// Whether the shard's unreplicated store may be a restored backup, while a quorum of its group
    /// is about to elect a leader. A dissolved group leaves at most one replica that still
    /// considers itself a voter. Unreachable hosts together count as one possible voter.
    fn is_contested(&self, view: &View<'_>, server: &str) -> bool {
        let Some(only) = self.only_copy(server) else { return false };
        let may_vote = |copy: &HostedCopy| {
            (copy.group.is_some() && copy.incarnation == only.incarnation)
                && copy.state.as_ref().is_none_or(|it| it.voters.contains(&it.copy))
        };
        let n_voters = self.hosts.copies_of(server).filter(|(.., copy)| may_vote(copy)).count();
        n_voters + usize::from(!self.all_answer(view.infrastructure)) >= 2
    }

    /// Whether to bootstrap a group for a shard that has none.
    fn may_found(&self, view: &View<'_>, server: &str) -> bool {
        let Some(own) = self.hosts.answering(server) else { return false };
        let is_due = view.desired.replication_factor > 1
            && (view.desired.wants(server) || view.is_listed(server));
        is_due
            && match own.copies.get(server) {
                Some(copy) if copy.group.is_some() => false,
                // Routers of an older release cannot find a replicated shard, so wait for the
                // upgrade to finish, unless another shard is replicated already.
                Some(only) if self.lists(server, only.incarnation) => {
                    !view.infrastructure.has_mixed_releases
                        || self.by_server.keys().any(|it| view.is_listed(it))
                }
                // The group would start empty, but the shard's data may be on an unreachable host.
                _ => self.is_unlisted(server) || self.all_answer(view.infrastructure),
            }
    }

    /// Whether a group can be deleted because it holds no keys and will never receive any: it has
    /// lost all its data, it has lost its quorum while owning nothing, or its shard was removed.
    fn is_over(&self, view: &View<'_>, server: &str, group: &Group) -> bool {
        let is_leaderless = group.copies.leader().is_none();
        let own = self.hosts.copies_of(server).filter(|(.., it)| it.group == Some(group.id));
        let said: Option<Vec<_>> = own.map(|(.., copy)| copy.state.as_ref()).collect();
        let said = said.filter(|_| is_leaderless && self.all_answer(view.infrastructure));
        let is_lost = said.is_some_and(|said| {
            said.iter().all(|it| !it.has_data)
                || self.is_unlisted(server) && group.copies.last_copy().is_some()
        });
        let has_left = self.is_unlisted(server)
            && !view.desired.wants(server)
            && view.is_ring_current
            && (view.shard(server).is_some_and(|it| it.role == ServerRole::Retired)
                || is_leaderless && view.ring.state == ClusterState::Converged);
        is_lost || has_left
    }

    /// Plans the operations that move a group one step towards its desired hosts.
    fn tend(&self, view: &View<'_>, server: &str, group: &mut Group) -> Tasks {
        let mut tasks = Tasks::new();
        let is_own = |host: &str| {
            let copy = self.hosts.answering(host)?.copies.get(server)?;
            Some(copy.group == Some(group.id))
        };
        let policy = self.policy(view.desired);
        // Shrinking to the shard's own host would leave the only replica on a terminating volume.
        let is_unsafe =
            policy.copies == 1 && view.infrastructure.terminating_volumes.contains(server);
        match if is_unsafe { None } else { group.copies.plan(policy, self.now) } {
            Some(CopyStep::Remove(host)) => {
                group.copies.removed(&host);
                tasks.extend((is_own(&host) == Some(true)).then_some((host, HostTask::Discard)));
            }
            Some(CopyStep::Dissolve) if self.n_copies_on(server) == Some(1) => {
                tasks.push((server.to_owned(), HostTask::Dissolve));
            }
            Some(CopyStep::Add(_) | CopyStep::Dissolve) | None => {}
        }
        let own = || self.hosts.copies_of(server).filter(|(.., it)| it.group == Some(group.id));
        let with_data = own().filter(|(.., it)| it.state.as_ref().is_some_and(|it| it.has_data));
        // The group displaces an unreplicated store on the shard's own host. But without a ring
        // document, a lone leaderless replica may be the outdated one of the two.
        let prevails =
            self.listed.is_some() || group.copies.leader().is_some() || with_data.count() > 1;
        if prevails && self.only_copy(server).is_some() {
            tasks.push((server.to_owned(), HostTask::Discard));
        }
        let Roster { version, wanted, .. } = group.copies.roster();
        // Add replicas even without a leader: after a power loss, the others wait for a missing
        // voter until a new replica on its host proves that it is gone.
        for host in &wanted {
            group.copies.added(host);
            if is_own(host).is_none() && self.only_copy(host).is_none() {
                tasks.push((host.clone(), HostTask::Join(group.incarnation, group.id)));
            }
        }
        let max_bytes_per_second = view.desired.max_bytes_per_second;
        let wish = CopyWish { version, wanted, max_bytes_per_second };
        let untold = own().filter(|(.., copy)| copy.wish != wish);
        tasks.extend(untold.map(|(host, ..)| (host.clone(), HostTask::Wish(wish.clone()))));
        tasks
    }

    /// Discards the replicas of former groups once they cannot hold the shard's only data.
    fn leftovers(&self, server: &str) -> Tasks {
        let group = self.by_server.get(server);
        let acting = match group {
            Some(group) => group.copies.leader().map(|_| group.incarnation),
            None => self.only_copy(server).map(|only| only.incarnation),
        };
        let is_safe = self.is_unlisted(server) || acting.is_some_and(|it| self.lists(server, it));
        let left = self.hosts.copies_of(server).filter(|(.., copy)| {
            let is_former = copy.group.is_some() && copy.group != group.map(|group| group.id);
            is_former && (is_safe || self.has_ended(server, copy))
        });
        left.map(|(host, ..)| (host.clone(), HostTask::Discard)).collect()
    }

    fn n_copies_on(&self, host: &str) -> Option<usize> {
        Some(self.hosts.answering(host)?.copies.len())
    }
}
