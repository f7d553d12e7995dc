//! Pure. A sparse index of the newest unbroken part of a log, without superseded entries.

use std::collections::VecDeque;

use bytes::Bytes;
use planted::Bug;

use super::{LogMarker, LogPage, LogQuery};
use crate::FrameLocation;

const MAX_SPAN_BYTES: u64 = 1 << 20;
/// How many archived spans remain, for a second archiver that is not as far.
const ARCHIVED_SPANS: usize = 4_096;

/// Consecutive entries whose frames are adjacent in one file.
#[derive(Debug)]
struct Span {
    first: u64,
    last: u64,
    /// May end with frames that have been superseded.
    frames: FrameLocation,
    /// The ID of the marker in the last entry.
    marker: Option<u128>,
    is_closed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LogIndex(VecDeque<Span>);

impl LogIndex {
    /// Adds the next frame in write order. It supersedes all entries from its index on.
    pub(crate) fn push(&mut self, index: u64, body: &Bytes, frame: FrameLocation) {
        self.supersede_from(index);
        let marker = LogMarker::ending(body);
        let mut span = Span {
            first: index,
            last: index,
            frames: frame,
            marker: marker.map(|marker| marker.id),
            is_closed: marker.is_some(),
        };
        if let Some(earlier) = self.0.back().filter(|earlier| !earlier.is_closed)
            && let Some(frames) = earlier.frames.joined(frame, MAX_SPAN_BYTES)
        {
            (span.first, span.frames) = (earlier.first, frames);
            self.0.pop_back();
        }
        self.0.push_back(span);
        if let Some(marker) = marker {
            let n_archived = self.0.partition_point(|span| span.last < marker.archived_index);
            self.0.drain(..n_archived.saturating_sub(ARCHIVED_SPANS));
        }
    }

    fn supersede_from(&mut self, index: u64) {
        while self.0.pop_back_if(|span| span.first >= index).is_some() {}
        let Some(span) = self.0.back_mut() else { return };
        if span.last >= index {
            *span = Span { last: index - 1, marker: None, is_closed: true, ..*span };
        } else if span.last + 1 < index && !planted::is(Bug::ArchiveSkipsEntries) {
            self.0.clear();
        }
    }

    /// Forgets the entries in the files before this one.
    pub(crate) fn forget_before(&mut self, wal_number: u64) {
        while self.0.pop_front_if(|span| span.frames.wal_number < wal_number).is_some() {}
    }

    /// Assembles a page. `read` returns the bodies of adjacent frames. The result is `None` if a
    /// marker or an entry is missing.
    pub(crate) fn page<E>(
        &self,
        query: LogQuery,
        mut read: impl FnMut(FrameLocation) -> Result<Vec<Bytes>, E>,
    ) -> Result<Option<LogPage>, E> {
        let Some((first, end)) = self.bounds(query) else { return Ok(None) };
        let mut page = LogPage::default();
        for span in self.0.range(self.0.partition_point(|span| span.last < first)..) {
            let n_bytes = page.changes.len() as u64;
            if page.is_last || n_bytes > 0 && n_bytes + span.frames.n_plain_bytes > query.max_bytes
            {
                break;
            }
            let bodies = read(span.frames)?;
            let n_skipped = first.saturating_sub(span.first) as usize;
            let wanted = bodies.get(n_skipped..=(span.last - span.first) as usize);
            let Some(wanted) = wanted else { return Ok(None) };
            wanted.iter().for_each(|body| page.changes.extend_from_slice(body));
            page.last_index = span.last;
            page.is_last = span.last == end;
        }
        Ok(Some(page))
    }

    /// The indexes of the first and the last entry that remain to be read.
    fn bounds(&self, query: LogQuery) -> Option<(u64, u64)> {
        let index_of = |id| Some(self.0.iter().rfind(|span| span.marker == Some(id))?.last);
        let end = index_of(query.until)?;
        // The later marker determines the history, so a page can continue that of another replica.
        let first = query.next.or_else(|| Some(index_of(query.after)? + 1))?;
        (self.0.front()?.first..=end).contains(&first).then_some((first, end))
    }
}

/// Answers a query from frames in memory, given in write order with their indexes.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn page_of(frames: &[(u64, Bytes)], query: LogQuery) -> Option<LogPage> {
    let mut index = LogIndex::default();
    for (offset, (entry, body)) in (0..).zip(frames) {
        index.push(*entry, body, FrameLocation::plain(offset / 4, offset, 1));
    }
    let Ok(page) = index.page(query, |span| {
        let frames = frames.iter().skip(span.offset as usize).take(span.n_bytes as usize);
        Ok::<_, !>(frames.map(|(_, body)| body.clone()).collect())
    });
    page
}
