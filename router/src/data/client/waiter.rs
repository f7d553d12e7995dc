//! Pure. Where a blocked client is registered.

use std::sync::Arc;

use router_protocol::attempt::WaiterId;

/// A client's registration, from the first attempt of a blocking command until its reply.
pub(crate) struct Waiter {
    id: WaiterId,
    shards: Vec<Arc<str>>,
}

impl Waiter {
    pub(crate) const fn new(id: WaiterId) -> Self {
        Self { id, shards: Vec::new() }
    }

    pub(crate) const fn id(&self) -> WaiterId {
        self.id
    }

    /// The names of the shards that may have registered the client.
    pub(crate) fn shards(&self) -> &[Arc<str>] {
        &self.shards
    }

    /// Records the shards that get the next attempt.
    pub(crate) fn on_attempt(&mut self, shards: impl Iterator<Item = Arc<str>>) {
        self.shards.clear();
        self.shards.extend(shards);
    }

    /// Records that a shard has ended the wait, which also removes the registration there.
    pub(super) fn on_served(&mut self) {
        self.shards.clear();
    }
}
