//! Shell. Detects divergence between replicas. An audit entry names a part of the ring, and each
//! replica computes a checksum of that part when it applies the entry.

use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::{Buf as _, Bytes};
use engine::{Change, ColumnFamily, Engine, RawScan, Snapshot, encode_changes};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Key in [`ColumnFamily::Meta`] that marks an audit entry. It is never stored in the tables. The
/// value is an encoded [`Part`].
pub(super) const AUDIT_KEY: &[u8] = b"audit";
/// The size of an audited part if records are spread evenly.
const PART_BYTES: u64 = 256 << 10;
/// The most that an audit reads, because commits are blocked during the scan.
const MAX_PART_BYTES: usize = 4 << 20;
/// The most deleted keys that an audit passes, for the same reason.
const MAX_DELETED_KEYS: usize = 20_000;
const AUDITED: [ColumnFamily; 2] = [ColumnFamily::Headers, ColumnFamily::Records];

/// The result of an audit on one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// The log index of the audit entry.
    pub(crate) index: u64,
    pub(crate) checksum: u32,
}

/// Chooses the parts to audit, and computes their checksums.
pub(super) struct Auditor {
    /// The upper 64 bits of the point at which the next part starts.
    next: u64,
    /// What the latest audit has left unread, because its part was too large.
    rest: Option<Part>,
    /// When the budget for background reads allows the next audit.
    paused_until: Instant,
}

/// The keys whose first eight bytes lie between `first` and `last`.
struct Part {
    first: u64,
    last: u64,
    /// The last key that an earlier audit has read, and its index in [`AUDITED`].
    after: Option<(u8, Bytes)>,
}

impl Auditor {
    pub(super) fn starting_at(next: u64) -> Self {
        Self { next, rest: None, paused_until: Instant::now() }
    }

    /// Encodes the next audit, unless it must wait. The width of a part depends on the size of the
    /// store, given in bytes.
    pub(super) fn next_entry(&mut self, n_bytes: u64) -> Option<Vec<u8>> {
        if Instant::now() < self.paused_until {
            return None;
        }
        let part = self.rest.take().unwrap_or_else(|| {
            let last = self.next.saturating_add(u64::MAX / (n_bytes / PART_BYTES + 1));
            let first = std::mem::replace(&mut self.next, last.wrapping_add(1));
            Part { first, last, after: None }
        });
        let change = Change::Put(ColumnFamily::Meta, AUDIT_KEY.into(), part.encode());
        let mut entry = Vec::new();
        encode_changes(&[change], &mut entry);
        Some(entry)
    }

    /// Computes the checksum of the part that an audit entry names, if this replica can. The engine
    /// records any failed read.
    pub(super) fn checksum(&mut self, engine: &dyn Engine, part: &Bytes) -> Option<u32> {
        self.rest = None;
        let part = Part::decode(part.clone())?;
        // Unlike the engine's scans, those of a snapshot return after each deleted key.
        let snapshot = engine.snapshot().ok()?;
        let mut sum = crc32fast::Hasher::new();
        let mut n_bytes = 0;
        let mut n_deleted = 0;
        for (family, found) in part.scan(&*snapshot) {
            let (key, value) = found.ok()?;
            if let Some(value) = value {
                sum.update(&key);
                sum.update(&value);
                n_bytes += key.len() + value.len();
            } else {
                n_deleted += 1;
            }
            if n_bytes >= MAX_PART_BYTES || n_deleted >= MAX_DELETED_KEYS {
                self.rest = Some(Part { after: Some((family, key)), ..part });
                break;
            }
        }
        self.paused_until = Instant::now() + engine.pacer().pause_after_read(n_bytes as u64);
        // Replicas drop deleted keys at different times, so another one may have read further.
        (n_deleted < MAX_DELETED_KEYS).then(|| sum.finalize())
    }
}

impl Part {
    fn encode(&self) -> Bytes {
        let mut bytes = [self.first, self.last].map(u64::to_be_bytes).concat();
        if let Some((family, key)) = &self.after {
            bytes.push(*family);
            bytes.extend_from_slice(key);
        }
        bytes.into()
    }

    fn decode(mut bytes: Bytes) -> Option<Self> {
        let first = bytes.try_get_u64().ok()?;
        let last = bytes.try_get_u64().ok()?;
        let family = bytes.try_get_u8().ok();
        let start =
            if family.is_some() { u64::from_be_bytes(*bytes.first_chunk()?) } else { first };
        (first..=last).contains(&start).then(|| Self {
            first,
            last,
            after: family.zip(Some(bytes)),
        })
    }

    /// Iterates over the entries of the part, each with its index in [`AUDITED`].
    fn scan(
        &self,
        snapshot: &dyn Snapshot,
    ) -> impl Iterator<Item = (u8, <RawScan as Iterator>::Item)> {
        let first = self.first.to_be_bytes();
        let end = self.last.checked_add(1).map(u64::to_be_bytes);
        let n_finished = self.after.as_ref().map_or(0, |(family, _)| usize::from(*family));
        (0_u8..).zip(AUDITED).skip(n_finished).flat_map(move |(index, cf)| {
            let from = match &self.after {
                Some((family, key)) if *family == index => Excluded(&key[..]),
                _ => Included(&first[..]),
            };
            let to = end.as_ref().map_or(Unbounded, |end| Excluded(&end[..]));
            snapshot.scan(cf, from, to).map(move |found| (index, found))
        })
    }
}

#[cfg(test)]
mod tests {
    use engine::{DiskEngine, MemoryEngine, OnFailure, decode_changes};
    use store::{Durability, StoreConfig};

    use super::*;

    /// All keys have the same point, as in a colocated database.
    fn key(number: usize) -> Bytes {
        format!("the same{number:08}").into()
    }

    fn checksums(engine: &dyn Engine) -> [Option<u32>; 4] {
        let mut auditor = Auditor::starting_at(0);
        std::array::from_fn(|_| {
            let changes = decode_changes(auditor.next_entry(0).unwrap().into()).unwrap();
            let [Change::Put(_, _, part)] = &changes[..] else { panic!("{changes:?}") };
            auditor.checksum(engine, part)
        })
    }

    #[test]
    fn audits_continue_through_a_large_part_and_then_move_on() {
        let large = Bytes::from(vec![0; MAX_PART_BYTES]);
        let [one, other] = ["one", "other"].map(|last| {
            let engine = MemoryEngine::default();
            let changes = [
                Change::Put(ColumnFamily::Headers, key(9), large.clone()),
                Change::Put(ColumnFamily::Records, key(1), large.clone()),
                Change::Put(ColumnFamily::Records, key(2), last.into()),
            ];
            engine.commit(&changes, false).unwrap();
            checksums(&engine).map(Option::unwrap)
        });
        assert_eq!(one[..2], other[..2]);
        assert_ne!(one[2], other[2]);
        assert_eq!(one[3], one[0]);
    }

    #[test]
    fn an_audit_gives_up_among_deleted_keys_and_the_next_one_continues() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            StoreConfig { disk_reserve_bytes: 0, ..StoreConfig::small(Durability::Always) };
        let on_failure: OnFailure = std::sync::Arc::new(|error| panic!("{error}"));
        let engine = DiskEngine::open(dir.path(), config, &on_failure).unwrap();
        let removals = (0..MAX_DELETED_KEYS).map(|n| Change::Remove(ColumnFamily::Records, key(n)));
        engine.commit(&removals.collect::<Vec<_>>(), false).unwrap();
        assert_eq!(checksums(&engine).map(|it| it.is_some()), [false, true, false, true]);
    }
}
