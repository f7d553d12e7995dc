//! Shell. Rebuilds a replica that is damaged or out of space. The host does this, because such a
//! replica may be blocked on its disk or unable to start.

use std::net::SocketAddr;
use std::time::Duration;

use shell::clock::since_boot;
use tokio::time::sleep;

use super::{Process, own_address};
use crate::admin::ApiError;
use crate::config::ReplicaAssignment;
use crate::host::rebuild::{Fault, LOW_FREE_BYTES, needed_bytes};
use crate::host::volume::Volume;
use crate::replication::{Condition, Survey};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Process {
    /// Waits until the replica needs to be rebuilt, and the other replicas seem to allow it.
    pub(super) async fn wait_for_fault(&self) -> Fault {
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Some(fault) = self.find_fault().await
                && self.can_rebuild().await
            {
                return fault;
            }
        }
    }

    /// Deletes the replica if the others still allow it. Its process must have exited.
    pub(super) async fn discard(&self, fault: Fault) {
        let mut is_deleted = false;
        if self.stop.run_until_cancelled(self.can_rebuild()).await == Some(true) {
            tracing::warn!(shard = self.shard, "rebuilding a replica from a snapshot: {fault}");
            let shard = self.shard.clone();
            let group = self.group;
            match self.volume().run_blocking(move |it| it.discard(&shard, group)).await {
                Ok(()) => is_deleted = true,
                Err(ApiError(error)) => {
                    tracing::error!(shard = self.shard, %error, "cannot delete a replica");
                }
            }
        } else {
            tracing::warn!(shard = self.shard, "cannot rebuild a replica yet, although {fault}");
        }
        self.rebuilds.lock().record_attempt(is_deleted, since_boot());
    }

    async fn find_fault(&self) -> Option<Fault> {
        let free_bytes = self.volume().run_blocking(Volume::free_bytes).await.ok()?;
        let replica = self.api.replica(&self.shard)?;
        let has_error = replica.state.as_ref().is_some_and(|state| state.error.is_some());
        let mut condition = Condition::Working;
        if has_error || free_bytes < LOW_FREE_BYTES {
            let address = SocketAddr::new(own_address(&self.config), replica.ports.raft);
            condition = self.survey().condition(&address.to_string()).await;
        }
        let fault = self.rebuilds.lock().observe(condition, free_bytes, since_boot());
        // A leader that still responds transfers its leadership first.
        fault.filter(|_| !replica.is_leader() || condition == Condition::Silent)
    }

    /// Whether the shard is complete without this replica, and would fit in its place.
    async fn can_rebuild(&self) -> bool {
        let addresses = self.membership().addresses;
        let Some(n_bytes) = self.survey().confirm_redundancy(&addresses).await else {
            return false;
        };
        let shard = self.shard.clone();
        let free = self.volume().run_blocking(move |it| it.free_bytes_without(&shard)).await;
        free.is_ok_and(|free| free >= needed_bytes(n_bytes, self.config.store.disk_reserve_bytes))
    }

    fn survey(&self) -> Survey {
        let own = ReplicaAssignment { group: self.group, host: self.config.name.clone() };
        Survey::new(own, self.config.access.clone())
    }

    fn volume(&self) -> Volume {
        Volume::new(&self.config)
    }
}
