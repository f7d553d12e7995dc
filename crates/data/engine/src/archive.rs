//! Pure. The markers at which an archiver cuts the log, and the pages in which it reads the entries
//! between two of them (ADR 58).

pub(crate) mod index;

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{Change, ColumnFamily, decode_changes};

/// Names a place in the log, and the history that leads to it. An index could not, because indexes
/// are reused after a loss of data. A marker counts only as the last change of its entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogMarker {
    /// A random number.
    pub id: u128,
    /// The entries before this index have been archived.
    pub archived_index: u64,
    /// When the marker was written, in Unix milliseconds.
    pub written_ms: u64,
    /// The newest time that the archive could restore by then, in Unix milliseconds, or 0.
    pub restorable_ms: u64,
}

impl LogMarker {
    /// The key of the newest marker in [`ColumnFamily::Meta`].
    pub const KEY: &[u8] = b"archive marker";
    const BYTES: usize = 40;
    /// The log is retained for this long after the last marker.
    const LIFETIME_MS: u64 = 24 * 60 * 60 * 1000;

    /// Encodes the fields in order, as big-endian numbers.
    pub fn encode(self) -> Bytes {
        let mut bytes = Vec::with_capacity(Self::BYTES);
        bytes.put_u128(self.id);
        bytes.put_u64(self.archived_index);
        bytes.put_u64(self.written_ms);
        bytes.put_u64(self.restorable_ms);
        bytes.into()
    }

    /// Parses the output of [`Self::encode`].
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        (bytes.len() == Self::BYTES).then(|| Self {
            id: bytes.get_u128(),
            archived_index: bytes.get_u64(),
            written_ms: bytes.get_u64(),
            restorable_ms: bytes.get_u64(),
        })
    }

    /// The marker that a change writes, if any.
    pub fn of(change: &Change) -> Option<Self> {
        match change {
            Change::Put(ColumnFamily::Meta, key, value) if key == Self::KEY => Self::decode(value),
            _ => None,
        }
    }

    /// Whether its archiver may still come back at this Unix time.
    pub const fn is_live(self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.written_ms) < Self::LIFETIME_MS
    }

    /// The marker that ends an encoded entry, if any.
    fn ending(body: &Bytes) -> Option<Self> {
        let (before, _) = body.split_last_chunk::<{ Self::BYTES }>()?;
        // A client's value can end in the same way, so this only saves decoding most entries.
        let changes = before.ends_with(Self::KEY).then(|| decode_changes(body.clone()))??;
        Self::of(changes.last()?)
    }
}

/// Selects a page of the entries that follow one marker, up to and including another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogQuery {
    /// The ID of the earlier marker.
    pub after: u128,
    /// The ID of the later one. It must be committed and durable, so that all entries are.
    pub until: u128,
    /// The index of the first entry, unless this is the first page.
    pub next: Option<u64>,
    /// The approximate limit on the page. A single entry may exceed it.
    pub max_bytes: u64,
}

/// The response to a [`LogQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPage {
    /// The changes of the entries, in the format of [`encode_changes`](crate::encode_changes).
    pub changes: Vec<u8>,
    /// The index of the last entry.
    pub last_index: u64,
    /// Whether that is the entry of [`LogQuery::until`].
    pub is_last: bool,
}

/// The flushed log that an engine keeps for an archiver or for a replica that lags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetainedLog {
    /// The size of its files.
    pub n_bytes: u64,
    /// The size of those that have yet to be archived.
    pub unarchived_bytes: u64,
    /// Beyond this size, the oldest files are deleted.
    pub limit_bytes: u64,
}

/// Keeps only the last change of each key, and sorts the result.
pub fn last_changes(mut changes: Vec<Change>) -> Vec<Change> {
    fn place(change: &Change) -> (u8, &Bytes) {
        let (cf, key, _) = change.parts();
        (cf as u8, key)
    }
    changes.reverse();
    changes.sort_by(|one, other| place(one).cmp(&place(other)));
    changes.dedup_by(|one, other| place(one) == place(other));
    changes
}
