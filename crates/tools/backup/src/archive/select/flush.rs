//! Shell. Finds the point before the last flush, if the archive can tell which flush that is.

use bulk::Cluster;
use ring::DatabaseSet;
use shard_api::{ClusterSnapshot, CutRequest, LogPageQuery};
use tokio::time::{Duration, Instant, sleep};

use super::{Chosen, Search};
use crate::archive::catalog::{newest, peek};
use crate::archive::moment::format_time;
use crate::archive::names::{ArchivePath, PointName};
use crate::archive::point::RestorePoint;
use crate::archive::segment::{self, MAX_SEGMENT_BYTES};
use crate::archive::timeline::{Flush, IDLE_INTERVAL_MS, MAX_DISTANCE_MS, Timeline};
use crate::error::Error;

/// A running archiver stores a write within this time.
const MAX_POINT_WAIT: Duration = Duration::from_millis(MAX_DISTANCE_MS);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl<'a> Search<'a, '_> {
    pub(super) async fn before_flush(&self) -> Result<Chosen<'a>, Error> {
        let databases = self.wanted.databases;
        let own = self.own_head().await?;
        let (path, head) = own.or(self.heads.last()).ok_or_else(|| self.no_points())?;
        let mut end_ms = head.unix_ms();
        if own.is_none() {
            let mut history = self.history(true).await?;
            history.retain(|state| state.path.id <= head.id);
            self.check_history(&history, false).await?;
        } else {
            // There are no points while a restore is unfinished, and it has checked the archive.
            if let Some(id) = self.wanted.pinned {
                let archive = self.open(path).await?;
                if last_flush(&archive.timeline, databases).is_some_and(|it| it.before == id) {
                    return Ok(Chosen::Point(archive, id));
                }
            }
            end_ms = Box::pin(self.await_all_writes(path, *head)).await?;
        }
        let archive = self.open(path).await?;
        let end = format_time(end_ms);
        let flush = last_flush(&archive.timeline, databases).ok_or_else(|| {
            self.refuse(format_args!(
                "has no flush of the selected databases up to {end}; check --db, or pass a time \
                 with --at"
            ))
        })?;
        if self.wanted.is_merge && self.wanted.has_all_databases && flush.databases != databases {
            return Err(Error::Usage(format!(
                "the last flush emptied only database {}, but this would bring back old keys in \
                 all databases; select the ones to restore with --db",
                flush.databases
            )));
        }
        check_is_last(&archive.timeline, flush, databases).map_err(|it| self.refuse(it))?;
        let chosen = Chosen::Point(archive, flush.before);
        let state = chosen.describe(self.storage).await?;
        if state.is_some_and(|it| it.summary().is_some_and(|it| it.during_import)) {
            return Err(self.refuse(format_args!(
                "has a last flush during an unfinished restore or import; pass --id {} for the \
                 state before it, or an earlier ID from `ringkv backup list`",
                flush.before
            )));
        }
        self.progress.warn(format!(
            "undoing the flush of database {} between {} and {}, the last one up to {end}; the \
             writes in that period are not restored",
            flush.databases,
            format_time(flush.before.unix_ms()),
            format_time(flush.after.unix_ms()),
        ));
        Ok(chosen)
    }

    /// Waits until the archive has all writes that the cluster has now, and returns that Unix time.
    /// An idle cluster gets no new point, so its logs must show that it needs none.
    async fn await_all_writes(&self, path: &ArchivePath, head: PointName) -> Result<u64, Error> {
        self.progress.set_phase("waiting for the next restore point", None);
        let behind = |point: PointName| {
            self.refuse(format_args!(
                "lacks the cluster's writes after {}, and so perhaps the last flush; start or \
                 repair the archiver, or pass --id {} for the newest point, or --at with a time \
                 from `ringkv backup list`",
                format_time(point.unix_ms()),
                point.id
            ))
        };
        // A cut makes the shards retain their logs, which is in vain without an archiver.
        if is_abandoned(head.unix_ms(), self.cluster.now_ms().await?) {
            return Err(behind(head));
        }
        let deadline = Instant::now() + MAX_POINT_WAIT;
        let now = cut(self.cluster, deadline).await?;
        let mut checked = None;
        loop {
            let name = newest(self.storage, path, now.created_at_ms).await?.unwrap_or(head);
            if name.unix_ms() > now.created_at_ms {
                return Ok(now.created_at_ms);
            }
            if checked.replace(name.id) != Some(name.id) {
                let (point, _) = peek(self.storage, path, name).await?;
                if is_unchanged(self.cluster, &point, &now).await? {
                    return Ok(now.created_at_ms);
                }
            }
            if Instant::now() >= deadline {
                return Err(behind(name));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Marks the present in all logs. Shards allow one cut a second, which the archiver may have taken.
async fn cut(cluster: &Cluster, deadline: Instant) -> Result<ClusterSnapshot, Error> {
    loop {
        match cluster.cut(&CutRequest::default()).await {
            Err(error @ (bulk::Error::Transient(_) | bulk::Error::Unavailable { .. }))
                if Instant::now() < deadline =>
            {
                shell::retrying::report(deadline - MAX_POINT_WAIT, error);
                sleep(POLL_INTERVAL).await;
            }
            result => return Ok(result?.0.instant),
        }
    }
}

/// Whether the logs prove that nothing was written between a point and a later cut.
async fn is_unchanged(
    cluster: &Cluster,
    point: &RestorePoint,
    cut: &ClusterSnapshot,
) -> Result<bool, Error> {
    let invalid = |what| Error::InvalidSnapshot(format!("its {what} is invalid"));
    let until = cut.id.parse().map_err(|_| invalid("ID"))?;
    if !point.shards.iter().map(|it| &it.name).eq(cut.shards.iter().map(|it| &it.name)) {
        return Ok(false);
    }
    for shard in &point.shards {
        let mut query = LogPageQuery { after: point.marker, until, next: None };
        loop {
            let page = cluster.log_page(&shard.name, query, MAX_SEGMENT_BYTES as usize).await?;
            let Some(page) = page else { return Ok(false) };
            let (changes, found) = segment::collapse(page.changes).ok_or_else(|| invalid("log"))?;
            if !changes.is_empty() || !found.flushed.is_empty() {
                return Ok(false);
            }
            if page.next.is_none() {
                break;
            }
            query.next = page.next;
        }
    }
    Ok(true)
}

/// Whether the newest point is older than even that of an idle cluster would be.
const fn is_abandoned(newest_ms: u64, now_ms: u64) -> bool {
    now_ms.saturating_sub(newest_ms) > IDLE_INTERVAL_MS + MAX_DISTANCE_MS
}

fn last_flush(timeline: &Timeline, databases: DatabaseSet) -> Option<Flush> {
    timeline.flushes().into_iter().rfind(|flush| !(flush.databases & databases).is_empty())
}

/// Fails unless the point before `flush` directly precedes the last flush of the `databases`.
fn check_is_last(timeline: &Timeline, flush: Flush, databases: DatabaseSet) -> Result<(), String> {
    let Flush { before, after, .. } = flush;
    let start = format_time(before.unix_ms());
    if let Some(last) = timeline.intervals().last().filter(|last| last.first >= after) {
        return Err(format!(
            "has a gap until {}, which may hide another flush, or the writes before this one; for \
             the state of {start}, before the last known flush, pass --id {before}",
            format_time(last.first.unix_ms())
        ));
    }
    let continues = |point: &&PointName| {
        point.previous >= Some(after) && !(point.flushed & databases).is_empty()
    };
    match timeline.points().iter().rfind(continues).and_then(|point| point.previous) {
        None => Ok(()),
        Some(later) => Err(format!(
            "has flushes in consecutive points, which may be one or several; pass --id {before} \
             for the state of {start}, before the first, or --id {later} for that before the last"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::tests::id;

    #[test]
    fn an_archive_is_abandoned_once_an_idle_point_is_overdue() {
        assert_eq!([0, 100_000, 100_001].map(|ms| is_abandoned(10_000, ms)), [false, false, true]);
    }

    #[test]
    fn a_gap_or_an_adjacent_flush_leaves_the_last_flush_in_doubt() {
        let databases = DatabaseSet::from_iter([0]);
        // Each point has nothing special, a flush, a gap before it, or both.
        for (points, expected) in [
            ("..f.", Ok(2)),
            (".gf.f", Ok(4)),
            ("..fg", Err("gap")),
            ("..b.", Err("gap")),
            (".ff.", Err("consecutive")),
        ] {
            let names = (1..).zip(points.chars()).map(|(unix_ms, kind)| PointName {
                id: id(unix_ms),
                previous: (unix_ms > 1).then(|| id(unix_ms - 1)),
                since_ms: 0,
                flushed: if "fb".contains(kind) { databases } else { DatabaseSet::EMPTY },
                follows_gap: "gb".contains(kind),
            });
            let timeline = Timeline::new(names.collect());
            let flush = last_flush(&timeline, databases).unwrap();
            match (check_is_last(&timeline, flush, databases), expected) {
                (Err(problem), Err(part)) => assert!(problem.contains(part), "{problem}"),
                (result, _) => {
                    assert_eq!(result.ok().map(|()| flush.before), expected.ok().map(id));
                }
            }
        }
    }
}
