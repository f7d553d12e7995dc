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

/// A running coordinator. Clones are handles to the same one; it ends with the last of them.
#[derive(Clone)]
pub struct Coordinator {
    shared: Arc<Shared>,
    _alive: Arc<watch::Sender<()>>,
}

impl Coordinator {
    /// Reads the ring document and begins to work, on the current tokio runtime.
    ///
    /// # Errors
    /// Where the ring document cannot be read, or belongs to another cluster.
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

    /// Asks for one more server: the named one; without a name the one that left last, while it
    /// still exists, else a new one.
    pub fn add_server(&self, name: Option<&str>) -> Result<Change, ChangeError> {
        self.change(|wish| wish.add(name, &self.shared.config.name_prefix))
    }

    /// Asks the named server to leave; without a name the newest.
    pub fn remove_server(&self, name: Option<&str>) -> Result<Change, ChangeError> {
        self.change(|wish| wish.remove(name))
    }

    /// Asks for so many servers; the newest leave.
    pub fn set_replicas(&self, replicas: usize) -> Result<Change, ChangeError> {
        self.change(|wish| wish.scale(replicas, &self.shared.config.name_prefix))
    }

    /// Asks for exactly these servers, at least one. Servers that are being removed stay out until
    /// they are gone.
    pub fn set_members(&self, members: &[String]) -> Result<Change, ChangeError> {
        self.change(|wish| wish.set(members))
    }

    /// Accepts that this volume, which is reported lost, is lost for good with its data.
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

    /// Asks for hash tags, which rings of the first release do not have: keys with a tag move to
    /// its slot. A ring that has them stays as it is.
    pub fn add_hash_tags(&self) {
        self.shared.request(|wish| wish.hash_tags = true);
    }

    /// What scaling to so many servers would do and what would stand in its way. It counts keys
    /// on the nodes, so it may take a while.
    pub async fn preview(&self, replicas: usize) -> Result<Preview, ChangeError> {
        crate::count::preview(&self.shared, replicas).await
    }

    /// How things stand; keys and bytes of the servers as of the last count.
    #[must_use]
    pub fn status(&self) -> Arc<Status> {
        Arc::clone(&self.shared.status.borrow())
    }

    /// How things stand, with keys and bytes of the servers not older than that.
    pub async fn status_counted(&self, max_age: Duration) -> Arc<Status> {
        crate::count::count_servers(&self.shared, max_age).await;
        self.status()
    }

    /// How things stand, with each change.
    #[must_use]
    pub fn watch_status(&self) -> watch::Receiver<Arc<Status>> {
        self.shared.status.subscribe()
    }

    /// What routers and nodes must know; `None` before there is a ring document.
    #[must_use]
    pub fn watch_membership(&self) -> watch::Receiver<Option<Arc<Membership>>> {
        self.shared.membership.subscribe()
    }

    /// The servers that shall exist, leavers that may still own something included: a process has
    /// to be started for each that the directory does not have.
    #[must_use]
    pub fn watch_wanted(&self) -> watch::Receiver<BTreeSet<String>> {
        self.shared.wanted.subscribe()
    }

    /// Servers that have retired and are not in the committed ring: their process and volume may
    /// be removed, after [`Coordinator::claim_removal`].
    #[must_use]
    pub fn watch_removable(&self) -> watch::Receiver<BTreeSet<String>> {
        self.shared.removable.subscribe()
    }

    /// Says that a removable server is now being removed, so that it is not taken back. False
    /// where it is wanted again, or claimed already. The claim ends when the directory has the
    /// server no more.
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
