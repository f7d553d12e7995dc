//! Shell. The stored users of a backup. They are a field of its manifest, which earlier releases
//! ignore, and are encrypted like the chunks.

use bulk::{Cluster, KeyPatterns, Progress, UserPolicy};
use data_encoding::BASE64;
use ring::DatabaseSet;
use shard_api::UsersRecord;

use crate::archive::{self, Chosen, Selection, Wanted};
use crate::error::{Defect, Error};
use crate::layout::{BackupId, MANIFEST};
use crate::manifest::USERS;
use crate::read::Backup;
use crate::restore::RestoreOptions;
use crate::storage::Storage;

impl Backup<'_> {
    /// The stored users, if the manifest has them and the shard that held them.
    pub(crate) fn users(&self) -> Result<UsersRecord, Error> {
        let mut ranges = self.manifest.shards.iter().flat_map(|shard| &shard.ranges);
        let is_held = ranges.any(|range| range.contains(UsersRecord::point()));
        let Some(text) = self.manifest.users.as_ref().filter(|_| is_held) else {
            return Ok(UsersRecord::default());
        };
        let decode = || {
            let mut bytes = BASE64.decode(text.as_bytes()).map_err(Defect::corrupt)?;
            let record = match &self.cipher {
                Some(cipher) => cipher.decrypt(USERS, &mut bytes)?,
                None => &bytes,
            };
            let record = UsersRecord::default().decode_next(record);
            record.ok_or_else(|| Defect::corrupt("this release cannot read its stored users"))
        };
        decode().map_err(|defect| self.storage.unusable(&self.manifest.path.file(MANIFEST), defect))
    }

    /// Loads the users as far as a restore of keys with these options does, and names the others.
    pub(crate) async fn load_users(
        &self,
        cluster: &Cluster,
        options: &RestoreOptions,
        progress: &Progress,
    ) -> Result<(), Error> {
        let is_merge =
            options.load.overwrite && options.shard.is_none() || !options.load.only.is_all();
        let is_whole = options.load.databases.is_all() && !is_merge;
        let policy = if is_whole { UserPolicy::Recover } else { UserPolicy::Report };
        let (record, id) = (self.users()?, self.manifest.path.id.to_string());
        cluster.load_users(&Vec::from_iter(record.users.iter()), &id, policy, progress).await?;
        Ok(())
    }
}

/// Restores no keys, but the stored users whose names match. Returns the backup's ID and the names.
///
/// # Errors
/// No user matches, one was left out, or the backup or the cluster failed.
pub async fn restore_users(
    cluster: &Cluster,
    storage: &Storage,
    options: &RestoreOptions,
    patterns: &KeyPatterns,
    progress: &Progress,
) -> Result<(BackupId, Vec<String>), Error> {
    let wanted = Wanted {
        selector: options.selector,
        moment: options.moment,
        pinned: None,
        own: None,
        databases: DatabaseSet::ALL,
        has_all_databases: true,
        is_merge: true,
    };
    let (key, scratch, rebuilt) = (options.key.as_ref(), &options.scratch, &mut None);
    let backup = match Box::pin(archive::select(storage, cluster, wanted, progress)).await? {
        Chosen::Backup(path) => Backup::open(storage, &path, key).await?,
        Chosen::Point(at, id) => {
            let rebuild = archive::rebuild(at, id, key, &Selection::Users, None, scratch, progress);
            let rebuilt = rebuilt.insert(Box::pin(rebuild).await?);
            Backup::open(&rebuilt.storage, &rebuilt.path, key).await?
        }
    };
    let (record, id) = (backup.users()?, backup.manifest.path.id);
    let mut users = Vec::from_iter(record.users.iter());
    users.retain(|(name, _)| patterns.matches(name.as_bytes()) == Ok(true));
    if users.is_empty() {
        return Err(Error::Selection(format!(
            "--only-users matches none of the {} stored users of {id}; the users file is not in \
             backups, and those of release 0.6.0 have no users",
            record.users.count()
        )));
    }
    let policy = if options.load.overwrite { UserPolicy::Replace } else { UserPolicy::Add };
    if !cluster.load_users(&users, &id.to_string(), policy, progress).await? {
        return Err(Error::Selection(
            "some users were not restored; the warnings say why".to_owned(),
        ));
    }
    Ok((id, users.into_iter().map(|(name, _)| name.to_owned()).collect()))
}
