//! Shell. Commits a replicated shard's messages before they are sent, so that subscribers can stay
//! connected through a failover (ADR 63). The `receipts` crate keeps them.

use planted::Bug;
use resp::redis::Message;
use shell::rng::{OsRng, Rng as _};
use store::{BatchNo, Writer};

/// What messages and positions must wait for.
pub(crate) struct Journal {
    /// Whether the next leader might find a journal. It would take that for complete, so a message
    /// must either enter it or wait for its removal.
    may_be_stored: bool,
    /// The batch with the journal's latest change.
    batch: BatchNo,
}

impl Journal {
    pub(crate) fn new(writer: &mut Writer) -> Self {
        Self { may_be_stored: writer.receipts().journal_position().is_some(), batch: 0 }
    }

    /// Whether the next message causes a commit.
    pub(super) const fn is_active(&self) -> bool {
        self.may_be_stored
    }

    /// The batch that must be released before a router gets a message or a position.
    pub(crate) fn batch(&self) -> BatchNo {
        if planted::is(Bug::MessageBeforeJournal) { 0 } else { self.batch }
    }

    /// Keeps the journal for a shard that has subscribers, and opens one if it `may_open`.
    pub(super) fn renew(&mut self, writer: &mut Writer, may_open: bool) {
        if writer.receipts().journal_position().is_some() {
            writer.receipts().renew_journal();
        } else if may_open && !writer.store().is_disk_exhausted() {
            writer.receipts().open_journal(OsRng.next_u64());
            *self = Self { may_be_stored: true, batch: writer.open_batch() };
        }
    }

    /// Adds a message to the open batch, and returns its number, if there is a journal.
    pub(crate) fn append(&mut self, writer: &mut Writer, message: &Message) -> Option<u64> {
        if !self.may_be_stored {
            return None;
        }
        // What is left of the disk is for deletions.
        if writer.store().is_disk_exhausted() {
            writer.receipts().close_journal();
        }
        let number = writer.receipts().append_message(message);
        writer.note_effect();
        *self = Self { may_be_stored: number.is_some(), batch: writer.open_batch() };
        number
    }
}
