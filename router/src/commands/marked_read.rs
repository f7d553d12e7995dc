//! Pure. The marks that a worker knows, and a read across shards that uses them (ADR 70).
//!
//! Each part carries a mark that its shard has issued before the round began. If no shard has
//! changed a key since its mark, all values were current when the round began.

use std::num::NonZeroU64;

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
    by_shard: Vec<Mark>,
    /// How many reads will go straight to a transaction.
    n_skips: u32,
    /// The value of `n_skips` after the next fallback.
    penalty: u32,
}

impl KnownMarks {
    #[inline]
    pub(crate) fn of(&self, shard: u32) -> Mark {
        self.by_shard.get(shard as usize).copied().unwrap_or(NO_MARK)
    }

    /// The mark for a whole read. A shard that accepts those issues marks of 64 bits, and never 1.
    #[inline]
    pub(crate) fn since(&self, shard: u32) -> NonZeroU64 {
        NonZeroU64::new(self.of(shard) as u64).unwrap_or(NonZeroU64::MIN)
    }

    pub(crate) fn insert(&mut self, shard: u32, mark: Mark) {
        let index = shard as usize;
        self.by_shard.resize(self.by_shard.len().max(index + 1), NO_MARK);
        self.by_shard[index] = mark;
    }

    /// Whether the next read should try marks.
    pub(crate) const fn are_due(&self) -> bool {
        self.n_skips == 0
    }

    /// Records that a read has gone straight to a transaction.
    pub(crate) const fn record_skip(&mut self) {
        self.n_skips = self.n_skips.saturating_sub(1);
    }

    pub(crate) fn record_fallback(&mut self) {
        self.n_skips = self.penalty;
        self.penalty = (2 * self.penalty + 1).min(MAX_PERIOD - 1);
    }

    pub(crate) const fn record_success(&mut self) {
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
    /// The shard of each part.
    shards: Vec<u32>,
    verdict: Verdict,
}

impl MarkedRead {
    /// All keys must have been taken from `gather`.
    pub(crate) const fn new(gather: Gather) -> Self {
        Self { gather, shards: Vec::new(), verdict: Verdict::Current }
    }

    pub(crate) const fn gather(&self) -> &Gather {
        &self.gather
    }

    /// Records that these keys were sent to a shard, and returns the number of that part.
    pub(crate) fn record_sent(&mut self, shard: u32, keys: Vec<KeyIndex>) -> u32 {
        self.shards.push(shard);
        self.gather.record_sent(keys)
    }

    /// Records the reply to a part and its mark, or `None` if it will have none.
    pub(crate) fn on_reply(&mut self, part: u32, reply: Option<(&Rope, &mut KnownMarks)>) {
        let parsed =
            reply.and_then(|(reply, marks)| Some((parse_reply(reply.parse().ok()?)?, marks)));
        let Some((((mark, result), marks), shard)) = parsed.zip(self.shards.get(part as usize))
        else {
            self.verdict = Verdict::Failed;
            return self.gather.requeue(part);
        };
        marks.insert(*shard, mark);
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

    /// Whether another round may succeed, with the marks that this one has brought.
    pub(crate) fn may_repeat(&self) -> bool {
        self.verdict == Verdict::Outdated
    }

    /// Builds the client's reply, once the round [has succeeded](Self::has_succeeded).
    pub(crate) fn finish(self, session: &mut Session) -> Value {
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
            std::iter::from_fn(|| (!marks.are_due()).then(|| marks.record_skip())).count()
        };
        let skips = [(); 8].map(|()| skips_after_fallback(&mut marks));
        assert_eq!(skips, [0, 1, 3, 7, 15, 31, 63, 63]);
        (0..6).for_each(|_| marks.record_success());
        assert_eq!(skips_after_fallback(&mut marks), 0);
    }
}
