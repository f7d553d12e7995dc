//! Pure. A round of reads with marks, which are in flight together (ADR 70).
//!
//! A read whose keys have not changed since its mark takes effect when it is sent, so such reads
//! keep their order on any shards. The first other one *cuts* the round: the replies behind it may
//! be older than its own, and are discarded.

use resp::Rope;

/// A read that has had this many rounds runs without marks.
const MAX_ROUNDS: u8 = 2;

/// The round that a client has in flight.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// One bit for each shard that has been asked for a new mark. Shards may share a bit.
    asked_shards: u64,
    pub(super) is_cut: bool,
}

impl Round {
    /// Whether the next request to this shard should ask for a new mark, as the first one does.
    #[inline]
    pub(crate) const fn asks(&mut self, shard: u32) -> bool {
        let before = self.asked_shards;
        self.asked_shards |= 1_u64.rotate_left(shard);
        self.asked_shards != before
    }
}

/// What has become of a read in its rounds.
#[derive(Debug, Default)]
pub(crate) struct Marking {
    /// The rounds that it has been in, apart from those that ran out of memory.
    pub(super) n_rounds: u8,
    /// Whether a shard has counted its hits and reported its misses.
    pub(crate) is_counted: bool,
    pub(super) is_in_round: bool,
    /// Its reply, while that waits for the earlier reads.
    pub(super) reply: Option<Rope>,
    /// Whether the reply may be newer than the round.
    pub(super) has_changed: bool,
}

impl Marking {
    /// Whether the read has been in a round that did not answer it.
    #[inline]
    pub(crate) const fn is_repeat(&self) -> bool {
        self.n_rounds > 0 || self.is_counted
    }

    #[inline]
    pub(crate) const fn has_rounds_left(&self) -> bool {
        self.n_rounds < MAX_ROUNDS
    }

    #[inline]
    pub(crate) const fn enter_round(&mut self) {
        self.n_rounds += 1;
        self.is_in_round = true;
    }
}
