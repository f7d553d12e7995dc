//! Pure. KEEPREF, DELREF and ACKED: how the removal of entries treats the consumer groups that
//! still refer to them.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use resp::is_keyword;

use super::group::Group;
use super::id::StreamId;
use super::layout::{Prefix, id_of};
use super::{Child, Stream};
use crate::collection::Direction;
use crate::{CommandError, Context};

/// Maximum number of entries that a trim compares with the pending ones at a time.
const BATCH_ENTRIES: u64 = 1_024;

/// What happens to an entry that a group has not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    /// KEEPREF: it is removed, but stays pending.
    Keep,
    /// DELREF: it is removed, and is no longer pending.
    Delete,
    /// ACKED: it is not removed.
    Respect,
}

impl Policy {
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let all = [("KEEPREF", Self::Keep), ("DELREF", Self::Delete), ("ACKED", Self::Respect)];
        all.into_iter().find_map(|(name, policy)| is_keyword(word, name).then_some(policy))
    }
}

/// The consumer groups that a removal has to consider.
pub(super) struct Groups(Vec<Group>);

impl Groups {
    /// Reads all groups, or none for [`Policy::Keep`].
    pub(super) fn affected_by(
        ctx: &mut Context<'_>,
        stream: &Stream,
        policy: Policy,
    ) -> Result<Self, CommandError> {
        let mut groups = Vec::new();
        if policy != Policy::Keep {
            for Child { name, stored, .. } in stream.children(ctx, &Prefix::groups())? {
                groups.push(Group::decode(&name, &stored)?);
            }
        }
        Ok(Self(groups))
    }

    /// Whether any group has yet to receive or to acknowledge an entry.
    pub(super) fn need(
        &self,
        ctx: &mut Context<'_>,
        stream: &Stream,
        id: StreamId,
    ) -> Result<bool, CommandError> {
        for group in &self.0 {
            if group.progress.last_id < id || group.delivery(ctx, stream, id)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Acknowledges an entry in every group.
    pub(super) fn acknowledge(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        id: StreamId,
    ) -> Result<(), CommandError> {
        self.0.iter().try_for_each(|group| group.acknowledge(ctx, stream, id).map(drop))
    }

    /// Acknowledges the `count` oldest entries in every group.
    pub(super) fn acknowledge_oldest(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        count: u64,
    ) -> Result<(), CommandError> {
        let mut start = 0;
        while start < count && !self.0.is_empty() {
            let end = count.min(start + BATCH_ENTRIES);
            let ids = ids_at(ctx, stream, start..end)?;
            for group in &self.0 {
                for id in pending_among(ctx, stream, group, &ids)? {
                    group.acknowledge(ctx, stream, id)?;
                }
            }
            start = end;
        }
        Ok(())
    }

    /// Removes up to `count` of the `n_candidates` oldest entries, skipping those that a group
    /// [needs](Self::need). Returns their number.
    pub(super) fn remove_unneeded(
        &self,
        ctx: &mut Context<'_>,
        stream: &mut Stream,
        n_candidates: u64,
        count: u64,
    ) -> Result<u64, CommandError> {
        let Some(last_id) = self.0.iter().map(|group| group.progress.last_id).min() else {
            stream.tree.remove_range(ctx, 0..count)?;
            return Ok(count);
        };
        let received = stream.ranks_of(ctx, &Prefix::entries(), &(StreamId::MIN..=last_id))?;
        let n_candidates = n_candidates.min(received.end);
        let mut n_kept = 0;
        let mut n_removed = 0;
        while n_removed < count && n_kept + n_removed < n_candidates {
            // Usually the first entries can go. Batches grow only while that is not so.
            let n_wanted = (count - n_removed + n_kept).min(BATCH_ENTRIES);
            let n_examined = n_wanted.min(n_candidates - n_kept - n_removed);
            let ids = ids_at(ctx, stream, n_kept..n_kept + n_examined)?;
            let mut pending = BTreeSet::new();
            for group in &self.0 {
                pending.extend(pending_among(ctx, stream, group, &ids)?);
            }
            for run in ids.chunk_by(|one, next| pending.contains(one) == pending.contains(next)) {
                let length = run.len() as u64;
                if run.first().is_some_and(|id| pending.contains(id)) {
                    n_kept += length;
                } else {
                    let length = length.min(count - n_removed);
                    stream.tree.remove_range(ctx, n_kept..n_kept + length)?;
                    n_removed += length;
                }
            }
        }
        Ok(n_removed)
    }
}

/// The IDs of the entries at `ranks`. Like other searches, this does not count as work, so that a
/// long backlog cannot make XADD fail.
fn ids_at(
    ctx: &mut Context<'_>,
    stream: &Stream,
    ranks: Range<u64>,
) -> Result<Vec<StreamId>, CommandError> {
    ctx.count_lookup()?;
    let mut ids = Vec::new();
    stream.tree.walk(ctx, ranks, Direction::Forward, |key, _| {
        ids.push(id_of(&key));
        ControlFlow::Continue(())
    })?;
    Ok(ids.into_iter().collect::<Result<Vec<_>, _>>()?)
}

/// Those of the ascending `ids` that are pending in `group`.
fn pending_among(
    ctx: &mut Context<'_>,
    stream: &Stream,
    group: &Group,
    ids: &[StreamId],
) -> Result<Vec<StreamId>, CommandError> {
    let Some((first, last)) = ids.first().zip(ids.last()) else { return Ok(Vec::new()) };
    let ranks = stream.ranks_of(ctx, &group.prefix.pending(), &(*first..=*last))?;
    let mut pending = Vec::new();
    stream.tree.walk(ctx, ranks, Direction::Forward, |key, _| {
        pending.extend(id_of(&key).ok().filter(|id| ids.binary_search(id).is_ok()));
        ControlFlow::Continue(())
    })?;
    Ok(pending)
}
