//! Shell. Looks into all replicas between two ticks, and checks the invariants of replication.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use engine::{ColumnFamily, Engine, SimulatedVolume};
use handoff::{Decisions, Side, SourceState, invariants};
use kvnode::simulated::{ReplicaProbe, decisions};
use kvnode::volumes;
use ring::RangeSet;
use shard_api::{Hosts, LeaderChangeCause};
use shell::simulation::since_boot_of;
use store::{Kind, MetaKey};

use super::committed::{Versions, compare};
use super::infrastructure::Node;
use crate::checks::{self, Stores};
use crate::coverage::Situation;
use crate::plan::REPLICAS;
use crate::shared::Shared;
use crate::violation::require;

/// The interval between the checks that read all records.
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Observer {
    shared: Rc<Shared>,
    /// Every group that has existed, oldest first.
    groups: Vec<Group>,
    /// The running processes.
    replicas: Vec<Replica>,
    versions: Versions,
    next_scan: Duration,
}

/// What has been observed of a replica group.
#[derive(Default)]
pub(super) struct Group {
    pub(super) shard: String,
    id: u64,
    /// The highest term that has had a leader, and the machine of that leader.
    pub(super) term: u64,
    pub(super) leader: usize,
    pub(super) previous_leader: usize,
    /// The highest term whose leader has started the shard.
    pub(super) serving_term: u64,
    /// The highest index that a replica has applied, and the decisions at that index.
    index: u64,
    pub(super) decisions: Option<Decisions>,
    encoded_decisions: Option<Bytes>,
    /// The number of snapshots that each machine's volume has installed, once it has data.
    n_snapshots: BTreeMap<usize, u64>,
}

struct Replica {
    probe: Rc<ReplicaProbe>,
    volume: SimulatedVolume,
    node: usize,
    /// An index into [`Observer::groups`].
    group: usize,
    has_lease: bool,
    /// The ranges that it serves whenever it has a lease.
    ranges: RangeSet,
}

impl Observer {
    pub(super) fn new(shared: Rc<Shared>) -> Self {
        Self {
            shared,
            groups: Vec::new(),
            replicas: Vec::new(),
            versions: Versions::default(),
            next_scan: Duration::ZERO,
        }
    }

    /// The groups that have a running replica.
    pub(super) fn groups(&self) -> impl Iterator<Item = &Group> {
        let is_running = |index| self.replicas.iter().any(|it| it.group == index);
        self.groups.iter().enumerate().filter(move |(it, _)| is_running(*it)).map(|(_, it)| it)
    }

    /// The committed state of each shard that has a leader.
    pub(super) fn stores(&self) -> Stores {
        let leaders = self.replicas.iter().filter(|it| self.leads(it));
        leaders
            .filter_map(|it| Some((it.probe.shard.clone(), it.volume.applied_state()?)))
            .collect()
    }

    /// The ranges that the newest leader of each shard serves.
    pub(super) fn serving(&self) -> BTreeMap<String, RangeSet> {
        self.ranges_of(|it| self.leads(it))
    }

    fn leads(&self, replica: &Replica) -> bool {
        replica.probe.raft().is_leader && self.groups[replica.group].leader == replica.node
    }

    /// Checks that exactly the desired replicas run, and that the controller sees them in sync.
    pub(super) fn settled(&self) -> anyhow::Result<()> {
        let desired = self.shared.desired.borrow();
        let serving = self.serving();
        for shard in desired.iter() {
            let n_replicas = self.replicas.iter().filter(|it| it.probe.shard == *shard).count();
            ensure!(n_replicas == REPLICAS, "{shard} has {n_replicas} replicas");
            ensure!(serving.contains_key(shard), "{shard} has no leader");
        }
        ensure!(self.replicas.len() == desired.len() * REPLICAS, "a former shard has replicas");
        ensure!(self.shared.is_settled.get(), "some replicas are out of place or out of sync");
        Ok(())
    }

    /// Checks that every replica has applied all entries, and has the same state as its leader.
    pub(super) fn identical(&mut self) -> anyhow::Result<()> {
        for replica in &self.replicas {
            let state = replica.state_at(self.groups[replica.group].index);
            ensure!(state.is_some(), "{} lags", replica.name());
        }
        self.scan()
    }

    pub(super) fn check(&mut self, nodes: &[Node], now: Duration) -> anyhow::Result<()> {
        self.track_processes(nodes);
        let mut is_changed = false;
        let shared = &*self.shared;
        let reports = shared.reports.take();
        for replica in &self.replicas {
            replica.check_exit_notice(&reports)?;
            let group = &mut self.groups[replica.group];
            group.observe(shared, replica, now).with_context(|| replica.name())?;
        }
        for replica in &mut self.replicas {
            let group = &mut self.groups[replica.group];
            let raft = replica.probe.raft();
            let own_time = since_boot_of(nodes[replica.node].address, now);
            let left = raft.lease_until.unwrap_or_default().saturating_sub(own_time);
            // A stopped clock always breaks the leases. What counts then is what clients see.
            let has_lease = !left.is_zero() && shared.plan.stopped_clock.is_none();
            require!(
                !has_lease || group.leader == replica.node,
                OneLease,
                "the lease of {} lasts another {left:?}, but kv-{} leads term {}",
                replica.name(),
                group.leader,
                group.term
            );
            is_changed |= std::mem::replace(&mut replica.has_lease, has_lease) != has_lease;
            if let Some(ranges) = replica.probe.serving() {
                if raft.is_leader && group.serving_term < raft.term {
                    group.serving_term = raft.term;
                    group.count_leader_change(shared, replica, now);
                }
                replica.take_over(shared, ranges)?;
                is_changed = true;
            }
        }
        if is_changed {
            checks::no_overlap(&self.ranges_of(|it| it.has_lease))?;
        }
        if now >= self.next_scan {
            self.next_scan = now + SCAN_INTERVAL;
            self.scan()?;
        }
        Ok(())
    }

    fn ranges_of(&self, filter: impl Fn(&&Replica) -> bool) -> BTreeMap<String, RangeSet> {
        self.replicas
            .iter()
            .filter(filter)
            .map(|it| (it.probe.shard.clone(), it.ranges.clone()))
            .collect()
    }

    /// Updates the list of running replicas.
    fn track_processes(&mut self, nodes: &[Node]) {
        let mut former = std::mem::take(&mut self.replicas);
        self.replicas.reserve(former.len());
        for (node, Node { machine, .. }) in nodes.iter().enumerate() {
            for probe in machine.replicas() {
                let replica = match former.iter().position(|it| Rc::ptr_eq(&it.probe, &probe)) {
                    Some(index) => former.swap_remove(index),
                    None => Replica {
                        volume: volumes::simulated(&probe.store_dir),
                        group: self.group_of(&probe),
                        probe,
                        node,
                        has_lease: false,
                        ranges: RangeSet::default(),
                    },
                };
                self.replicas.push(replica);
            }
        }
    }

    fn group_of(&mut self, probe: &ReplicaProbe) -> usize {
        let is_own = |group: &Group| group.shard == probe.shard && group.id == probe.group;
        self.groups.iter().position(is_own).unwrap_or_else(|| {
            self.groups.push(Group {
                shard: probe.shard.clone(),
                id: probe.group,
                ..Group::default()
            });
            self.groups.len() - 1
        })
    }

    /// Checks the records of the replicas that have applied all entries of their group.
    fn scan(&mut self) -> anyhow::Result<()> {
        for (index, group) in self.groups.iter().enumerate() {
            let members = self.replicas.iter().filter(|it| it.group == index);
            let states: Vec<_> = members.filter_map(|it| it.state_at(group.index)).collect();
            let Some((first, decisions)) = states.first().zip(group.decisions.as_ref()) else {
                continue;
            };
            let place = || format!("{} at index {}", group.shard, group.index);
            self.versions.check(first, decisions).with_context(place)?;
            for other in &states[1..] {
                compare(&**first, &**other).with_context(place)?;
                self.shared.coverage.count(Situation::ReplicasCompared);
            }
        }
        Ok(())
    }
}

impl Group {
    /// Whether the shard has committed a handoff that is in such a state.
    pub(super) fn has_handoff(&self, matches: impl Fn(Side) -> bool) -> bool {
        self.decisions.iter().flat_map(|it| it.handoffs().values()).any(|it| matches(it.side))
    }

    fn observe(&mut self, shared: &Shared, replica: &Replica, now: Duration) -> anyhow::Result<()> {
        let log =
            |text: String| shared.trace.add(now.as_millis(), &format!("{} {text}", replica.name()));
        let raft = replica.probe.raft();
        if raft.is_leader && raft.term > self.term {
            log(format!("wins term {}", raft.term));
            self.term = raft.term;
            self.previous_leader = std::mem::replace(&mut self.leader, replica.node);
        }
        let is_rival = raft.is_leader && raft.term == self.term && replica.node != self.leader;
        require!(!is_rival, OneLeader, "kv-{} also leads term {}", self.leader, self.term);

        let index = replica.volume.applied_index();
        let n_snapshots = replica.volume.n_installed_checkpoints();
        if index == 0 {
            self.n_snapshots.remove(&replica.node);
        } else if self
            .n_snapshots
            .insert(replica.node, n_snapshots)
            .is_some_and(|it| it < n_snapshots)
        {
            log(format!("replaces its data with a snapshot at index {index}"));
            shared.coverage.count(Situation::RaftSnapshot);
        }
        if index > self.index
            && let Some(state) = replica.volume.applied_state()
        {
            self.index = index;
            self.check_decisions(shared, state)?;
        }
        Ok(())
    }

    /// Checks that the committed decisions are consistent, and that none has been taken back.
    fn check_decisions(&mut self, shared: &Shared, state: Arc<dyn Engine>) -> anyhow::Result<()> {
        let encoded = state.get(ColumnFamily::Meta, MetaKey::Decisions.key())?;
        if encoded == self.encoded_decisions {
            return Ok(());
        }
        let after = decisions(state)?.context("the shard has lost its decisions")?;
        invariants::one_handoff(&after)?;
        if let Some(before) = &self.decisions {
            invariants::epoch_monotone(before, &after)?;
            invariants::term_monotone(before, &after)?;
            shared.coverage.count_balancing(before, &after);
        }
        self.encoded_decisions = encoded;
        self.decisions = Some(after);
        Ok(())
    }

    fn count_leader_change(&self, shared: &Shared, leader: &Replica, now: Duration) {
        let Some(cause) = leader.probe.state().leader_change.map(|it| it.cause) else { return };
        shared.trace.add(now.as_millis(), &format!("{} takes over: {cause:?}", leader.name()));
        let is_failover =
            matches!(cause, LeaderChangeCause::Crashed | LeaderChangeCause::Unresponsive);
        let is_frozen = self.has_handoff(|it| it == Side::Source(SourceState::Frozen));
        for (situation, is_reached) in [
            (Situation::Failover, is_failover),
            (Situation::FailoverDuringHandoff, is_failover && self.has_handoff(Side::is_open)),
            (Situation::FailoverWhileFrozen, is_failover && is_frozen),
            (Situation::ExitNotice, cause == LeaderChangeCause::Crashed),
            (Situation::TransferFromSlowDisk, cause == LeaderChangeCause::SlowDisk),
            (Situation::TransferFromUnreachableLeader, cause == LeaderChangeCause::Unreachable),
        ] {
            if is_reached {
                shared.coverage.count(situation);
            }
        }
    }
}

impl Replica {
    fn name(&self) -> String {
        format!("{}@{}", self.probe.shard, self.probe.host)
    }

    /// Checks TrueExit: a host never reports the exit of a leader whose process still leads.
    fn check_exit_notice(&self, reports: &Hosts) -> anyhow::Result<()> {
        let host = reports.0.get(&self.probe.host);
        if let Some(reported) = host.and_then(|it| it.replicas.get(&self.probe.shard))
            && reported.group == Some(self.probe.group)
            && let Some(notice) = &reported.exited_leader
        {
            let raft = self.probe.raft();
            let still_leads = raft.is_leader && raft.term == notice.term;
            require!(!still_leads, TrueExit, "{} still leads, despite {notice:?}", self.name());
        }
        Ok(())
    }

    fn state_at(&self, index: u64) -> Option<Arc<dyn Engine>> {
        self.volume.applied_state().filter(|_| self.volume.applied_index() == index)
    }

    /// Records the ranges that the replica serves, and checks the pages in the new ones.
    fn take_over(&mut self, shared: &Shared, ranges: RangeSet) -> anyhow::Result<()> {
        let before = std::mem::replace(&mut self.ranges, ranges);
        let state = self.volume.applied_state();
        let state = state.with_context(|| format!("{} serves while it replays", self.name()))?;
        for kind in checks::take_over(shared, &self.name(), state, &before, &self.ranges)?.paged {
            shared.coverage.count(match kind {
                Kind::LargeHash | Kind::ExpiringHash => Situation::PagedHash,
                Kind::List => Situation::PagedList,
                Kind::Set => Situation::PagedSet,
                Kind::SortedSet => Situation::PagedSortedSet,
                Kind::Stream => Situation::PagedStream,
                Kind::String | Kind::PagedString | Kind::Hash | Kind::Json => continue,
            });
        }
        Ok(())
    }
}
