//! Pure. A read across shards that takes one round and no locks (ADR 70).
//!
//! Each part carries a mark that its shard has issued before the round began. If no shard has
//! changed a key since its mark, all values were current when the round began.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use resp::redis::Session;
use resp::{Rope, Value};
use router_protocol::marked::{Mark, NO_MARK, parse_reply};

use crate::commands::merge::{Gather, KeyIndex};

/// A read of more keys runs as a transaction if it fits into one, because some write would usually
/// seem to affect it.
pub(crate) const MAX_KEYS: usize = 1_024;
/// While reads keep falling back to transactions, one in this many still tries marks.
const MAX_PERIOD: u32 = 64;

/// The marks that a worker has received, and how well they have served.
#[derive(Debug, Default)]
pub(crate) struct KnownMarks {
    /// By the shard's index in the routing table. If that changes, the shard rejects the mark.
    by_shard: BTreeMap<u32, Mark>,
    /// How many reads will go straight to a transaction.
    n_skips: u32,
    /// The value of `n_skips` after the next fallback.
    penalty: u32,
}

impl KnownMarks {
    pub(crate) fn of(&self, shard: u32) -> Mark {
        self.by_shard.get(&shard).copied().unwrap_or(NO_MARK)
    }

    /// Whether the next read should try marks.
    pub(crate) const fn take_turn(&mut self) -> bool {
        let is_due = self.n_skips == 0;
        self.n_skips = self.n_skips.saturating_sub(1);
        is_due
    }

    pub(crate) fn record_fallback(&mut self) {
        self.n_skips = self.penalty;
        self.penalty = (2 * self.penalty + 1).min(MAX_PERIOD - 1);
    }

    const fn record_success(&mut self) {
        self.penalty /= 2;
    }
}

/// The worst answer to any part of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Current,
    /// A key may have changed since its shard's mark.
    Outdated,
    /// The part was declined, has failed, or was lost.
    Failed,
}

/// One round of a read. A part is never sent again by itself, because its new mark would be younger
/// than the other parts.
#[derive(Debug)]
pub(crate) struct MarkedRead {
    gather: Gather,
    marks: Rc<RefCell<KnownMarks>>,
    /// The shard of each part.
    shards: Vec<u32>,
    is_repeat: bool,
    verdict: Verdict,
}

impl MarkedRead {
    /// All keys must have been taken from `gather`.
    pub(crate) const fn new(
        gather: Gather,
        marks: Rc<RefCell<KnownMarks>>,
        is_repeat: bool,
    ) -> Self {
        Self { gather, marks, shards: Vec::new(), is_repeat, verdict: Verdict::Current }
    }

    pub(crate) const fn gather(&self) -> &Gather {
        &self.gather
    }

    /// Records that these keys were sent to a shard, and returns the number of that part.
    pub(crate) fn record_sent(&mut self, shard: u32, keys: Vec<KeyIndex>) -> u32 {
        self.shards.push(shard);
        self.gather.record_sent(keys)
    }

    /// Records the reply to a part, or `None` if it will have none.
    pub(crate) fn on_reply(&mut self, part: u32, reply: Option<&Rope>) {
        let parsed = reply.and_then(|reply| parse_reply(reply.parse().ok()?));
        let Some(((mark, result), shard)) = parsed.zip(self.shards.get(part as usize)) else {
            self.verdict = Verdict::Failed;
            return self.gather.requeue(part);
        };
        self.marks.borrow_mut().by_shard.insert(*shard, mark);
        if result.is_some() {
            self.gather.on_value(part, result);
        } else {
            self.verdict = self.verdict.max(Verdict::Outdated);
            self.gather.requeue(part);
        }
    }

    /// Whether every part has been answered with values that were current.
    pub(crate) fn has_succeeded(&self) -> bool {
        self.verdict == Verdict::Current && self.gather.is_done()
    }

    /// Whether to try another round, with the marks that this one has brought.
    pub(crate) fn may_repeat(&self) -> bool {
        self.verdict == Verdict::Outdated && !self.is_repeat
    }

    /// Builds the client's reply, once the round [has succeeded](Self::has_succeeded).
    pub(crate) fn finish(self, session: &mut Session) -> Value {
        self.marks.borrow_mut().record_success();
        self.gather.finish(session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_try_marks_less_often_while_they_keep_falling_back() {
        let mut marks = KnownMarks::default();
        let skips_after_fallback = |marks: &mut KnownMarks| {
            marks.record_fallback();
            (0..MAX_PERIOD).take_while(|_| !marks.take_turn()).count()
        };
        let skips = [(); 8].map(|()| skips_after_fallback(&mut marks));
        assert_eq!(skips, [0, 1, 3, 7, 15, 31, 63, 63]);
        (0..6).for_each(|_| marks.record_success());
        assert_eq!(skips_after_fallback(&mut marks), 0);
    }
}
