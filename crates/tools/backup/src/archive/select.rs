//! Shell. Finds the restore point that a user means.

use bulk::{Cluster, Progress};
use ring::DatabaseSet;
use shell::clock::{Clock as _, SystemClock};
use tokio::time::{Duration, Instant, sleep};

use super::catalog::{Archive, newest, paths, peek};
use super::incomplete::newest_complete;
use super::moment::{Moment, format_time};
use super::names::{ArchivePath, PointName};
use super::timeline::{IDLE_INTERVAL_MS, MAX_DISTANCE_MS, Timeline};
use crate::catalog::{self, Selector};
use crate::error::Error;
use crate::layout::{BackupId, BackupPath};
use crate::lineage::stored;
use crate::manifest::Summary;
use crate::policy::{self, Listed, State};
use crate::storage::Storage;

/// An idle cluster gets no new point, so the wait for one ends after this time.
const MAX_POINT_WAIT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What a restore has been asked for.
pub(crate) struct Wanted<'a> {
    pub(crate) selector: Selector,
    pub(crate) moment: Option<Moment>,
    /// What the cluster is being restored from, which is then the latest.
    pub(crate) pinned: Option<BackupId>,
    /// The name of the cluster, if the location has its data beside that of others.
    pub(crate) own: Option<&'a str>,
    /// The selected databases of the source.
    pub(crate) databases: DatabaseSet,
    /// Whether keys go into databases that may be in use, and the user has not named any.
    pub(crate) merges_all: bool,
}

/// An archive, and one of its points.
type Selected<'a> = (Archive<'a>, BackupId);
/// An archive, and its newest point.
type Head = (ArchivePath, PointName);

/// Returns `None` if an ordinary backup is meant.
pub(crate) async fn select<'a>(
    storage: &'a Storage,
    cluster: &Cluster,
    wanted: Wanted<'_>,
    progress: &Progress,
) -> Result<Option<Selected<'a>>, Error> {
    let pinned = wanted.pinned.filter(|_| wanted.moment == Some(Moment::Latest));
    if let (Selector::Id(id), _) | (_, Some(id)) = (wanted.selector, pinned) {
        return find(storage, id).await;
    }
    let now_ms = SystemClock::new().unix_ms();
    let mut heads = Vec::new();
    let mut unfinished = None;
    for path in paths(storage).await? {
        match (newest(storage, &path, now_ms).await?, wanted.own) {
            (Some(name), Some(own))
                if as_backup(storage, &path, name).await?.is_foreign_to(own) => {}
            (Some(name), _) => heads.push((path, name)),
            (None, _) => unfinished = Some(path),
        }
    }
    heads.sort_by_key(|(_, name)| name.id);
    let search = Search { storage, cluster, own: wanted.own, heads, now_ms, progress };
    if let Some(path) = unfinished
        && search.heads.is_empty()
        && search.newest_backup().await?.is_none()
    {
        return Err(search.refuse(format_args!(
            "has no complete backup, and the archive {path} has no restore points up to now: its \
             archiver has not finished the first, files are missing, or this machine's clock is \
             behind; to start without that cluster's data, move the directory {} out of the \
             location",
            path.cluster_id
        )));
    }
    match wanted.moment {
        None => search.mention_newer_point().await.map(|()| None),
        Some(Moment::Latest) => search.latest().await,
        Some(Moment::At(unix_ms)) => search.at(unix_ms, Timeline::at).await.map(Some),
        Some(Moment::Until(unix_ms)) => search.at(unix_ms, Timeline::until).await.map(Some),
        Some(Moment::Ago(ms)) => search.at(now_ms.saturating_sub(ms), Timeline::at).await.map(Some),
        Some(Moment::BeforeFlush) => search.before_flush(&wanted).await.map(Some),
    }
}

/// The newest point of each archive, described as a backup.
pub(crate) async fn newest_points(storage: &Storage) -> Result<Vec<Listed>, Error> {
    let mut points = Vec::new();
    for path in paths(storage).await? {
        if let Some(name) = newest(storage, &path, SystemClock::new().unix_ms()).await? {
            points.push(as_backup(storage, &path, name).await?);
        }
    }
    Ok(points)
}

async fn as_backup(
    storage: &Storage,
    path: &ArchivePath,
    name: PointName,
) -> Result<Listed, Error> {
    let state = match peek(storage, path, name).await {
        Ok((point, _)) => State::Complete(Summary {
            cluster_name: point.source.cluster_name,
            lineage: Some(point.source.lineage),
            is_uncounted: true,
            ..Summary::default()
        }),
        Err(Error::Unusable { defect, .. }) => State::Unreadable(defect),
        Err(error) => return Err(error),
    };
    Ok(Listed { path: BackupPath { id: name.id, cluster_id: path.cluster_id.clone() }, state })
}

/// Finds the archive with this point, unless the ID is that of an ordinary backup.
pub(super) async fn find(storage: &Storage, id: BackupId) -> Result<Option<Selected<'_>>, Error> {
    if catalog::find(storage, id).await?.is_some() {
        return Ok(None);
    }
    for path in paths(storage).await? {
        let archive = Archive::open(storage, path, 0).await?;
        if archive.timeline.points().iter().any(|it| it.id == id || it.previous == Some(id)) {
            return Ok(Some((archive, id)));
        }
    }
    Ok(None)
}

/// Fails if the newest point is older than even that of an idle cluster would be. The archive's
/// last flush is then not known to be the cluster's.
fn check_is_current(newest_ms: u64, now_ms: u64) -> Result<(), String> {
    if now_ms.saturating_sub(newest_ms) <= IDLE_INTERVAL_MS + MAX_DISTANCE_MS {
        return Ok(());
    }
    Err(format!(
        "has no restore point after {}, so it may lack the last flush; start the archiver, or \
         pass --at with a time from `ringkv backup list`",
        format_time(newest_ms)
    ))
}

struct Search<'a, 'b> {
    storage: &'a Storage,
    cluster: &'b Cluster,
    own: Option<&'b str>,
    /// Oldest first.
    heads: Vec<Head>,
    now_ms: u64,
    progress: &'b Progress,
}

impl<'a> Search<'a, '_> {
    fn refuse(&self, problem: impl std::fmt::Display) -> Error {
        Error::Selection(format!("{} {problem}", self.storage.location()))
    }

    fn no_points(&self) -> Error {
        self.refuse(
            "has no restore points, which only `ringkv backup --follow` writes; for an ordinary \
             backup, omit --at and --before-flush",
        )
    }

    async fn open(&self, path: &ArchivePath) -> Result<Archive<'a>, Error> {
        self.progress.set_phase("listing restore points", None);
        Archive::open(self.storage, path.clone(), 0).await
    }

    async fn newest_backup(&self) -> Result<Option<BackupId>, Error> {
        let backups = catalog::list_of(self.storage, self.own).await?;
        Ok(backups.iter().rfind(|it| it.state != State::Unfinished).map(|it| it.path.id))
    }

    async fn mention_newer_point(&self) -> Result<(), Error> {
        let Some((_, point)) = self.heads.last() else { return Ok(()) };
        let time = format_time(point.unix_ms());
        let hint = format!("restore points up to {time}; for the newest, pass --at latest");
        match self.newest_backup().await? {
            None => return Err(self.refuse(format_args!("has no backup, but {hint}"))),
            Some(backup) if backup < point.id => self.progress.warn(format!("there are {hint}")),
            Some(_) => {}
        }
        Ok(())
    }

    async fn latest(&self) -> Result<Option<Selected<'a>>, Error> {
        let backup = self.newest_backup().await?;
        if self.heads.last().map(|(_, point)| point.id) <= backup {
            return Ok(None);
        }
        let (path, point) = self.newest_head().await?;
        let archive = self.open(path).await?;
        let id = newest_complete(&archive, *point).await?;
        if id != point.id {
            self.progress.warn(format!(
                "files of the newest point, {}, are missing, so the writes after {} are not \
                 restored; if the location is a replica, those files may still arrive",
                point.id,
                format_time(backup.map_or(id, |backup| backup.max(id)).unix_ms())
            ));
        }
        Ok((Some(id) > backup).then_some((archive, id)))
    }

    /// The archive with the newest point, if that passes the checks of lineage for a latest backup.
    async fn newest_head(&self) -> Result<&Head, Error> {
        let head = self.heads.last().ok_or_else(|| self.no_points())?;
        let mut history = catalog::list_of(self.storage, self.own).await?;
        history.retain(|backup| backup.path.id < head.1.id);
        for (path, name) in &self.heads {
            history.push(as_backup(self.storage, path, *name).await?);
        }
        history.sort_by_key(|backup| backup.path.id);
        let refusal = match policy::latest(&history, self.now_ms) {
            Ok(latest) => {
                latest.warnings.into_iter().for_each(|warning| self.progress.warn(warning));
                return Ok(head);
            }
            Err(doubt) => self.refuse(doubt),
        };
        // A loss may be the reason for a break in the lineage.
        if let Ok(archive) = self.open(&head.0).await {
            Box::pin(archive.warn_of_losses(head.1.id, self.progress)).await;
        }
        Err(refusal)
    }

    /// The archive of the cluster that is being restored into, if it has one.
    async fn own_head(&self) -> Result<Option<&Head>, Error> {
        let lineage = stored::id(self.cluster).await?;
        Ok(self.heads.iter().find(|(path, _)| Some(&path.lineage) == lineage.as_ref()))
    }

    async fn at(
        &self,
        unix_ms: u64,
        point_for: fn(&Timeline, u64) -> Option<BackupId>,
    ) -> Result<Selected<'a>, Error> {
        let own = self.own_head().await?.map(|(path, _)| path);
        let mut found = Vec::new();
        let mut advice = Vec::new();
        for (path, _) in &self.heads {
            let archive = self.open(path).await?;
            match point_for(&archive.timeline, unix_ms) {
                Some(id) if own == Some(path) => return Ok(self.warn_of_gap((archive, id))),
                Some(id) => found.push((archive, id)),
                None => {
                    let timeline = &archive.timeline;
                    advice.extend(timeline.until(unix_ms).and_then(|id| timeline.gap_after(id)));
                    advice.push(format!("in {path}, {}", timeline.advice(unix_ms, false)));
                }
            }
        }
        let time = format_time(unix_ms);
        if found.len() > 1 {
            let choices = found.iter().map(|(archive, id)| format!("{id} ({})", archive.path));
            return Err(self.refuse(format_args!(
                "has archives of several clusters for {time}; choose one with --id: {}",
                Vec::from_iter(choices).join(", ")
            )));
        }
        found.pop().map(|selected| self.warn_of_gap(selected)).ok_or_else(|| {
            match advice.is_empty() {
                true => self.no_points(),
                false => self.refuse(format_args!(
                    "cannot restore {time}, which is in a gap or outside the archive; {}",
                    advice.join("; ")
                )),
            }
        })
    }

    fn warn_of_gap(&self, (archive, id): Selected<'a>) -> Selected<'a> {
        if let Some(gap) = archive.timeline.gap_after(id) {
            self.progress.warn(format!("{gap}; this restores the state at its start"));
        }
        (archive, id)
    }

    /// Gives a running archiver time to store a flush that has just happened, because an earlier
    /// one would otherwise be taken for the last. Returns the newest point.
    async fn await_point(
        &self,
        path: &ArchivePath,
        mut point: PointName,
    ) -> Result<PointName, Error> {
        self.progress.set_phase("waiting for the next restore point", None);
        let now_ms = self.cluster.now_ms().await?;
        check_is_current(point.unix_ms(), now_ms).map_err(|problem| self.refuse(problem))?;
        let deadline = Instant::now() + MAX_POINT_WAIT;
        while point.unix_ms() < now_ms && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            point = newest(self.storage, path, now_ms).await?.unwrap_or(point);
        }
        if point.unix_ms() < now_ms {
            self.progress.warn(format!(
                "the archive ends at {}, so it lacks any later flush; if there was one, check the \
                 archiver, or pass that time with --at",
                format_time(point.unix_ms())
            ));
        }
        Ok(point)
    }

    async fn before_flush(&self, wanted: &Wanted<'_>) -> Result<Selected<'a>, Error> {
        let databases = wanted.databases;
        let (path, newest) = match self.own_head().await? {
            Some((path, point)) => (path.clone(), self.await_point(path, *point).await?),
            None => self.newest_head().await?.clone(),
        };
        let archive = self.open(&path).await?;
        let mut flushes = archive.timeline.flushes().into_iter();
        let flush = flushes.rfind(|it| !(it.databases & databases).is_empty());
        let flush = flush.ok_or_else(|| {
            self.refuse(format_args!(
                "has no flush of the selected databases up to {}; if there was one since, repeat \
                 this in a few seconds, or pass that time with --at",
                format_time(newest.unix_ms())
            ))
        })?;
        if wanted.merges_all && flush.databases != databases {
            return Err(Error::Usage(format!(
                "the last flush emptied only database {}, but this would bring back old keys in \
                 all databases; select the ones to restore with --db",
                flush.databases
            )));
        }
        self.progress.warn(format!(
            "undoing the flush of database {} between {} and {}; the writes in that period are \
             not restored",
            flush.databases,
            format_time(flush.before.unix_ms()),
            format_time(flush.after.unix_ms()),
        ));
        let earlier = archive.timeline.get(flush.before).map(|it| it.flushed).unwrap_or_default();
        if !(earlier & flush.databases & databases).is_empty() {
            self.progress.warn(
                "this point directly follows an earlier flush, or the start of the same one; to \
                 undo that, pass --at with its time from `ringkv backup list`",
            );
        }
        if archive.timeline.intervals().last().is_some_and(|it| it.first > flush.after) {
            self.progress.warn("the archive has a later gap, which may hide another flush");
        }
        Ok(self.warn_of_gap((archive, flush.before)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_archive_cannot_tell_which_flush_was_the_last() {
        assert_eq!(check_is_current(10_000, 0), Ok(()));
        assert_eq!(check_is_current(10_000, 100_000), Ok(()));
        assert!(check_is_current(10_000, 100_001).unwrap_err().contains("--at"));
    }
}
