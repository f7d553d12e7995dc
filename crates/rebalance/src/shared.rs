//! Shell. What the handles of a coordinator and its driver share.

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

/// Every server whose process exists, and where it is reached now. Whoever starts and stops the
/// servers keeps the sending side, and changes it when a server has another address.
pub type Directory = watch::Receiver<BTreeMap<String, ServerAddresses>>;

/// See the module.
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
    /// Held by whoever counts.
    pub(crate) counting: Mutex<()>,
    /// Held by whoever computes a ring for a preview.
    pub(crate) planning: Mutex<()>,
    pub(crate) clock: SystemClock,
}

/// What was seen in the last round.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pub(crate) document: Option<RingDocument>,
    pub(crate) addresses: BTreeMap<String, ServerAddresses>,
    pub(crate) observed: Observed,
}

/// The last count of what each server owns.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// By the monotonic clock; `None` before the first.
    pub(crate) counted_at: Option<Duration>,
    pub(crate) by_server: BTreeMap<String, Count>,
}

impl Shared {
    /// Changes the desired state. From then on no status of the previous one says `converged`.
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
        // Locked until the status is out, so that no request can come in between.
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

/// Tells only what is new.
pub(crate) fn replace_if_other<T: PartialEq>(channel: &watch::Sender<T>, value: T) {
    channel.send_if_modified(|old| {
        let changed = *old != value;
        *old = value;
        changed
    });
}
