//! Pure. The schedule and the progress of purges, which limit how long deleted data stays on disk
//! (ADR 87).
//!
//! [`StoreConfig::purge_within`] is divided as follows. The shard has a quarter of it to delete
//! what refers to a deleted key. The next purge starts within a half, and has the last quarter.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{ColumnFamily, StoreConfig};

/// The schedule is checked at least this many times within the bound.
const CHECKS_PER_BOUND: u32 = 32;

impl StoreConfig {
    /// How often a shard must look for what its deletions have left behind, such as index entries.
    /// It has as much time again to delete that.
    #[must_use]
    pub fn leftover_interval(&self) -> Duration {
        self.purge_within / 8
    }

    pub(crate) fn purge_check_interval(&self) -> Duration {
        self.garbage_interval.min(self.purge_within / CHECKS_PER_BOUND)
    }
}

/// How long ago the last purge has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Age {
    /// The purge yields to compaction, and a replica that lags may still read the log before it.
    Recent,
    /// Neither holds any more, and the purge may take half of its thread's time.
    Late,
    /// It no longer waits for room to rewrite an SST, but leaves that to the next purge.
    Overdue,
    /// The next purge is due.
    Outdated,
}

impl Age {
    /// A start in the future ages too, so that a clock that was wrong does not stop purges.
    pub(crate) fn of(config: &StoreConfig, started_ms: u64, now_ms: u64) -> Self {
        match Duration::from_millis(now_ms.abs_diff(started_ms)) {
            age if age < config.purge_within / 8 => Self::Recent,
            age if age < config.purge_within / 4 => Self::Late,
            age if age < config.purge_within / 2 => Self::Overdue,
            _ => Self::Outdated,
        }
    }
}

/// What a purge looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Entries that a newer SST shadows.
    Shadowed(ColumnFamily),
    /// Tombstones that shadow nothing any more. They contain the names of deleted keys.
    Tombstones(ColumnFamily),
    /// Blobs that no record refers to.
    Blobs,
}

/// Identifies the flushes up to some moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FlushMark {
    /// No later flush has a lower sequence number.
    pub(crate) seqno: u64,
    /// The manifest number of the records. No blob dies while it stays the same.
    pub(crate) manifest: u64,
}

/// The place of a purge in the SSTs. It visits levels from the top, so no compaction can move an
/// entry behind it, and keys from the end, so it does not chase ascending writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    n_finished_stages: u8,
    pub(crate) level: u8,
    /// The first key of the last SST that has been visited in that level, or empty.
    pub(crate) before: Bytes,
}

impl Cursor {
    /// The cursor of a purge that has finished.
    const END: Self = Self { n_finished_stages: u8::MAX, level: 0, before: Bytes::new() };

    /// Returns `None` once the purge has finished.
    pub(crate) fn stage(&self) -> Option<Stage> {
        let stages = ColumnFamily::ALL.map(|cf| [Stage::Shadowed(cf), Stage::Tombstones(cf)]);
        stages.into_iter().flatten().chain([Stage::Blobs]).nth(self.n_finished_stages.into())
    }

    /// Moves to the next of `n_levels` levels, or else to the next stage.
    pub(crate) fn finish_level(&mut self, n_levels: u8) {
        self.before = Bytes::new();
        self.level = self.level.saturating_add(1);
        if self.level >= n_levels {
            self.level = 0;
            self.n_finished_stages = self.n_finished_stages.saturating_add(1);
        }
    }
}

/// What a store remembers about purges across restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PurgeState {
    /// When the last purge has started, in Unix milliseconds.
    pub(crate) started_ms: u64,
    /// The WAL files before this number had been flushed by then.
    pub(crate) flushed_wal_end: u64,
    /// The WAL files before this number are no longer kept for other replicas.
    pub(crate) expired_wal_end: u64,
    /// What these flushes have deleted is gone.
    pub(crate) purged: FlushMark,
    /// The same will hold for these when the cursor has reached its end.
    pub(crate) target: FlushMark,
    pub(crate) cursor: Cursor,
}

impl PurgeState {
    /// The state of a store that has never been purged, and has existed since `created_ms`.
    pub(crate) fn new(created_ms: u64) -> Self {
        Self {
            started_ms: created_ms,
            flushed_wal_end: 0,
            expired_wal_end: 0,
            purged: FlushMark::default(),
            target: FlushMark::default(),
            cursor: Cursor::END,
        }
    }

    /// Encodes the fields in order, as big-endian numbers, after a CRC-32 of them.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self { started_ms, flushed_wal_end, expired_wal_end, purged, target, cursor } = self;
        let marks = [purged.seqno, purged.manifest, target.seqno, target.manifest];
        let mut body = Vec::new();
        for number in [*started_ms, *flushed_wal_end, *expired_wal_end].into_iter().chain(marks) {
            body.put_u64(number);
        }
        body.put_slice(&[cursor.n_finished_stages, cursor.level]);
        body.put_slice(&cursor.before);
        [&crc32fast::hash(&body).to_be_bytes()[..], &body].concat()
    }

    /// Parses the output of [`Self::encode`].
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        bytes.try_get_u32().ok().filter(|crc| *crc == crc32fast::hash(bytes))?;
        let mut number = || bytes.try_get_u64().ok();
        Some(Self {
            started_ms: number()?,
            flushed_wal_end: number()?,
            expired_wal_end: number()?,
            purged: FlushMark { seqno: number()?, manifest: number()? },
            target: FlushMark { seqno: number()?, manifest: number()? },
            cursor: Cursor {
                n_finished_stages: bytes.try_get_u8().ok()?,
                level: bytes.try_get_u8().ok()?,
                before: Bytes::copy_from_slice(bytes),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Durability;

    #[test]
    fn a_purge_starts_twice_within_the_bound_even_if_the_clock_has_moved_back() {
        let config = StoreConfig::small(Durability::Always);
        let age = |from: u64, to: u64| Age::of(&config, from * 3_600_000, to * 3_600_000);
        assert_eq!([age(0, 20), age(0, 21)], [Age::Recent, Age::Late]);
        assert_eq!([age(0, 42), age(0, 83)], [Age::Overdue; 2]);
        assert_eq!([age(0, 84), age(84, 0)], [Age::Outdated; 2]);
    }

    #[test]
    fn the_state_is_restored_unless_it_is_damaged() {
        let state = PurgeState {
            started_ms: 1,
            flushed_wal_end: 2,
            expired_wal_end: 3,
            purged: FlushMark { seqno: 4, manifest: 5 },
            target: FlushMark { seqno: 6, manifest: 7 },
            cursor: Cursor { n_finished_stages: 8, level: 9, before: "key".into() },
        };
        let bytes = state.encode();
        assert_eq!(PurgeState::decode(&bytes), Some(state));
        assert!((0..bytes.len()).all(|end| PurgeState::decode(&bytes[..end]).is_none()));
    }
}
