//! Pure. Works out how many entries a consumer group has read, and how many it still has to read.
//! Deletions in the middle of a stream can make both unknown. The rules are those of Redis 7.0.

use std::cmp::Ordering;

use super::Stream;
use super::id::StreamId;
use super::layout::{Metadata, Progress};
use crate::{CommandError, Context};

/// The facts about a stream from which the positions of its entries follow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    metadata: Metadata,
    pub(super) len: u64,
    pub(super) first_id: StreamId,
}

impl Extent {
    pub(super) fn of(ctx: &mut Context<'_>, stream: &Stream) -> Result<Self, CommandError> {
        let (len, first_id) = (stream.len(ctx)?, stream.first_id(ctx)?);
        Ok(Self { metadata: stream.metadata, len, first_id })
    }

    /// Returns the progress of a group once it has received its next entry, `id`.
    pub(super) fn advance(&self, progress: Progress, id: StreamId) -> Progress {
        let n_read = match progress.n_read {
            Some(n_read) if !self.has_gap_from(id) => Some(n_read.saturating_add(1)),
            n_read if self.metadata.n_added == 0 => n_read,
            _ => self.position(id),
        };
        Progress { last_id: id, n_read }
    }

    /// The number of entries that a group has yet to read. A client can make it negative.
    pub(super) fn lag(&self, progress: Progress) -> Option<i64> {
        let n_added = self.metadata.n_added;
        let is_reliable = n_added > 0 && !self.has_gap_from(progress.last_id);
        let n_read = progress.n_read.filter(|_| is_reliable);
        let n_read = n_read.or_else(|| self.position(progress.last_id))?;
        i64::try_from(i128::from(n_added) - i128::from(n_read)).ok()
    }

    /// Whether XDEL has left a gap at or after `id`.
    fn has_gap_from(&self, id: StreamId) -> bool {
        self.len > 0 && self.metadata.max_deleted_id >= id.max(self.first_id)
    }

    /// The number of entries that were ever added up to `id`. It is known only at the two ends.
    fn position(&self, id: StreamId) -> Option<u64> {
        let Metadata { last_id, n_added, .. } = self.metadata;
        if n_added == 0 || id == last_id || id < last_id && self.len == 0 {
            return Some(n_added);
        }
        if id > last_id || self.has_gap_from(StreamId::MIN) {
            return None;
        }
        let n_trimmed = n_added.saturating_sub(self.len);
        match id.cmp(&self.first_id) {
            Ordering::Less => Some(n_trimmed),
            Ordering::Equal => Some(n_trimmed + 1),
            Ordering::Greater => None,
        }
    }
}
