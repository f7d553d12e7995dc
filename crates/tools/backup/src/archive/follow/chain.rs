//! Pure. The archiver's progress: decides what to read next, and which cuts become points.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::rc::Rc;

use invariant::invariant;
use planted::Bug;
use ring::{DatabaseSet, RingRange};
use shard_api::{BasePageQuery, LogPageQuery, SnapshotId};

use crate::archive::names::PointName;
use crate::archive::point::{Base, FORMAT, LostLogs, RestorePoint, ShardPoint, Source};
use crate::archive::segment::{Findings, Segment};
use crate::archive::timeline::{IDLE_INTERVAL_MS, MAX_DISTANCE_MS};
use crate::layout::BackupId;
use crate::loss;
use crate::policy::DAY_MS;

/// A base is replaced after a day, or from this age on if its log has outgrown it.
const MIN_BASE_AGE_MS: u64 = if cfg!(feature = "simulation") { 4_000 } else { 60 * 60 * 1_000 };
/// Fetching a file costs about as much as replaying this many bytes.
const FILE_COST_BYTES: u64 = 64 << 10;

/// An instant of the cluster, which each shard's log marks.
#[derive(Clone, Debug)]
pub(super) struct Cut {
    /// Counts the archiver's attempts. It is 0 for a cut of an earlier archiver.
    pub(super) number: u64,
    /// The ID that its point would have.
    pub(super) id: BackupId,
    pub(super) marker: SnapshotId,
    pub(super) source: Source,
    pub(super) committed: BTreeSet<u64>,
    pub(super) shards: BTreeMap<String, ShardCut>,
}

impl Cut {
    /// Whether to stop waiting for the log of a shard that does not respond. One that no longer
    /// owns a range may never return, and must not delay the later points, which do not need it.
    pub(super) fn may_give_up(&self, shard: &str, newest: &Self) -> bool {
        !newest.shards.contains_key(shard)
            && newest.id.unix_ms() > self.id.unix_ms() + MAX_DISTANCE_MS
    }
}

#[derive(Clone, Debug)]
pub(super) struct ShardCut {
    /// Shared with the previous cut if it is equal, because many cuts may wait for the storage.
    pub(super) ranges: Rc<[RingRange]>,
    pub(super) table_bytes: u64,
}

/// A page of a shard's log that has been stored.
#[derive(Debug)]
pub(super) struct Shipped {
    /// `None` if it has no change that a restore needs.
    pub(super) segment: Option<Segment>,
    pub(super) findings: Findings,
    pub(super) last_index: u64,
    pub(super) next: Option<u64>,
}

/// The next page of a base.
#[derive(Clone, Debug)]
pub(super) struct BaseTask {
    pub(super) shard: String,
    pub(super) query: BasePageQuery,
    /// The time for the ID of its segment.
    pub(super) unix_ms: u64,
}

/// One shard's unbroken log.
#[derive(Debug)]
struct Track {
    /// The cut up to which it has been stored.
    marker: SnapshotId,
    unix_ms: u64,
    /// The last entry that has been stored, and the next one unless that ends a cut.
    index: u64,
    next: Option<u64>,
    base: Option<Base>,
    draft: Option<Draft>,
    /// What the next manifest has to list.
    base_pages: Option<Vec<Segment>>,
    log: Vec<Segment>,
    /// What the previous manifests tell.
    ranges: Option<Rc<[RingRange]>>,
}

/// A base that does not count yet.
#[derive(Debug)]
struct Draft {
    base: Base,
    pages: Vec<Segment>,
    step: Step,
    /// The markers of its pages that have yet to appear in the log.
    unseen: BTreeSet<u128>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Next(ring::Point),
    Reading(BasePageQuery),
    /// All pages were stored before any cut with a higher number was requested.
    Stored(u64),
}

impl Track {
    const fn at(marker: SnapshotId, unix_ms: u64) -> Self {
        Self {
            marker,
            unix_ms,
            index: 0,
            next: None,
            base: None,
            draft: None,
            base_pages: None,
            log: Vec::new(),
            ranges: None,
        }
    }

    /// Adopts, discards or starts a draft, once the log has reached `cut`.
    fn review_base(&mut self, cut: &Cut) {
        let is_hasty = planted::is(Bug::BaseIgnoresMarkers);
        let ended = self.draft.take_if(
            |draft| matches!(draft.step, Step::Stored(number) if number < cut.number || is_hasty),
        );
        // If a later cut does not follow a marker, the shard has lost writes that a page may show.
        if let Some(draft) = ended.filter(|draft| draft.unseen.is_empty() || is_hasty) {
            self.log.retain(|segment| segment.id.unix_ms() > draft.base.started_ms);
            self.base = Some(draft.base);
            self.base_pages = Some(draft.pages);
            self.ranges = None;
        }
        let is_due = self.base.is_none_or(|base| {
            let max_age_ms = if base.log_bytes > base.bytes { MIN_BASE_AGE_MS } else { DAY_MS };
            self.unix_ms.saturating_sub(base.started_ms) >= max_age_ms
        });
        if is_due && self.draft.is_none() {
            let base = Base { started_ms: self.unix_ms, ..Base::default() };
            let step = Step::Next(ring::Point::MIN);
            self.draft = Some(Draft { base, pages: Vec::new(), step, unseen: BTreeSet::new() });
        }
    }

    fn publish(&mut self, name: &str, cut: &ShardCut) -> Option<ShardPoint> {
        let known = self.ranges.replace(Rc::clone(&cut.ranges));
        Some(ShardPoint {
            name: name.to_owned(),
            index: self.index,
            table_bytes: cut.table_bytes,
            base: self.base?,
            base_pages: self.base_pages.take(),
            ranges: (known != self.ranges).then(|| cut.ranges.to_vec()),
            log: take(&mut self.log),
        })
    }
}

/// A sequence of points, each of which continues the one before.
#[derive(Debug, Default)]
pub(super) struct Chain {
    previous: Option<(PointName, Source)>,
    /// The Unix time of the newest cut, and of the newest one that equals the previous point.
    pub(super) cut_ms: u64,
    pub(super) restorable_ms: u64,
    /// What has happened since the previous point.
    flushed: DatabaseSet,
    lost_logs: LostLogs,
    tracks: BTreeMap<String, Track>,
}

impl Chain {
    /// Continues after a stored point.
    pub(super) fn after(point: RestorePoint) -> Self {
        let unix_ms = point.name.unix_ms();
        let tracks = point.shards.into_iter().map(|ShardPoint { name, index, base, .. }| {
            (name, Track { index, base: Some(base), ..Track::at(point.marker, unix_ms) })
        });
        Self {
            tracks: tracks.collect(),
            previous: Some((point.name, point.source)),
            cut_ms: unix_ms,
            restorable_ms: unix_ms,
            ..Self::default()
        }
    }

    pub(super) fn previous(&self) -> Option<PointName> {
        self.previous.as_ref().map(|(name, _)| *name)
    }

    /// The next page of a shard's log that leads to `cut`, if any is left.
    pub(super) fn next_log_page(&self, shard: &str, cut: &Cut) -> Option<LogPageQuery> {
        let track = self.tracks.get(shard).filter(|track| track.marker != cut.marker)?;
        Some(LogPageQuery { after: track.marker, until: cut.marker, next: track.next })
    }

    pub(super) fn on_log_page(&mut self, shard: &str, cut: &Cut, page: &Shipped) {
        let Some(track) = self.tracks.get_mut(shard) else { return };
        invariant!(track.marker != cut.marker, "the log before a cut is stored once");
        self.flushed = self.flushed | page.findings.flushed;
        if let Some(draft) = &mut track.draft {
            draft.unseen.retain(|marker| !page.findings.markers.contains(marker));
        }
        for base in track.base.iter_mut().chain(track.draft.as_mut().map(|it| &mut it.base)) {
            base.log_bytes = base.log_bytes.saturating_add(cost(page.segment));
        }
        track.log.extend(page.segment);
        track.index = page.last_index;
        track.next = page.next;
        if page.next.is_none() {
            track.marker = cut.marker;
            track.unix_ms = cut.id.unix_ms();
        }
    }

    /// Starts over with a shard that no longer has the log before `cut`. Returns whether it had a
    /// base until now.
    pub(super) fn on_log_gone(&mut self, shard: &str, cut: &Cut) -> bool {
        self.lost_logs.shards.insert(shard.to_owned());
        let Some(track) = self.tracks.get_mut(shard) else { return false };
        let lost = std::mem::replace(track, Track::at(cut.marker, cut.id.unix_ms()));
        if planted::is(Bug::BaseOutlivesGap) {
            track.base = lost.base;
            track.base_pages = lost.base_pages;
        }
        lost.base.is_some()
    }

    /// Assigns the next page of a base, preferably of a shard that has none. `marker` is random.
    pub(super) fn next_base_page(&mut self, marker: SnapshotId) -> Option<BaseTask> {
        let waiting = self.tracks.iter_mut().filter_map(|(shard, track)| {
            let draft = track.draft.as_mut()?;
            let Step::Next(from) = draft.step else { return None };
            let query = BasePageQuery { from, marker };
            let task = BaseTask { shard: shard.clone(), query, unix_ms: track.unix_ms };
            Some((track.base.map(|base| base.started_ms), draft, task))
        });
        let (_, draft, task) = waiting.min_by_key(|(started_ms, ..)| *started_ms)?;
        draft.step = Step::Reading(task.query);
        draft.unseen.insert(marker.0);
        Some(task)
    }

    /// Records a stored page. `n_cuts` is the number of the last cut that has been requested.
    pub(super) fn on_base_page(
        &mut self,
        task: &BaseTask,
        segment: Option<Segment>,
        next: Option<ring::Point>,
        n_cuts: u64,
    ) {
        if let Some(draft) = self.draft_of(task) {
            draft.base.bytes += cost(segment);
            draft.pages.extend(segment);
            draft.step = next.map_or(Step::Stored(n_cuts), Step::Next);
        }
    }

    /// Whether points have stopped for lack of a base, and now need only another cut.
    pub(super) fn awaits_cut(&self) -> bool {
        let mut lacking = self.tracks.values().filter(|track| track.base.is_none()).peekable();
        lacking.peek().is_some()
            && lacking.all(|it| matches!(it.draft, Some(Draft { step: Step::Stored(_), .. })))
    }

    pub(super) fn on_base_page_failed(&mut self, task: &BaseTask) {
        if let Some(draft) = self.draft_of(task) {
            draft.unseen.remove(&task.query.marker.0);
            draft.step = Step::Next(task.query.from);
        }
    }

    fn draft_of(&mut self, task: &BaseTask) -> Option<&mut Draft> {
        let draft = self.tracks.get_mut(&task.shard)?.draft.as_mut();
        draft.filter(|draft| draft.step == Step::Reading(task.query))
    }

    /// Ends a cut for which no page of the log is left. If it returns a point, that must be stored
    /// before the next one.
    pub(super) fn close(&mut self, cut: &Cut) -> Option<RestorePoint> {
        let unix_ms = cut.id.unix_ms();
        invariant!(self.cut_ms < unix_ms, "the times of points rise");
        self.cut_ms = unix_ms;
        self.tracks.retain(|shard, _| cut.shards.contains_key(shard));
        invariant!(
            self.tracks.values().all(|track| track.marker == cut.marker),
            "every log has reached a cut before that is closed"
        );
        for shard in cut.shards.keys() {
            let track = self.tracks.entry(shard.clone());
            track.or_insert_with(|| Track::at(cut.marker, unix_ms)).review_base(cut);
        }
        // `None` is the least, so there is no point while any shard lacks a base.
        let since_ms = self.tracks.values().map(|it| Some(it.base?.started_ms)).min()??;
        let distance_ms = unix_ms - std::mem::replace(&mut self.restorable_ms, unix_ms);
        let lost_logs = take(&mut self.lost_logs);
        let known = self.previous.as_ref().and_then(|(_, source)| source.losses.as_deref());
        // The gap also tells readers which manifests to compare, even if the shard has left.
        let is_broken = !lost_logs.shards.is_empty()
            || !loss::added(known, cut.source.losses.as_deref()).is_empty();
        let has_changes = is_broken
            || !self.flushed.is_empty()
            || self.tracks.values().any(|it| it.base_pages.is_some() || !it.log.is_empty());
        if !has_changes && self.may_skip(cut) {
            return None;
        }
        let name = PointName {
            id: cut.id,
            previous: self.previous().map(|name| name.id),
            since_ms,
            flushed: take(&mut self.flushed),
            follows_gap: is_broken
                || self.previous.is_some() && has_changes && distance_ms > MAX_DISTANCE_MS,
        };
        self.previous = Some((name, cut.source.clone()));
        invariant!(
            self.tracks.keys().eq(cut.shards.keys())
                && self.tracks.values().all(|track| track.base.is_some()),
            "a point has a base for each shard of its cut, and no other"
        );
        let shards = self.tracks.values_mut().zip(&cut.shards);
        Some(RestorePoint {
            format: FORMAT,
            name,
            source: cut.source.clone(),
            encryption: None,
            marker: cut.marker,
            committed: cut.committed.clone(),
            shards: shards.filter_map(|(track, (name, cut))| track.publish(name, cut)).collect(),
            lost_logs: name.follows_gap.then_some(lost_logs),
        })
    }

    /// Whether the previous point can stand for a cut without new records.
    fn may_skip(&self, cut: &Cut) -> bool {
        let mut shards = self.tracks.values().zip(cut.shards.values());
        shards.all(|(track, cut)| track.ranges.as_ref() == Some(&cut.ranges))
            && self.previous.as_ref().is_some_and(|(name, source)| {
                // A point without a flush separates one flush from the next.
                name.flushed.is_empty()
                    && *source == cut.source
                    && cut.id.unix_ms() < name.unix_ms() + IDLE_INTERVAL_MS
            })
    }
}

fn cost(segment: Option<Segment>) -> u64 {
    segment.map_or(0, |segment| FILE_COST_BYTES + segment.raw_bytes)
}

#[cfg(test)]
pub(super) mod tests;
