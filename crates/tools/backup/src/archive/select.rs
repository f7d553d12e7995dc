//! Shell. Finds the backup or restore point that a user means (ADR 78).

mod flush;
mod newest;

use bulk::{Cluster, Progress};
use ring::DatabaseSet;
use shell::clock::{Clock as _, SystemClock};

use super::catalog::{self as points, Archive, as_backup, paths};
use super::moment::{Moment, format_time};
use super::names::{ArchivePath, PointName};
use super::timeline::Timeline;
use crate::catalog::{self, Selector};
use crate::error::Error;
use crate::layout::{BackupId, BackupPath};
use crate::lineage::stored;
use crate::policy::Listed;
use crate::storage::Storage;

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
    /// Whether the user has named no databases.
    pub(crate) has_all_databases: bool,
    /// Whether keys go into databases that may be in use.
    pub(crate) is_merge: bool,
}

/// The state to restore.
pub(crate) enum Chosen<'a> {
    Backup(BackupPath),
    Point(Archive<'a>, BackupId),
}

impl Chosen<'_> {
    /// What its manifest says, without authentication. `None` if a point has none.
    pub(crate) async fn describe(&self, storage: &Storage) -> Result<Option<Listed>, Error> {
        match self {
            Self::Backup(path) => {
                Ok(catalog::read_states(storage, vec![path.clone()]).await?.pop())
            }
            Self::Point(archive, id) => match archive.timeline.get(*id) {
                Some(name) => as_backup(storage, &archive.path, *name).await.map(Some),
                None => Ok(None),
            },
        }
    }
}

/// An archive, and one of its points.
type Selected<'a> = (Archive<'a>, BackupId);
/// An archive, and its newest point.
type Head = (ArchivePath, PointName);

pub(crate) async fn select<'a>(
    storage: &'a Storage,
    cluster: &Cluster,
    wanted: Wanted<'_>,
    progress: &Progress,
) -> Result<Chosen<'a>, Error> {
    let now_ms = SystemClock::new().unix_ms();
    let mut search = Search { storage, cluster, wanted, heads: Vec::new(), now_ms, progress };
    let Wanted { selector, moment, pinned, .. } = search.wanted;
    if let Selector::Id(id) = selector {
        let chosen = find_any(storage, id).await?.ok_or_else(|| {
            search.refuse(format_args!("has no backup {id}; `ringkv backup list` shows the IDs"))
        })?;
        return Ok(search.note_losses(chosen).await);
    }
    if let (None | Some(Moment::Latest), Some(id)) = (moment, pinned)
        && let Some(chosen) = find_any(storage, id).await?
    {
        return Ok(chosen);
    }
    search.find_heads().await?;
    let chosen = match moment {
        None | Some(Moment::Latest) => return Box::pin(search.newest()).await,
        Some(Moment::At(unix_ms)) => search.at(unix_ms, Timeline::at).await?,
        Some(Moment::Until(unix_ms)) => search.at(unix_ms, Timeline::until).await?,
        Some(Moment::Ago(ms)) => search.at(now_ms.saturating_sub(ms), Timeline::at).await?,
        Some(Moment::BeforeFlush) => Box::pin(search.before_flush()).await?,
    };
    Ok(search.note_losses(chosen).await)
}

async fn find_any(storage: &Storage, id: BackupId) -> Result<Option<Chosen<'_>>, Error> {
    match catalog::find(storage, id).await? {
        Some(path) => Ok(Some(Chosen::Backup(path))),
        None => Ok(find(storage, id).await?.map(|(archive, id)| Chosen::Point(archive, id))),
    }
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

struct Search<'a, 'b> {
    storage: &'a Storage,
    cluster: &'b Cluster,
    wanted: Wanted<'b>,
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

    async fn find_heads(&mut self) -> Result<(), Error> {
        let mut unfinished = None;
        for path in paths(self.storage).await? {
            match (points::newest(self.storage, &path, self.now_ms).await?, self.wanted.own) {
                (Some(name), Some(own))
                    if as_backup(self.storage, &path, name).await?.is_foreign_to(own) => {}
                (Some(name), _) => self.heads.push((path, name)),
                (None, _) => unfinished = Some(path),
            }
        }
        self.heads.sort_by_key(|(_, name)| name.id);
        if let Some(path) = unfinished
            && self.heads.is_empty()
            && self.history(false).await?.is_empty()
        {
            return Err(self.refuse(format_args!(
                "has no complete backup, and the archive {path} has no restore points up to now: \
                 its archiver has not finished the first, files are missing, or this machine's \
                 clock is behind; to start without that cluster's data, move the directory {} out \
                 of the location",
                path.cluster_id
            )));
        }
        Ok(())
    }

    /// Tells what a state that the user has named lacks. Its restore needs no other manifests.
    async fn note_losses(&self, chosen: Chosen<'a>) -> Chosen<'a> {
        if let Ok(Some(state)) = chosen.describe(self.storage).await
            && let Ok(Some(problem)) = Box::pin(self.missing_shards(&state)).await
        {
            self.progress.warn(format!("the chosen state, {}, {problem}", state.path.id));
        }
        chosen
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
    ) -> Result<Chosen<'a>, Error> {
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
            let choices = found.iter().map(|(archive, id)| format!("--id {id} ({})", archive.path));
            return Err(self.refuse(format_args!(
                "has archives of several clusters for {time}; choose one: {}",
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

    fn warn_of_gap(&self, (archive, id): Selected<'a>) -> Chosen<'a> {
        if let Some(gap) = archive.timeline.gap_after(id) {
            self.progress.warn(format!("{gap}; this restores the state at its start"));
        }
        Chosen::Point(archive, id)
    }
}
