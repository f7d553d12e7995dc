//! Shell. The blocked clients of all data threads, for INFO and CLIENT UNBLOCK.

use std::collections::BTreeMap;
use std::task::Waker;

use parking_lot::Mutex;
use resp::redis::Reply;

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

#[derive(Debug)]
struct Entry {
    waker: Waker,
    /// The reply that CLIENT UNBLOCK has chosen.
    reply: Option<Reply>,
}

/// The blocked clients, by ID.
#[derive(Debug, Default)]
pub(crate) struct BlockedClients(Mutex<BTreeMap<u64, Entry>>);

impl BlockedClients {
    pub(crate) fn count(&self) -> u64 {
        self.0.lock().len() as u64
    }

    /// Marks a client as blocked. Returns its reply if it has been told to stop waiting.
    pub(crate) fn poll(&self, id: u64, waker: &Waker) -> Option<Reply> {
        let mut clients = self.0.lock();
        clients
            .entry(id)
            .or_insert_with(|| Entry { waker: waker.clone(), reply: None })
            .reply
            .take()
    }

    pub(crate) fn remove(&self, id: u64) {
        self.0.lock().remove(&id);
    }

    /// Ends a client's wait, with an error or as a timeout would. Returns whether it was blocked.
    pub(crate) fn unblock(&self, id: u64, is_error: bool) -> bool {
        let mut clients = self.0.lock();
        let Some(entry) = clients.get_mut(&id) else { return false };
        entry.reply =
            Some(if is_error { Reply::Error(UNBLOCKED.into()) } else { Reply::NullArray });
        entry.waker.wake_by_ref();
        true
    }
}
