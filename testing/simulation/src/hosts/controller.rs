//! Shell. The control plane of a replicated cluster. Like the operator and `ringkv local`, it
//! connects the real coordinator and the real replica placement to the hosts.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use placement::{Desired, Groups, Infrastructure, View};
use rebalance::{ClusterState, Coordinator};
use shard_api::{HostCommand, HostWatch, Hosts, ShardClient};
use shell::clock::{Clock as _, SystemClock, since_boot};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::{coordinator, host_addresses};
use crate::plan::REPLICAS;
use crate::shared::{CLUSTER, Shared};

const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the simulation crashes the host. A replica that has been missing for `replace_after`
/// is replaced on another host.
pub(crate) async fn run(shared: Rc<Shared>, replace_after: Duration) -> turmoil::Result {
    let names: BTreeSet<_> = host_addresses(&shared).into_keys().collect();
    loop {
        shared.directory.send_modify(|shards| shards.clear());
        let config = coordinator::config(&shared);
        let controller = Controller {
            shared: &shared,
            coordinator: coordinator::start(&shared, 0, &config).await,
            groups: Groups::default(),
            desired: Desired {
                shards: config.initial_members,
                replication_factor: REPLICAS,
                replace_after,
                ..Desired::default()
            },
            infrastructure: Infrastructure {
                hosts: names.clone(),
                volumes: names.clone(),
                ..Infrastructure::default()
            },
        };
        controller.lead().await;
    }
}

struct Controller<'a> {
    shared: &'a Shared,
    coordinator: Coordinator,
    groups: Groups,
    desired: Desired,
    infrastructure: Infrastructure,
}

impl Controller<'_> {
    /// Runs until a delayed write of an earlier coordinator replaces the ring document.
    async fn lead(mut self) {
        let addresses = host_addresses(self.shared);
        let client = ShardClient::new(COMMAND_TIMEOUT);
        let mut hosts = HostWatch::new(CLUSTER, None);
        hosts.follow(&addresses);
        let mut reports = hosts.subscribe();
        let mut requests = JoinSet::new();
        let mut ticks = interval(RECONCILE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.coordinator.status().state != ClusterState::Superseded {
            tokio::select! {
                _ = reports.changed() => {
                    self.shared.reports.replace(reports.borrow().clone());
                    self.observe(reports.borrow().clone());
                    continue;
                }
                Some(_) = requests.join_next() => continue,
                _ = ticks.tick(), if requests.is_empty() => self.observe(reports.borrow().clone()),
            }
            for command in self.plan() {
                let HostCommand { host, shard, operation, .. } = &command;
                self.shared.log(&format!("controller tells {shard}@{host}: {operation:?}"));
                let address = addresses[host].to_string();
                let client = client.clone();
                // A command that fails is planned again.
                requests.spawn(async move { client.send_command(&address, &command).await });
            }
        }
    }

    /// Records the reports of the hosts, and passes new leaders on to the coordinator.
    fn observe(&mut self, reports: Hosts) {
        let membership = self.coordinator.watch_membership().borrow().clone();
        self.groups.observe(reports, [], membership.as_ref().map(|it| &it.document), since_boot());
        let current = self.groups.addresses(&self.desired, &self.infrastructure);
        self.shared.directory.send_if_modified(|known| std::mem::replace(known, current) != *known);
    }

    fn plan(&mut self) -> Vec<HostCommand> {
        let requested = self.shared.desired.borrow().clone();
        if self.coordinator.status().desired_members != requested
            || self.desired.shards != requested
        {
            match self.coordinator.set_members(&requested) {
                Ok(_) => self.desired.shards = requested,
                Err(error) => tracing::debug!(%error, "cannot set the desired shards yet"),
            }
        }
        coordinator::request_balance(self.shared, &self.coordinator);
        let removable = self.coordinator.watch_removable().borrow().clone();
        for shard in removable.iter().filter(|shard| self.coordinator.claim_removal(shard)) {
            self.shared.log(&format!("{shard} has retired"));
        }
        let membership = self.coordinator.watch_membership().borrow().clone();
        let ring = self.coordinator.status();
        let view = View {
            desired: &self.desired,
            infrastructure: &self.infrastructure,
            document: membership.as_ref().map(|it| &it.document),
            ring: &ring,
            is_ring_current: BTreeSet::from_iter(&ring.desired_members)
                == BTreeSet::from_iter(&self.desired.shards),
        };
        let commands = self.groups.commands(&view, &[], || SystemClock::new().unix_ms());
        let policy = self.desired.policy();
        let is_settled = self.groups.all().all(|group| group.status(policy).settled);
        self.shared.is_settled.set(is_settled && commands.is_empty());
        commands
    }
}
