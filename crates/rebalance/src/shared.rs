//! Shell. The state shared between a coordinator's handles and its driver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ring::RingDocument;
use shard_api::{Count, Membership, NodeClient, ServerAddresses};
use shell::clock::SystemClock;
use tokio::sync::{Mutex, watch};

use crate::config::CoordinatorConfig;
use crate::status::Status;
use crate::view::Observed;
use crate::wish::Wish;

/// The current addresses of every shard that has a process. The component that starts and stops
/// shards owns the sender, and updates it whenever an address changes.
pub type Directory = watch::Receiver<BTreeMap<String, ServerAddresses>>;

pub(crate) struct Shared {
    pub(crate) config: CoordinatorConfig,
    pub(crate) client: NodeClient,
    pub(crate) wish: watch::Sender<Wish>,
    pub(crate) status: watch::Sender<Arc<Status>>,
    pub(crate) membership: watch::Sender<Option<Arc<Membership>>>,
    pub(crate) wanted: watch::Sender<BTreeSet<String>>,
    pub(crate) removable: watch::Sender<BTreeSet<String>>,
    pub(crate) facts: watch::Sender<Arc<Facts>>,
    pub(crate) counts: watch::Sender<Counts>,
    /// Serializes key counts.
    pub(crate) counting: Mutex<()>,
    /// Serializes the ring computations for previews.
    pub(crate) planning: Mutex<()>,
    pub(crate) clock: SystemClock,
}

/// The state observed in the latest round.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pub(crate) document: Option<RingDocument>,
    pub(crate) addresses: BTreeMap<String, ServerAddresses>,
    pub(crate) observed: Observed,
}

/// The last count of what each server owns.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// Monotonic time of the count; `None` before the first.
    pub(crate) counted_at: Option<Duration>,
    pub(crate) by_server: BTreeMap<String, Count>,
}

impl Shared {
    /// Changes the desired state. A status computed for the previous one will no longer be reported
    /// as `converged`.
    pub(crate) fn request(&self, change: impl FnOnce(&mut Wish)) {
        self.wish.send_if_modified(|wish| {
            let before = wish.clone();
            change(wish);
            if !wish.asks_the_same(&before) {
                self.status.send_modify(|status| Arc::make_mut(status).mark_outdated());
            }
            *wish != before
        });
    }

    /// Publishes the status of a round that worked towards `planned`.
    pub(crate) fn publish_status(&self, mut status: Status, planned: &Wish) {
        // Hold the lock until the status is published, so that no request can slip in between.
        let wish = self.wish.borrow();
        if !wish.asks_the_same(planned) {
            status.mark_outdated();
        }
        replace_if_other(&self.status, Arc::new(status));
    }

    pub(crate) fn publish_wanted(&self) {
        replace_if_other(&self.wanted, self.wish.borrow().servers());
    }
}

/// Stores `value`, and notifies receivers only if it differs from the old one.
pub(crate) fn replace_if_other<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|old| {
        let changed = *old != value;
        *old = value;
        changed
    });
}
