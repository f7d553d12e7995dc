//! Shell. Lets a router's later requests pass one that is parked behind a lock.

use resp::Command;
use router_protocol::overtaking;
use router_protocol::wakeup::Wakeup;
use store::BatchNo;

use super::super::parked::ParkedRequest;
use super::Connection;

impl Connection {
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
        if !self.parked.is_empty() {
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
