//! Shell. The queues in which a router's workers receive forwarded requests and their answers.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use transactions::WorkerId;

/// A queue drops further messages, which their senders notice by asking again.
const MAX_QUEUED_MESSAGES: usize = 16_384;

/// An encoded message, and its sender.
pub(crate) type Letter = (WorkerId, Bytes);

struct Mailbox {
    sender: mpsc::Sender<Letter>,
    receiver: Mutex<Option<mpsc::Receiver<Letter>>>,
    /// The memory that the worker uses on behalf of others.
    held_bytes: AtomicUsize,
}

/// The mailboxes of a router's workers, whose IDs are consecutive.
pub(crate) struct Mail {
    first_id: u64,
    mailboxes: Vec<Mailbox>,
}

impl Mail {
    /// `first_id` must be random, so that no other process has the same IDs.
    pub(crate) fn new(n_workers: usize, first_id: u64) -> Self {
        let mailbox = |_| {
            let (sender, receiver) = mpsc::channel(MAX_QUEUED_MESSAGES);
            Mailbox { sender, receiver: Mutex::new(Some(receiver)), held_bytes: 0.into() }
        };
        Self { first_id: first_id >> 2, mailboxes: (0..n_workers).map(mailbox).collect() }
    }

    /// The ID of the worker with this index.
    pub(crate) const fn id(&self, index: usize) -> WorkerId {
        WorkerId(self.first_id + index as u64)
    }

    /// Whether a worker belongs to this router.
    pub(crate) fn is_local(&self, worker: WorkerId) -> bool {
        self.mailbox(worker).is_some()
    }

    /// Queues a message for one of this router's workers, if there is room.
    pub(crate) fn post(&self, to: WorkerId, letter: Letter) {
        drop(self.mailbox(to).map(|mailbox| mailbox.sender.try_send(letter)));
    }

    /// Takes the messages for a worker. Only the first call returns them.
    pub(crate) fn take(&self, worker: WorkerId) -> Option<mpsc::Receiver<Letter>> {
        self.mailbox(worker)?.receiver.lock().take()
    }

    /// Records the bytes that a worker holds for other workers, and returns the router's total.
    pub(crate) fn report_memory(&self, worker: WorkerId, n_bytes: usize) -> usize {
        self.mailbox(worker).inspect(|mailbox| mailbox.held_bytes.store(n_bytes, Relaxed));
        self.mailboxes.iter().map(|mailbox| mailbox.held_bytes.load(Relaxed)).sum()
    }

    fn mailbox(&self, worker: WorkerId) -> Option<&Mailbox> {
        self.mailboxes.get(usize::try_from(worker.0.checked_sub(self.first_id)?).ok()?)
    }
}
