//! Pure. Works out how many entries a consumer group has read, and how many it still has to read.
//!
//! Both numbers are unknown exactly when they are in Redis 8, as after a deletion ahead of the
//! group. Otherwise they are counted in the tree. The stored counter says only that they are known,
//! because it can be wrong: Redis 7.0 and earlier releases of ringkv overlook trimmed entries.

use super::Stream;
use super::id::StreamId;
use super::layout::{Prefix, Progress};
use crate::{CommandError, Context};

/// The facts about a stream from which the positions of its entries follow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent<'a> {
    stream: &'a Stream,
    pub(super) len: u64,
    pub(super) first_id: StreamId,
}

impl<'a> Extent<'a> {
    pub(super) fn of(ctx: &mut Context<'_>, stream: &'a Stream) -> Result<Self, CommandError> {
        Ok(Self { stream, len: stream.len(ctx)?, first_id: stream.first_id(ctx)? })
    }

    /// Returns the progress of a group once it has received its next entries, up to `last_id`.
    pub(super) fn advance(
        &self,
        ctx: &mut Context<'_>,
        progress: Progress,
        last_id: StreamId,
    ) -> Result<Progress, CommandError> {
        let is_known = last_id == self.stream.metadata.last_id
            || progress.last_id < self.first_id && !self.has_gap_from(self.first_id)
            || self.is_tracked(progress);
        let n_unread = is_known.then(|| self.count_after(ctx, last_id)).transpose()?;
        let n_read = n_unread.map(|n_unread| self.stream.metadata.n_added.saturating_sub(n_unread));
        Ok(Progress { last_id, n_read })
    }

    /// The number of entries that a group has yet to read, if that is known.
    pub(super) fn lag(
        &self,
        ctx: &mut Context<'_>,
        progress: Progress,
    ) -> Result<Option<u64>, CommandError> {
        let is_known = self.len == 0
            || progress.last_id == self.stream.metadata.last_id
            || progress.last_id <= self.first_id && !self.has_gap_from(self.first_id)
            || self.is_tracked(progress);
        is_known.then(|| self.count_after(ctx, progress.last_id)).transpose()
    }

    /// Whether a group has a counter, and no deletion has invalidated it.
    fn is_tracked(&self, progress: Progress) -> bool {
        progress.n_read.is_some() && !self.has_gap_from(progress.last_id)
    }

    /// Whether XDEL has left a gap at or after `id`.
    fn has_gap_from(&self, id: StreamId) -> bool {
        self.stream.metadata.max_deleted_id >= id.max(self.first_id)
    }

    fn count_after(&self, ctx: &mut Context<'_>, id: StreamId) -> Result<u64, CommandError> {
        // A group that has caught up need not search the tree.
        if id >= self.stream.metadata.last_id {
            return Ok(0);
        }
        Ok(self.len.saturating_sub(self.stream.rank_after(ctx, &Prefix::entries(), id)?))
    }
}
