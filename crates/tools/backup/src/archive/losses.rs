//! Shell. Reads the manifests that tell where the accepted losses lie.
//!
//! The first point after a loss follows a gap or starts a chain, which its name tells.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::catalog::{Archive, MAX_CONCURRENT_FILES, Overview, newest_points, paths, peek};
use super::names::{ArchivePath, PointName};
use crate::catalog;
use crate::error::Error;
use crate::loss::{self, Gap, Loss, Placed};
use crate::policy::{self, Listed};
use crate::storage::Storage;

/// All losses between the `backups` and the points of the `archives` of a location, oldest first.
///
/// # Errors
/// The storage failed.
pub async fn losses(
    storage: &Storage,
    backups: &[Listed],
    archives: &[Overview],
) -> Result<Vec<Loss>, Error> {
    let mut states = [backups, &newest_points(storage, u64::MAX).await?].concat();
    states.sort_by_key(|state| state.path.id);
    let mut sightings = policy::accepted_losses(&states);
    sightings.extend(archives.iter().flat_map(|archive| archive.losses.iter().cloned()));
    Ok(loss::narrow(sightings))
}

impl Archive<'_> {
    /// The losses that precede a point of this archive, and follow one that can be restored.
    pub(super) async fn losses(&self) -> Result<Placed, Error> {
        let points = self.timeline.points().iter().copied();
        let ends = Vec::from_iter(points.filter(|it| it.follows_gap || it.previous.is_none()));
        let reads = stream::iter(ends).map(|after| async move {
            match Box::pin(self.gap_before(after)).await {
                // `verify` reports the damage, which must not stop a listing or a later restore.
                Err(Error::Unusable { .. }) => Ok(Vec::new()),
                gap => gap.map(Vec::from_iter),
            }
        });
        let gaps: Vec<Gap> = reads.buffered(MAX_CONCURRENT_FILES).try_concat().await?;
        let mut states = Vec::new();
        if gaps.iter().any(|gap| !gap.is_recorded() && !gap.lost_logs.is_empty()) {
            states = catalog::list(self.storage).await?;
            states.extend(newest_points(self.storage, u64::MAX).await?);
            states.retain(|state| state.path.cluster_id == self.path.cluster_id);
        }
        let records = states.iter().filter_map(Listed::complete).map(|state| state.record());
        Ok(loss::place(&gaps, &Vec::from_iter(records)))
    }

    /// Returns `None` if the gap cannot have a loss, or no point before it can be restored.
    async fn gap_before(&self, after: PointName) -> Result<Option<Gap>, Error> {
        if after.previous.is_some_and(|id| !self.timeline.is_restorable(id)) {
            return Ok(None);
        }
        let (later, _) = peek(self.storage, &self.path, after).await?;
        if later.source.losses.as_ref().map_or(later.lost_logs.is_none(), Vec::is_empty) {
            return Ok(None);
        }
        let before = match after.previous {
            Some(id) => self.timeline.get(id).map(|name| (self.path.clone(), *name)),
            None => self.last_point_before(after).await?,
        };
        let Some((path, name)) = before else { return Ok(None) };
        let (earlier, _) = peek(self.storage, &path, name).await?;
        let (before, after) = (earlier.record(), later.record());
        let mut lost_logs = later.lost_logs.unwrap_or_default().shards;
        lost_logs.retain(|name| earlier.shards.iter().any(|shard| shard.name == *name));
        // A copy of the volumes has the same ID.
        let is_same_cluster = earlier.source.cluster_name == later.source.cluster_name;
        Ok(is_same_cluster.then_some(Gap { before, after, lost_logs }))
    }

    /// Looks in all archives of the cluster, because a lost shard may take the lineage with it.
    async fn last_point_before(
        &self,
        first: PointName,
    ) -> Result<Option<(ArchivePath, PointName)>, Error> {
        let last = |archive: &Archive<'_>| {
            let name = archive.timeline.restorable().rfind(|name| name.id < first.id)?;
            Some((archive.path.clone(), *name))
        };
        let mut found = Vec::from_iter(last(self));
        for path in paths(self.storage).await? {
            if path.cluster_id == self.path.cluster_id && path != self.path {
                found.extend(last(&Archive::open(self.storage, path, 0).await?));
            }
        }
        Ok(found.into_iter().max_by_key(|(_, name)| name.id))
    }
}
