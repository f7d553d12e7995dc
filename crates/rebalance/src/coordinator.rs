//! Shell. The handle to a running coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use handoff::Server;
use shard_api::{Membership, NodeClient};
use shell::clock::SystemClock;
use tokio::sync::{Mutex, watch};

use crate::config::CoordinatorConfig;
use crate::driver::Driver;
use crate::shared::{Directory, Shared};
use crate::status::{Change, ChangeError, Preview, Status};
use crate::store::{RingStore, RingStoreError};
use crate::wish::Wish;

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
        let own = config.cluster.to_string();
        if let Some(other) = document.as_ref().filter(|document| document.cluster != own) {
            return Err(RingStoreError::OtherCluster { found: other.cluster.clone(), own });
        }
        let members = match &document {
            Some(document) => document.members.iter().map(|one| one.name.clone()).collect(),
            None => config.initial_members.clone(),
        };
        let leavers = document.iter().flat_map(|document| &document.leaving);
        let wish = Wish {
            members,
            leavers: leavers.map(|one| one.name.clone()).collect(),
            ..Wish::default()
        };
        let membership = document.as_ref().map(|document| {
            let (document, servers) = (document.clone(), directory.borrow().clone());
            Arc::new(Membership { generation: 1, document, servers })
        });
        let shared = Arc::new(Shared {
            client: NodeClient::new(config.request_timeout).with_token(config.token.as_ref()),
            config,
            wanted: watch::Sender::new(wish.servers()),
            wish: watch::Sender::new(wish),
            status: watch::Sender::new(Arc::default()),
            membership: watch::Sender::new(membership),
            removable: watch::Sender::new(BTreeSet::new()),
            facts: watch::Sender::default(),
            counts: watch::Sender::default(),
            counting: Mutex::default(),
            planning: Mutex::default(),
            clock: SystemClock::new(),
        });
        let alive = watch::Sender::new(());
        let driver = Driver::new(Arc::clone(&shared), store, document, directory);
        tokio::spawn(driver.run(alive.subscribe()));
        Ok(Self { shared, _alive: Arc::new(alive) })
    }

    /// Requests one more shard. Without a name, it takes back the most recently removed shard if
    /// that still exists, and otherwise adds a new one.
    pub fn add_server(&self, name: Option<&str>) -> Result<Change, ChangeError> {
        self.change(|wish| wish.add(name, &self.shared.config.name_prefix))
    }

    /// Requests the removal of the named shard, or of the newest one if no name is given.
    pub fn remove_server(&self, name: Option<&str>) -> Result<Change, ChangeError> {
        self.change(|wish| wish.remove(name))
    }

    /// Requests this number of shards. Scaling down removes the newest shards first.
    pub fn set_replicas(&self, replicas: usize) -> Result<Change, ChangeError> {
        self.change(|wish| wish.scale(replicas, &self.shared.config.name_prefix))
    }

    /// Requests exactly these shards, of which there must be at least one. A shard whose volume is
    /// being deleted cannot rejoin until the deletion has finished.
    pub fn set_members(&self, members: &[String]) -> Result<Change, ChangeError> {
        self.change(|wish| wish.set(members))
    }

    /// Accepts the permanent loss of a volume and its data. Fails unless it is reported as lost.
    pub fn accept_data_loss(&self, server: Server) -> Result<(), ChangeError> {
        let reported = self.status().lost.iter().any(|lost| lost.server == server);
        if !reported {
            let incarnation = server.incarnation.to_string();
            return Err(ChangeError::NotLost { name: server.name, incarnation });
        }
        self.shared.request(|wish| {
            wish.accepted.insert(server);
        });
        Ok(())
    }

    /// Enables hash tags on a ring that was created without them, which migrates tagged keys to
    /// their tags' slots. Does nothing if hash tags are already enabled.
    pub fn add_hash_tags(&self) {
        self.shared.request(|wish| wish.hash_tags = true);
    }

    /// Reports what scaling to this number of shards would move, and what would block it. This
    /// counts keys on the shards, so it can be slow.
    pub async fn preview(&self, replicas: usize) -> Result<Preview, ChangeError> {
        crate::count::preview(&self.shared, replicas).await
    }

    /// Returns the current status. Key and byte counts are from the most recent count.
    #[must_use]
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.shared.status.borrow())
    }

    /// Returns the current status, first recounting keys and bytes if the counts are too old.
    pub async fn status_counted(&self, max_age: Duration) -> Arc<Status> {
        crate::count::count_servers(&self.shared, max_age).await;
        self.status()
    }

    /// Subscribes to status changes.
    #[must_use]
    pub fn watch_status(&self) -> watch::Receiver<Arc<Status>> {
        self.shared.status.subscribe()
    }

    /// Subscribes to the ring document and shard addresses; `None` until a ring document exists.
    #[must_use]
    pub fn watch_membership(&self) -> watch::Receiver<Option<Arc<Membership>>> {
        self.shared.membership.subscribe()
    }

    /// Subscribes to the set of shards that should exist, including leaving shards that may still
    /// own ranges. The caller must start each one that is missing from the directory.
    #[must_use]
    pub fn watch_wanted(&self) -> watch::Receiver<BTreeSet<String>> {
        self.shared.wanted.subscribe()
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
        self.shared.wish.send_modify(|wish| {
            let removable = self.shared.removable.borrow().contains(name);
            let wanted = wish.members.iter().any(|member| member == name);
            claimed = removable && !wanted && !wish.departing.contains(name);
            if claimed {
                wish.leavers.retain(|leaver| leaver != name);
                wish.departing.insert(name.to_owned());
            }
        });
        self.shared.publish_wanted();
        claimed
    }

    fn change(
        &self,
        change: impl FnOnce(&mut Wish) -> Result<Change, ChangeError>,
    ) -> Result<Change, ChangeError> {
        let mut result = Err(ChangeError::Starting);
        self.shared.request(|wish| {
            let mut next = wish.clone();
            result = change(&mut next);
            if result.is_ok() {
                *wish = next;
            }
        });
        self.shared.publish_wanted();
        result
    }
}

#[cfg(test)]
mod tests;
