//! Shell. The handle to a running coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use capacity::Sites;
use handoff::Shard;
use ring::{ClusterVersion, DatabaseSet};
use shard_api::{RingMembership, ShardClient};
use shell::clock::SystemClock;
use tokio::sync::watch;

use crate::balance;
use crate::config::CoordinatorConfig;
use crate::count::Counter;
use crate::desired::DesiredState;
use crate::driver::Driver;
use crate::shared::{Directory, Shared};
use crate::status::{ChangeError, MemberChange, Preview, PreviewRequest, Status};
use crate::store::{RingStore, RingStoreError};

/// A handle to a running coordinator, which stops when the last clone is dropped.
#[derive(Clone)]
pub struct Coordinator {
    shared: Arc<Shared>,
    _alive: Arc<watch::Sender<()>>,
}

impl Coordinator {
    /// Loads the ring document and starts the coordinator on the current tokio runtime.
    ///
    /// # Errors
    /// Fails if the ring document cannot be read or belongs to another cluster.
    pub async fn start<S: RingStore>(
        config: CoordinatorConfig,
        store: S,
        directory: Directory,
    ) -> Result<Self, RingStoreError> {
        let document = store.load().await?;
        let own = config.cluster_id.to_string();
        if let Some(other) = document.as_ref().filter(|document| document.cluster != own) {
            return Err(RingStoreError::OtherCluster { found: other.cluster.clone(), own });
        }
        let members = match &document {
            Some(document) => document.members.iter().map(|one| one.name.clone()).collect(),
            None => config.initial_members.clone(),
        };
        let leavers = document.iter().flat_map(|document| &document.leaving);
        let desired = DesiredState {
            members,
            leavers: leavers.map(|one| one.name.clone()).collect(),
            colocated: config.colocated,
            max_version: config.max_version,
            ..DesiredState::default()
        };
        let membership = document.as_ref().map(|document| {
            let (document, shards) = (document.clone(), directory.borrow().clone());
            Arc::new(RingMembership::new(1, document, shards))
        });
        let client = ShardClient::new(config.request_timeout)
            .with_token(config.token.as_ref())
            .with_tls(config.tls.clone());
        let shared = Arc::new(Shared {
            counter: Counter::new(client.clone(), config.min_balanced_bytes),
            client,
            config,
            desired_shards: watch::Sender::new(desired.shards()),
            desired: watch::Sender::new(desired),
            status: watch::Sender::new(Arc::default()),
            membership: watch::Sender::new(membership),
            removable: watch::Sender::new(BTreeSet::new()),
            observation: watch::Sender::default(),
            clock: SystemClock::new(),
        });
        let alive = watch::Sender::new(());
        let driver = Driver::new(Arc::clone(&shared), store, document, directory);
        tokio::spawn(driver.run(alive.subscribe()));
        Ok(Self { shared, _alive: Arc::new(alive) })
    }

    /// Requests one more shard. If no name is given, the most recently removed shard that still
    /// exists rejoins; if there is none, a new shard is added.
    pub fn add_shard(&self, name: Option<&str>) -> Result<MemberChange, ChangeError> {
        self.change(|desired| desired.add(name, &self.shared.config.name_prefix))
    }

    /// Requests the removal of the named shard, or of the newest one if no name is given.
    pub fn remove_shard(&self, name: Option<&str>) -> Result<MemberChange, ChangeError> {
        self.change(|desired| desired.remove(name))
    }

    /// Requests this number of shards. Scaling down removes the newest shards first.
    pub fn set_shard_count(&self, shard_count: usize) -> Result<MemberChange, ChangeError> {
        self.change(|desired| desired.scale(shard_count, &self.shared.config.name_prefix))
    }

    /// Lets a scale-in to this number of shards leave a volume almost full. `None` withdraws that.
    pub fn force_scale_in(&self, shard_count: Option<usize>) {
        self.shared.update_desired(|desired| desired.forced_shard_count = shard_count);
    }

    /// Requests exactly these shards, of which there must be at least one. A shard whose volume is
    /// being deleted cannot rejoin until the deletion has finished.
    pub fn set_members(&self, members: &[String]) -> Result<MemberChange, ChangeError> {
        self.change(|desired| desired.set(members))
    }

    /// Requests that tokens move between the shards until their sizes and loads are even. It starts
    /// once the cluster has converged, and replaces any request that is still waiting. `id` then
    /// appears in [`Status::balance`]. Repeating a request has no effect.
    ///
    /// If `id` starts with [`crate::CANCEL_BALANCE`], the request stops a running balance instead.
    pub fn request_balance(&self, id: String) -> Result<(), ChangeError> {
        let membership = self.shared.membership.borrow().clone();
        balance::check_supported(&membership.ok_or(ChangeError::Starting)?.document)?;
        self.shared.update_desired(|desired| {
            if desired.completed_balance.as_ref() != Some(&id) {
                desired.balance_request = Some(id);
            }
        });
        Ok(())
    }

    /// The ID of the balance request that is waiting, if there is one.
    #[must_use]
    pub fn pending_balance(&self) -> Option<String> {
        self.shared.desired.borrow().balance_request.clone()
    }

    /// Accepts the permanent loss of a volume and its data. Fails unless it is reported as lost.
    pub fn accept_data_loss(&self, shard: Shard) -> Result<(), ChangeError> {
        let reported = self.status().lost.iter().any(|lost| lost.shard == shard);
        if !reported {
            let incarnation = shard.incarnation.to_string();
            return Err(ChangeError::NotLost { name: shard.name, incarnation });
        }
        self.shared.update_desired(|desired| {
            desired.accepted_losses.insert(shard);
        });
        Ok(())
    }

    /// Requests that exactly these databases are colocated. Each changes only once it is empty;
    /// until then, [`Status::colocation_refusals`] explains why it has not. `None` withdraws any
    /// request.
    pub fn set_colocated(&self, databases: Option<DatabaseSet>) {
        self.shared.update_desired(|desired| desired.colocated = databases);
    }

    /// Allows an upgrade to this cluster version. The coordinator sees only the shards' leaders, so
    /// the caller must know that all replicas and routers run the same release as they do.
    pub fn set_max_version(&self, version: ClusterVersion) {
        self.shared.update_desired(|desired| desired.max_version = version);
    }

    /// Tells where the hosts run, which determines the volumes that a change would fill.
    pub fn set_sites(&self, sites: Sites) {
        self.shared.counter.sites.send_replace(sites);
    }

    /// Opens a ring that was created for a restore to clients. Does nothing on any other ring.
    pub fn finish_restore(&self) {
        self.shared.update_desired(|desired| desired.is_restored = true);
    }

    /// Reports what scaling or a balance would move, and what would block it. Unless the request
    /// asks for an estimate, this scans keys on the shards, so it can be slow.
    pub async fn preview(&self, request: PreviewRequest) -> Result<Preview, ChangeError> {
        let observation = self.shared.observation.borrow().clone();
        let mut desired = self.shared.desired.borrow().clone();
        let scale = |shards| desired.scale(shards, &self.shared.config.name_prefix);
        let members = request.shards.map(scale).transpose()?.map(|change| change.to);
        self.shared.counter.preview(&observation, members, request.estimate).await
    }

    /// Returns the current status. Key and byte counts are from the most recent count.
    #[must_use]
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.shared.status.borrow())
    }

    /// Returns the current status, first recounting keys and bytes if the counts are too old.
    pub async fn status_counted(&self, max_age: Duration) -> Arc<Status> {
        let (counter, observation) =
            (&self.shared.counter, self.shared.observation.borrow().clone());
        counter.recount(&observation, max_age).await;
        self.shared.status.send_modify(|status| counter.fill_in(Arc::make_mut(status)));
        self.status()
    }

    /// Subscribes to status changes.
    #[must_use]
    pub fn watch_status(&self) -> watch::Receiver<Arc<Status>> {
        self.shared.status.subscribe()
    }

    /// Subscribes to the ring document and shard addresses; `None` until a ring document exists.
    #[must_use]
    pub fn watch_membership(&self) -> watch::Receiver<Option<Arc<RingMembership>>> {
        self.shared.membership.subscribe()
    }

    /// Subscribes to the set of shards that should exist, including leaving shards that may still
    /// own ranges. The caller must start each one that is missing from the directory.
    #[must_use]
    pub fn watch_desired_shards(&self) -> watch::Receiver<BTreeSet<String>> {
        self.shared.desired_shards.subscribe()
    }

    /// Subscribes to the set of retired shards that are not in the committed ring. Their process
    /// and volume may be removed after [`Coordinator::claim_removal`] succeeds.
    #[must_use]
    pub fn watch_removable(&self) -> watch::Receiver<BTreeSet<String>> {
        self.shared.removable.subscribe()
    }

    /// Marks a removable shard as being removed, so that it cannot rejoin until it has disappeared
    /// from the directory. Returns `false` if the shard is not removable, is desired again, or is
    /// already marked.
    #[must_use]
    pub fn claim_removal(&self, name: &str) -> bool {
        let mut claimed = false;
        self.shared.desired.send_modify(|desired| {
            let removable = self.shared.removable.borrow().contains(name);
            let is_desired = desired.members.iter().any(|member| member == name);
            claimed = removable && !is_desired && !desired.being_removed.contains(name);
            if claimed {
                desired.leavers.retain(|leaver| leaver != name);
                desired.being_removed.insert(name.to_owned());
            }
        });
        self.shared.publish_desired_shards();
        claimed
    }

    fn change(
        &self,
        change: impl FnOnce(&mut DesiredState) -> Result<MemberChange, ChangeError>,
    ) -> Result<MemberChange, ChangeError> {
        let mut result = Err(ChangeError::Starting);
        self.shared.update_desired(|desired| {
            let mut next = desired.clone();
            result = change(&mut next);
            if result.is_ok() {
                *desired = next;
            }
        });
        self.shared.publish_desired_shards();
        result
    }
}

#[cfg(test)]
mod tests;
