//! Shell. Lets a router's later requests pass one that is parked behind a lock, or whose reply
//! waits for an fsync although other replies do not.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use commands::ShardSession;
use resp::Command;
use resp::redis::Reply;
use router_protocol::overtaking;
use router_protocol::wakeup::Wakeup;
use store::BatchNo;
use tokio::sync::watch;
use tokio::time::Instant;

use super::super::parked::ParkedRequest;
use super::Connection;
use crate::memory::UNCOUNTED_BYTES;

/// How long other replies may pass one that waits for an fsync. Then they wait behind it, so that
/// the router notices a disk that hangs.
const MAX_PASSING_TIME: Duration = Duration::from_millis(100);
/// The most bytes of replies that are set aside. They are too few to count against the budget.
const MAX_UNSYNCED_BYTES: usize = UNCOUNTED_BYTES;

/// The replies that are set aside until their batches are durable.
#[derive(Default)]
pub(super) struct Unsynced {
    replies: VecDeque<UnsyncedReply>,
    n_bytes: usize,
    /// The newest durable batch. It is set by the first reply.
    durable: Option<watch::Receiver<BatchNo>>,
}

struct UnsyncedReply {
    number: u64,
    reply: Reply,
    batch: BatchNo,
    since: Instant,
}

impl Unsynced {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    /// Waits for the next fsync. Fails if the store has closed.
    pub(super) async fn wait(&mut self) -> io::Result<()> {
        let Some(durable) = &mut self.durable else { return Ok(()) };
        durable.changed().await.map_err(io::Error::other)
    }
}

impl Connection {
    /// Queues a reply that waits for an fsync, without requesting one.
    pub(super) fn push_durable_reply(&mut self, reply: Reply, batch: BatchNo) {
        let durable = self.thread.executor.borrow().durable_watch();
        let Some(durable) = durable else { return self.push_reply(reply, batch) };
        let ShardSession { numbers_replies, receipts, header, request_number, .. } = self.session;
        // Only steps are passed. They have no order, and share their connection with other writes.
        if !numbers_replies || receipts.is_none() || header.is_some() {
            self.number_reply(0);
            return self.push_behind_fsync(reply, batch, durable);
        }
        self.unsynced.n_bytes += reply.n_bytes();
        self.unsynced.durable.get_or_insert(durable);
        let (number, since) = (request_number, Instant::now());
        self.unsynced.replies.push_back(UnsyncedReply { number, reply, batch, since });
    }

    /// Queues the replies that were set aside, if they are durable or may no longer be passed.
    #[inline]
    pub(super) fn push_unsynced_replies(&mut self) {
        if !self.unsynced.is_empty() {
            self.push_due_replies();
        }
    }

    #[cold]
    fn push_due_replies(&mut self) {
        let Some(durable) = &mut self.unsynced.durable else { return };
        let (synced, now) = (*durable.borrow_and_update(), Instant::now());
        let durable = durable.clone();
        loop {
            let is_full = self.unsynced.n_bytes > MAX_UNSYNCED_BYTES;
            let due = self.unsynced.replies.pop_front_if(|it| {
                it.batch <= synced || is_full || it.since + MAX_PASSING_TIME <= now
            });
            let Some(UnsyncedReply { number, reply, batch, .. }) = due else { return };
            self.unsynced.n_bytes -= reply.n_bytes();
            self.push_number(number, 0);
            if batch <= synced {
                self.push_bare_reply(reply, 0);
            } else {
                self.push_behind_fsync(reply, batch, durable.clone());
            }
        }
    }

    /// Queues a reply that waits for an fsync, and that later replies do not pass.
    fn push_behind_fsync(
        &mut self,
        reply: Reply,
        batch: BatchNo,
        durable: watch::Receiver<BatchNo>,
    ) {
        let (protocol, synced) = (self.session.protocol(), *durable.borrow());
        self.output.push_reply(batch, synced, reply, protocol);
        (self.released, self.awaited_durable_batch) =
            (durable, self.awaited_durable_batch.max(Some(batch)));
    }

    /// Keeps the running request without a reply, until its transaction is woken.
    pub(super) fn park(&mut self, transaction: u64, command: Command) {
        let (header, number) = (self.session.header, self.session.request_number);
        self.parked.insert(transaction, &ParkedRequest { command, header, number });
        self.update_parking_room();
    }

    /// Whether a parked request should run again. None does on a closing connection: its router may
    /// have given up, and a late write could undo a newer one.
    #[inline]
    pub(super) fn has_woken_request(&self) -> bool {
        self.parked.has_woken() && !self.is_closing && self.held.is_none()
    }

    /// Makes a woken request the running one.
    #[cold]
    pub(super) fn unpark(&mut self) -> Option<Command> {
        let ParkedRequest { command, header, number } = self.parked.pop_woken()?;
        self.session.header = header;
        self.session.request_number = number;
        self.update_parking_room();
        Some(command)
    }

    pub(super) fn update_parking_room(&mut self) {
        self.session.parking_bytes = if self.is_draining { 0 } else { self.parked.room_bytes() };
    }

    /// Passes on the wake-ups that this connection's commands have caused, and handles its own. The
    /// router gets those that concern no parked request.
    pub(super) fn handle_wakeups(&mut self) {
        self.thread.check_locks();
        while let Some(wakeup) = self.mailbox.wakeups.borrow_mut().pop_first() {
            if !matches!(wakeup, Wakeup::Transaction(id) if self.parked.wake(id)) {
                self.output.push(0, 0, |out| wakeup.encode(out));
            }
        }
    }

    /// Announces the running request's number, if an earlier one may be unanswered. Its reply must
    /// be queued next, and waits for `batch`.
    #[inline]
    pub(super) fn number_reply(&mut self, batch: BatchNo) {
        if !self.parked.is_empty() || !self.unsynced.is_empty() {
            self.push_number(self.session.request_number, batch);
        }
    }

    /// The notice waits for the reply's batch, so that both share a write.
    #[cold]
    pub(super) fn push_number(&mut self, number: u64, batch: BatchNo) {
        let released = self.thread.executor.borrow().released_batch();
        self.output.push(batch, released, |out| overtaking::notice(out, number));
    }
}
