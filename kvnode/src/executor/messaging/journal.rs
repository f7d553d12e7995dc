//! Shell. Commits a replicated shard's messages before they are sent, so that subscribers can stay
//! connected through a failover (ADR 63). The `receipts` crate keeps them.

use std::time::Duration;

use planted::Bug;
use resp::redis::Message;
use shell::clock::since_boot;
use shell::rng::{OsRng, Rng as _};
use store::{BatchNo, Writer};

use super::deliveries::Deliveries;

/// How long a router may take to resume its feed, unless replies wait for it. By default, it gives
/// up sooner.
const RESUME_TIME: Duration = Duration::from_secs(16);

/// What messages and positions must wait for.
pub(crate) struct Journal {
    /// Whether the next leader might find a journal. It would take that for complete, so a message
    /// must either enter it or wait for its removal.
    may_be_stored: bool,
    /// The batch with the journal's latest change.
    batch: BatchNo,
    /// Set while a router with unknown topics may resume, so that every message must be kept. The
    /// journal is cut at this time.
    keeps_all_until: Option<Duration>,
}

impl Journal {
    /// Continues the journal of the previous leader, and tells `deliveries` of its feeds.
    pub(crate) fn new(writer: &mut Writer, deliveries: &mut Deliveries) -> Self {
        let ledger = writer.receipts();
        deliveries.inherit(ledger.journal_feeds(), ledger.has_recent_messages());
        let may_be_stored = ledger.journal_position().is_some();
        let mut journal = Self { may_be_stored, batch: 0, keeps_all_until: None };
        journal.expect_resumption();
        journal
    }

    /// Keeps all messages for a while. Returns false if there is no journal to resume from.
    pub(super) fn expect_resumption(&mut self) -> bool {
        self.keeps_all_until = self.may_be_stored.then(|| since_boot() + RESUME_TIME);
        self.may_be_stored
    }

    /// When [`Self::cut`] is due.
    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.keeps_all_until
    }

    /// Makes it impossible to resume from the positions so far. Only the messages that have a
    /// subscriber are kept from now on.
    pub(super) fn cut(&mut self, writer: &mut Writer) {
        self.keeps_all_until = None;
        if self.may_be_stored && !planted::is(Bug::LateFeedResumes) {
            writer.receipts().cut_journal();
            // A journal that has been closed meanwhile may still be stored.
            writer.receipts().request_commit();
            self.batch = writer.open_batch();
        }
    }

    /// Stores the feeds that the next leader must wait for.
    pub(super) fn store_feeds(&mut self, writer: &mut Writer, feeds: Vec<u64>) {
        if writer.receipts().set_journal_feeds(feeds) {
            self.batch = writer.open_batch();
        }
    }

    /// The journal's position, and the batch that must be released before a router gets it.
    pub(super) fn position(&self, writer: &mut Writer) -> Option<(u64, BatchNo)> {
        Some((writer.receipts().journal_position()?, self.batch()))
    }

    /// Whether the next message may cause a commit.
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
        } else if may_open && !writer.store().is_short_of_space() {
            writer.receipts().open_journal(OsRng.next_u64());
            (self.may_be_stored, self.batch) = (true, writer.open_batch());
        }
    }

    /// Adds a message to the open batch, and returns its number, if there is a journal and a router
    /// may ask for the message.
    pub(crate) fn append(
        &mut self,
        writer: &mut Writer,
        message: &Message,
        is_wanted: impl FnOnce() -> bool,
    ) -> Option<u64> {
        let keeps_all =
            self.keeps_all_until.is_some() && !planted::is(Bug::JournalIgnoresAbsentFeeds);
        if !self.may_be_stored || !keeps_all && !is_wanted() {
            return None;
        }
        // No write may be refused because of messages.
        if writer.store().is_short_of_space() {
            writer.receipts().close_journal();
        }
        let number = writer.receipts().append_message(message);
        writer.note_effect();
        (self.may_be_stored, self.batch) = (number.is_some(), writer.open_batch());
        number
    }
}
