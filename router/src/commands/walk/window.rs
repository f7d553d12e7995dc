//! Pure. Decides how much of the ring each round of a SCAN or RANDOMKEY covers.
//!
//! The first round covers one range, which is enough in a dense database. Each later one covers as
//! much as should hold the missing keys, judging by the round before it.

use std::time::Duration;

use ring::RingRange;
use tokio::time::Instant;

/// A SCAN returns what it has found after this many rounds.
pub(super) const MAX_ROUNDS: usize = 64;
/// A SCAN's last round is the first that starts after this time.
pub(super) const TIME_LIMIT: Duration = Duration::from_millis(100);
/// The time limit leaves a SCAN this many rounds. Each call starts with one range again, so with
/// fewer, a slow network would keep the window from ever growing.
pub(super) const MIN_ROUNDS: usize = 6;
/// A SCAN examines about this many keys for each that it should return, within the next two limits.
const EXAMINED_PER_KEY: usize = 64;
/// A small database should fit on one page, whatever the pattern.
pub(super) const MIN_EXAMINED: usize = 2_048;
const MAX_EXAMINED: usize = 128 << 10;
/// How the number of ranges grows in successive rounds, while the shards finish all of them.
const RANGE_GROWTH: [usize; 4] = [4, 8, 16, 32];
/// How the number of keys to examine grows while none matches.
const KEY_GROWTH: usize = 8;
/// A chunk's share of a round is at least this many keys, since small shares vary widely.
const MIN_CHUNK_KEYS: usize = 32;

/// The limits of one round, which has at least one range.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub(super) max_ranges: usize,
    /// The round ends with the range that brings it to this [`width`].
    pub(super) width: u128,
    /// About how many keys to examine.
    n_keys: usize,
}

impl Extent {
    pub(super) const ALL: Self =
        Self { max_ranges: usize::MAX, width: u128::MAX, n_keys: usize::MAX };

    /// How many keys each of a round's chunks may examine: twice its share.
    pub(super) fn keys_per_chunk(self, n_chunks: usize) -> usize {
        (self.n_keys / n_chunks).saturating_mul(2).max(MIN_CHUNK_KEYS).min(self.n_keys)
    }
}

/// The size of a range, in units of 2^64 points.
pub(super) const fn width(range: RingRange) -> u128 {
    ((range.last().0 - range.start().0) >> 64) + 1
}

/// What some chunks have covered and found.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sample {
    pub(super) n_ranges: usize,
    pub(super) width: u128,
    pub(super) n_examined: usize,
    pub(super) n_found: usize,
    /// Whether a shard has stopped before the end of its chunk.
    pub(super) is_partial: bool,
}

/// The rounds of one call.
#[derive(Debug)]
pub(super) struct Window {
    /// How many keys the call should return.
    pub(super) count: usize,
    extent: Extent,
    /// The replies of the current round, if it has any.
    sample: Option<Sample>,
    /// The next index into [`RANGE_GROWTH`].
    growth_step: usize,
    /// The rounds that have had a reply.
    n_rounds: usize,
    max_rounds: usize,
    n_examined: usize,
    started_at: Option<Instant>,
}

impl Window {
    pub(super) fn new(count: usize) -> Self {
        Self {
            count,
            extent: Extent { max_ranges: 1, n_keys: count.min(MAX_EXAMINED), ..Extent::ALL },
            sample: None,
            growth_step: 0,
            n_rounds: 0,
            max_rounds: MAX_ROUNDS,
            n_examined: 0,
            started_at: None,
        }
    }

    /// Starts a round, with `n_found` keys so far. A round that had no reply is repeated.
    pub(super) fn next_round(&mut self, n_found: usize, now: Instant) -> Extent {
        if now >= *self.started_at.get_or_insert(now) + TIME_LIMIT {
            self.max_rounds = self.max_rounds.min(MIN_ROUNDS.max(self.n_rounds + 1));
        }
        let Some(last) = self.sample.take() else { return self.extent };
        let n_missing = self.count.saturating_sub(n_found);
        let n_keys = match (last.n_examined, last.n_found) {
            (0, _) => self.extent.n_keys,
            (_, 0) => self.extent.n_keys * KEY_GROWTH,
            (n_examined, n_found) => n_missing.saturating_mul(n_examined) / n_found,
        };
        let n_keys = n_keys.clamp(1, self.max_examined());
        let growth = if last.is_partial { 1 } else { RANGE_GROWTH[self.growth_step] };
        let max_ranges = last.n_ranges * growth;
        self.growth_step =
            if last.is_partial { 0 } else { (self.growth_step + 1).min(RANGE_GROWTH.len() - 1) };
        let width = (last.width * n_keys as u128).checked_div(last.n_examined as u128);
        self.extent = if n_missing == 0 {
            // There are enough keys, but some of them lie behind a gap.
            Extent { max_ranges: 1, n_keys: self.max_examined(), ..Extent::ALL }
        } else {
            Extent { max_ranges, width: width.unwrap_or(u128::MAX), n_keys }
        };
        self.extent
    }

    /// Records the reply to a chunk.
    pub(super) fn record(&mut self, chunk: Sample) {
        self.n_rounds += usize::from(self.sample.is_none());
        self.n_examined = self.n_examined.saturating_add(chunk.n_examined);
        let round = self.sample.get_or_insert_default();
        round.n_ranges += chunk.n_ranges;
        round.width += chunk.width;
        round.n_examined = round.n_examined.saturating_add(chunk.n_examined);
        round.n_found += chunk.n_found;
        round.is_partial |= chunk.is_partial;
    }

    /// Whether a SCAN has used up its time or its work. It may do twice the work to close a gap,
    /// because the next call would repeat everything behind that.
    pub(super) fn is_spent(&self, has_gap: bool) -> bool {
        let factor = if has_gap { 2 } else { 1 };
        self.n_rounds >= self.max_rounds || self.n_examined >= factor * self.max_examined()
    }

    fn max_examined(&self) -> usize {
        self.count.saturating_mul(EXAMINED_PER_KEY).clamp(MIN_EXAMINED, MAX_EXAMINED)
    }
}
