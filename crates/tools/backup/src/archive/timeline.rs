//! Pure. Works out from the names of an archive's manifests which points can be restored, and which
//! files must stay. Times are in Unix milliseconds.

use ring::DatabaseSet;

use super::moment::format_time;
use super::names::PointName;
use crate::layout::BackupId;

/// While nothing changes, the archiver publishes a point this often.
pub(super) const IDLE_INTERVAL_MS: u64 = 60_000;
/// A longer time with changes, but without a point, is a gap.
pub(super) const MAX_DISTANCE_MS: u64 = 30_000;
/// A flush is routine if its database has had this many in this time before it.
const ROUTINE_FLUSHES: usize = 5;
const ROUTINE_PERIOD_MS: u64 = 6 * 60 * 60 * 1_000;

/// A period without a gap, from one restore point to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interval {
    /// Its oldest point.
    pub first: BackupId,
    /// Its newest point.
    pub last: BackupId,
}

/// A FLUSHDB or FLUSHALL. Those of one database in consecutive points count as one, because a point
/// can hold half of a flush, unless there is a gap between the points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flush {
    /// What it has emptied.
    pub databases: DatabaseSet,
    /// The last point before it.
    pub before: BackupId,
    /// The first point with a part of it.
    pub after: BackupId,
    /// Whether all of its databases had been flushed often in the hours before, as a cache is.
    /// Later flushes do not change this. Pruning does not hold the point before a routine flush.
    pub is_routine: bool,
}

impl Flush {
    /// The points with the `earlier` flushes that make this one routine, if they do.
    fn precedents(&self, earlier: &[Self]) -> Option<Vec<BackupId>> {
        let start_ms = self.after.unix_ms().saturating_sub(ROUTINE_PERIOD_MS);
        let recent = earlier.iter().rev().take_while(|it| it.after.unix_ms() >= start_ms);
        let mut points = Vec::new();
        for database in self.databases.iter() {
            let mut same = recent.clone().filter(|it| it.databases.contains(database));
            for _ in 0..ROUTINE_FLUSHES {
                points.push(same.next()?.after);
            }
        }
        Some(points)
    }
}

/// The points of one archive. Those of two archivers may alternate.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// Oldest first.
    points: Vec<PointName>,
    /// For each point, the time of the newest earlier manifest of its chain that is missing, or 0.
    missing_ms: Vec<u64>,
    /// Points that pruning must keep, although their names do not tell.
    pub(super) held: Vec<BackupId>,
}

impl Timeline {
    pub(super) fn new(mut points: Vec<PointName>) -> Self {
        points.sort_unstable_by_key(|point| point.id);
        let mut missing_ms: Vec<u64> = Vec::with_capacity(points.len());
        for point in &points {
            missing_ms.push(point.previous.map_or(0, |id| {
                let index = points.binary_search_by_key(&id, |point| point.id).ok();
                index.and_then(|index| missing_ms.get(index).copied()).unwrap_or(id.unix_ms())
            }));
        }
        Self { points, missing_ms, held: Vec::new() }
    }

    pub(super) fn points(&self) -> &[PointName] {
        &self.points
    }

    fn index_of(&self, id: BackupId) -> Option<usize> {
        self.points.binary_search_by_key(&id, |point| point.id).ok()
    }

    pub(super) fn get(&self, id: BackupId) -> Option<&PointName> {
        self.points.get(self.index_of(id)?)
    }

    /// Whether the point and all manifests that it needs exist.
    pub(super) fn is_restorable(&self, id: BackupId) -> bool {
        self.index_of(id).is_some_and(|index| self.missing_ms[index] <= self.points[index].since_ms)
    }

    pub(super) fn restorable(&self) -> impl DoubleEndedIterator<Item = &PointName> {
        let points = self.points.iter().zip(&self.missing_ms);
        points.filter_map(|(point, missing_ms)| (*missing_ms <= point.since_ms).then_some(point))
    }

    /// The manifests that a point needs, starting with its own.
    pub(super) fn chain(&self, point: PointName) -> impl Iterator<Item = PointName> {
        std::iter::successors(Some(point), |later| self.get(later.previous?).copied())
            .take_while(move |earlier| earlier.unix_ms() > point.since_ms)
    }

    /// Oldest first. There is a gap between any two.
    pub(super) fn intervals(&self) -> Vec<Interval> {
        let mut intervals: Vec<Interval> = Vec::new();
        for point in self.restorable() {
            let linked = point.previous.filter(|id| !point.follows_gap && self.is_restorable(*id));
            let mut first = linked.unwrap_or(point.id);
            while let Some(overlapping) = intervals.pop_if(|it| it.last >= first) {
                first = first.min(overlapping.first);
            }
            intervals.push(Interval { first, last: point.id });
        }
        intervals
    }

    /// Oldest first. The point before a flush may no longer be restorable.
    pub(super) fn flushes(&self) -> Vec<Flush> {
        let mut flushes: Vec<Flush> = Vec::new();
        for point in self.points.iter().filter(|point| !point.flushed.is_empty()) {
            let Some(before) = point.previous else { continue };
            let adjacent = self.get(before).filter(|_| !point.follows_gap);
            let continued = adjacent.map(|it| it.flushed).unwrap_or_default();
            let databases = point.flushed - continued;
            let mut flush = Flush { databases, before, after: point.id, is_routine: false };
            // Another archiver has seen the same one.
            let is_known = |it: &Flush| it.databases == flush.databases && it.after > before;
            if !flush.databases.is_empty() && !flushes.last().is_some_and(is_known) {
                flush.is_routine = flush.precedents(&flushes).is_some();
                flushes.push(flush);
            }
        }
        flushes
    }

    /// The point that stands for a time, unless that is in a gap or outside the archive.
    pub(super) fn at(&self, unix_ms: u64) -> Option<BackupId> {
        let point = self.restorable().rfind(|point| point.unix_ms() <= unix_ms)?;
        let is_inside = |it: &Interval| (it.first.unix_ms()..=it.last.unix_ms()).contains(&unix_ms);
        // The next point of an idle cluster may not be due yet.
        let is_current = self.points.last() == Some(point)
            && unix_ms - point.unix_ms() <= IDLE_INTERVAL_MS + MAX_DISTANCE_MS;
        (is_current || self.intervals().iter().any(is_inside)).then_some(point.id)
    }

    /// The newest restorable point at or before a time, however long before.
    pub(super) fn until(&self, unix_ms: u64) -> Option<BackupId> {
        self.restorable().rfind(|point| point.unix_ms() <= unix_ms).map(|point| point.id)
    }

    /// Describes the gap that directly follows a point, if there is one.
    pub(super) fn gap_after(&self, id: BackupId) -> Option<String> {
        let intervals = self.intervals();
        let [_, later] = intervals.array_windows::<2>().find(|[earlier, _]| earlier.last == id)?;
        let [from, to] = [id, later.first].map(|point| format_time(point.unix_ms()));
        Some(format!("the archive has a gap from {from} to {to}"))
    }

    /// Names the restorable points on both sides of a time. With `is_lost`, the later one must not
    /// need a file of that time.
    pub(super) fn advice(&self, unix_ms: u64, is_lost: bool) -> String {
        let start_ms = |point: &PointName| if is_lost { point.since_ms } else { point.unix_ms() };
        let earlier = self.restorable().rfind(|point| point.unix_ms() < unix_ms);
        let later = self.restorable().find(|point| start_ms(point) >= unix_ms);
        match (earlier.map(|it| it.id), later.map(|it| it.id)) {
            (Some(earlier), Some(later)) => {
                format!("the nearest good points are --id {earlier} and --id {later}")
            }
            (Some(id), None) | (None, Some(id)) => format!("the nearest good point is --id {id}"),
            (None, None) => "it has no other point; see `ringkv backup list`".to_owned(),
        }
    }

    /// The periods whose files the restorable points need.
    pub(super) fn needed(&self) -> Periods {
        Periods::of(self.restorable(), u64::MAX)
    }

    /// The periods whose manifests, and those whose segments, must stay in order to restore any
    /// time from `keep_ms` on, and to undo each flush from `hold_ms` on that is not routine.
    pub(super) fn kept(&self, keep_ms: u64, hold_ms: u64) -> (Periods, Periods) {
        let oldest = self.restorable().rfind(|point| point.unix_ms() <= keep_ms);
        let oldest_ms = oldest.map_or(0, PointName::unix_ms);
        let flushes = self.flushes();
        let held = flushes.iter().filter(|it| it.after.unix_ms() >= hold_ms && !it.is_routine);
        let held = held.flat_map(|it| [it.before, it.after]).filter_map(|id| self.get(id));
        let recent = self.restorable().filter(|point| point.unix_ms() >= oldest_ms);
        let held = held.chain(self.held.iter().filter_map(|id| self.get(*id)));
        let needed = Periods::of(recent.chain(held), oldest_ms);
        // Without the names of its precedents, the next pruning would hold a routine flush.
        let staying =
            flushes.iter().enumerate().filter(|(_, it)| needed.contains(it.after.unix_ms()));
        let precedents = staying.filter_map(|(index, it)| it.precedents(&flushes[..index]));
        let mut periods = needed.0.clone();
        periods.extend(precedents.flatten().map(|id| (id.unix_ms(), id.unix_ms())));
        let manifests = Periods::new(periods);
        // Any point that is still listed as restorable must also have its segments.
        let left = self.points.iter().filter(|point| manifests.contains(point.unix_ms()));
        let segments = Periods::of(Self::new(left.copied().collect()).restorable(), oldest_ms);
        (manifests, segments)
    }
}

/// Disjoint periods in ascending order, each with its first and its last millisecond.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Periods(pub(super) Vec<(u64, u64)>);

impl Periods {
    /// The periods of the files that these points need, and all time from `open_ms` on.
    fn of<'a>(points: impl Iterator<Item = &'a PointName>, open_ms: u64) -> Self {
        let mut periods = Vec::from_iter(points.map(|point| (point.since_ms, point.unix_ms())));
        periods.push((open_ms, u64::MAX));
        Self::new(periods)
    }

    fn new(mut periods: Vec<(u64, u64)>) -> Self {
        periods.sort_unstable();
        periods.dedup_by(|later, earlier| {
            let overlaps = later.0 <= earlier.1;
            if overlaps {
                earlier.1 = earlier.1.max(later.1);
            }
            overlaps
        });
        Self(periods)
    }

    pub(super) fn contains(&self, unix_ms: u64) -> bool {
        self.0.iter().any(|(first, last)| (*first..=*last).contains(&unix_ms))
    }
}
