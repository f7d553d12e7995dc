//! Shell. Finds the newest state, and refuses it if the user may mean another.

use planted::Bug;

use super::{Chosen, Search, find_any};
use crate::archive::catalog::{Archive, as_backup, list};
use crate::archive::incomplete::newest_complete;
use crate::archive::losses::losses;
use crate::archive::moment::{Moment, format_time};
use crate::archive::names::PointName;
use crate::catalog::{self, Selector};
use crate::error::Error;
use crate::layout::BackupId;
use crate::loss::{self, Loss};
use crate::policy::{self, DAY_MS, DEFAULT_HOLD_DAYS, Listed, State};

/// Keeps the message within the 4 KiB of a termination log.
const MAX_LOSSES_SHOWN: usize = 16;
/// A cluster that has run for this long without a shard's keys is taken to do without them.
const LOSS_PERIOD_MS: u64 = DEFAULT_HOLD_DAYS as u64 * DAY_MS;

impl<'a> Search<'a, '_> {
    /// The state for `--at latest`, for `--id latest`, or for neither option.
    pub(super) async fn newest(&self) -> Result<Chosen<'a>, Error> {
        let is_explicit = self.wanted.moment == Some(Moment::Latest);
        let takes_points = is_explicit
            || self.wanted.selector == Selector::Unspecified
                && !planted::is(Bug::LatestIgnoresPoints);
        let history = self.history(takes_points).await?;
        let is_point = |id: &BackupId| self.heads.iter().any(|(_, point)| point.id == *id);
        let backup = history.iter().map(|state| state.path.id).rfind(|id| !is_point(id));
        let head = self.heads.last().filter(|(_, point)| Some(point.id) > backup);
        if let Some((_, point)) = head.filter(|_| !takes_points) {
            let time = format_time(point.unix_ms());
            let hint = format!("restore points up to {time}; for the newest, pass --at latest");
            if backup.is_none() {
                return Err(self.refuse(format_args!("has no backup, but {hint}")));
            }
            self.progress
                .warn(format!("--id latest means an ordinary backup, but there are {hint}"));
        }
        // This comes first, because a loss may be the reason for a drop or a break in the lineage.
        if let Some(newest) = history.last()
            && let Some(problem) = Box::pin(self.missing_shards(newest)).await?
        {
            let id = newest.path.id;
            return Err(self.refuse(format_args!(
                "has a newest state that {problem}. An empty cluster needs --id {id} first, which \
                 also accepts that state as it is"
            )));
        }
        let newest = self.check_history(&history, !is_explicit).await?;
        if newest.summary().is_some_and(|summary| summary.during_import) {
            return Err(self.refuse(policy::during_import(newest, &history)));
        }
        let Some((path, point)) = head.filter(|_| takes_points) else {
            return Ok(Chosen::Backup(newest.path.clone()));
        };
        let archive = self.open(path).await?;
        if !is_explicit {
            self.check_intent(&archive, *point, backup).await?;
        }
        let complete = newest_complete(&archive, *point).await?;
        if complete != point.id {
            let id = backup.map_or(complete, |backup| backup.max(complete));
            return Err(self.refuse(format_args!(
                "has a newest point, {}, whose files are missing; if the location is a replica, \
                 they may still arrive; to do without the writes after {}, pass --id {id}",
                point.id,
                format_time(id.unix_ms())
            )));
        }
        self.note_undecided(&archive, newest).await?;
        Ok(Chosen::Point(archive, point.id))
    }

    /// The finished backups and, `with_points`, the newest point of each archive. Oldest first.
    pub(super) async fn history(&self, with_points: bool) -> Result<Vec<Listed>, Error> {
        let mut history = catalog::list_of(self.storage, self.wanted.own).await?;
        history.retain(|backup| backup.state != State::Unfinished);
        for (path, name) in self.heads.iter().filter(|_| with_points) {
            history.push(as_backup(self.storage, path, *name).await?);
        }
        history.sort_by_key(|state| state.path.id);
        Ok(history)
    }

    /// Returns the newest state, unless it fails to continue the earlier ones.
    pub(super) async fn check_history<'h>(
        &self,
        history: &'h [Listed],
        minds_drops: bool,
    ) -> Result<&'h Listed, Error> {
        let watched = minds_drops.then_some(self.wanted.databases);
        let (newest, detour) =
            policy::newest(history, self.now_ms, watched).map_err(|doubt| self.refuse(doubt))?;
        // Whoever restored an older state of this location has seen the newer ones.
        if let Some(detour) = detour
            && find_any(self.storage, detour.restored).await?.is_none()
        {
            return Err(self.refuse(detour));
        }
        Ok(newest)
    }

    /// Fails if a user who has named no state may not want the point that follows `backup`.
    async fn check_intent(
        &self,
        archive: &Archive<'_>,
        newest: PointName,
        backup: Option<BackupId>,
    ) -> Result<(), Error> {
        let has_flush = |archive: &Archive<'_>| {
            let mut newer = archive.timeline.points().iter().filter(|it| Some(it.id) > backup);
            newer.any(|point| !(point.flushed & self.wanted.databases).is_empty())
        };
        let mut is_flushed = has_flush(archive);
        for (path, head) in &self.heads {
            if !is_flushed && *path != archive.path && Some(head.id) > backup {
                is_flushed = has_flush(&self.open(path).await?);
            }
        }
        let (reason, other) = match (is_flushed, self.wanted.is_merge) {
            (true, _) => ("follows a flush", "--before-flush for the state before the last flush"),
            (false, true) => ("may lack what you want back", "--at TIME for an earlier state"),
            (false, false) => return Ok(()),
        };
        let backup = backup.map(|id| format!(", or --id {id} for the last ordinary backup"));
        Err(self.refuse(format_args!(
            "has a newest restore point, of {}, that {reason}; pass --at latest for that point, \
             {other}{}",
            format_time(newest.unix_ms()),
            backup.unwrap_or_default()
        )))
    }

    /// Describes the recent losses whose keys a state lacks, in the rest of a sentence about it.
    pub(super) async fn missing_shards(&self, state: &Listed) -> Result<Option<String>, Error> {
        let Some(record) = state.complete().map(|it| it.record()) else { return Ok(None) };
        if record.losses.iter().flatten().all(|loss| record.repaired.contains(loss)) {
            return Ok(None);
        }
        let (backups, archives) = (catalog::list(self.storage).await?, list(self.storage).await?);
        let losses = losses(self.storage, &backups, &archives).await?;
        let since_ms = record.id.unix_ms().saturating_sub(LOSS_PERIOD_MS);
        let missing = loss::unrepaired(&record, &losses, since_ms);
        let Some(first) = missing.first() else { return Ok(None) };
        let options =
            missing.iter().take(MAX_LOSSES_SHOWN).map(|Loss { accepted, before, .. }| {
                format!("--shard {} --id {before}", accepted.shard.escape_debug())
            });
        Ok(Some(format!(
            "lacks the keys of a lost shard; restore them with {}, or the whole state before the \
             loss with --id {}",
            Vec::from_iter(options).join(" and then with "),
            first.before
        )))
    }

    /// An archiver of release 0.5.0 does not record whether a shard has lost more than its log.
    async fn note_undecided(&self, archive: &Archive<'_>, newest: &Listed) -> Result<(), Error> {
        if newest.summary().and_then(|it| it.losses.as_ref()).is_some_and(Vec::is_empty) {
            return Ok(());
        }
        let since_ms = newest.path.id.unix_ms().saturating_sub(LOSS_PERIOD_MS);
        let undecided = archive.losses().await?.undecided;
        if let Some([before, _]) = undecided.iter().rfind(|[_, it]| it.unix_ms() >= since_ms) {
            self.progress.warn(format!(
                "an earlier release archived the gap after point {before}, and has not recorded \
                 whether a loss was accepted in it"
            ));
        }
        Ok(())
    }
}
