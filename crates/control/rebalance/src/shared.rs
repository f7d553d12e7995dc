//! Shell. The state shared between a coordinator's handles and its driver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use shard_api::{RingMembership, ShardAddresses, ShardClient};
use shell::clock::SystemClock;
use tokio::sync::watch;

use crate::config::CoordinatorConfig;
use crate::count::Counter;
use crate::desired::DesiredState;
use crate::observe::Observation;
use crate::status::Status;

/// The current addresses of every shard that has a process. The component that starts and stops
/// shards owns the sender, and updates it whenever an address changes.
pub type Directory = watch::Receiver<BTreeMap<String, ShardAddresses>>;

pub(crate) struct Shared {
    pub(crate) config: CoordinatorConfig,
    pub(crate) client: ShardClient,
    pub(crate) desired: watch::Sender<DesiredState>,
    pub(crate) status: watch::Sender<Arc<Status>>,
    pub(crate) membership: watch::Sender<Option<Arc<RingMembership>>>,
    pub(crate) desired_shards: watch::Sender<BTreeSet<String>>,
    pub(crate) removable: watch::Sender<BTreeSet<String>>,
    pub(crate) observation: watch::Sender<Arc<Observation>>,
    pub(crate) counter: Counter,
    pub(crate) clock: SystemClock,
}

impl Shared {
    /// Changes the desired state. A status computed for the previous one will no longer be reported
    /// as `converged`.
    pub(crate) fn update_desired(&self, change: impl FnOnce(&mut DesiredState)) {
        self.desired.send_if_modified(|desired| {
            let before = desired.clone();
            change(desired);
            if !desired.has_same_goal(&before) {
                self.status.send_modify(|status| Arc::make_mut(status).mark_outdated());
            }
            *desired != before
        });
    }

    /// Publishes a round's status. `planned` is the desired state that the round used.
    pub(crate) fn publish_status(&self, mut status: Status, planned: &DesiredState) {
        // Hold the lock until the status is published, so that the desired state cannot change
        // after the comparison.
        let desired = self.desired.borrow();
        if !desired.has_same_goal(planned) {
            status.mark_outdated();
        }
        self.status.send_if_modified(|known| {
            let mut previous = Arc::unwrap_or_clone(std::mem::replace(known, Arc::new(status)));
            // Usage changes all the time, and no subscriber acts on it.
            for (old, new) in previous.shards.iter_mut().zip(&known.shards) {
                old.usage = new.usage;
                old.eviction = new.eviction;
            }
            previous.volumes.clone_from(&known.volumes);
            previous != **known
        });
    }

    pub(crate) fn publish_desired_shards(&self) {
        send_if_changed(&self.desired_shards, self.desired.borrow().shards());
    }
}

/// Stores `value`, and notifies receivers only if it differs from the old one.
pub(crate) fn send_if_changed<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|old| {
        let changed = *old != value;
        *old = value;
        changed
    });
}
