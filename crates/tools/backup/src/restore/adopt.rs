//! Shell. Gives a cluster the settings of a backup, unless its own applications may depend on the
//! present ones. Every change, and every difference that remains, gets a warning.

use resp::redis::NOTIFY_KEYSPACE_EVENTS;
use ring::DatabaseSet;
use shard_api::STANDALONE_DATABASES;

use super::Run;
use crate::error::Error;
use crate::settings;

/// Whether a cluster has keys that do not come from the restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occupancy {
    Vacant,
    InUse,
}

impl Run<'_> {
    /// Lets applications that probe with CLUSTER or for JSON find their keys. This must precede the
    /// first write, because it looks for empty databases.
    pub(super) async fn adopt_discovery(&self, occupancy: Occupancy) -> Result<(), Error> {
        let has_json = self.backup.manifest.settings.as_ref().is_some_and(|it| it.json_documents);
        self.cluster.adopt_documents(has_json, self.progress).await?;
        let mut current = settings::read(self.cluster).await?.standalone_databases;
        let manifest = &self.backup.manifest;
        let mut wanted = manifest.standalone_databases(current, &self.options.databases);
        if occupancy == Occupancy::InUse && manifest.database_keys.first() == Some(&0) {
            // Only keys in database 0 can depend on an answer.
            wanted = wanted | current;
        }
        let next = match occupancy {
            Occupancy::Vacant => wanted & DatabaseSet::NONZERO,
            Occupancy::InUse if self.selects_all_keys() => {
                current - self.empty_among(current - wanted).await?
            }
            Occupancy::InUse => current,
        };
        if next != current
            && settings::set(self.cluster, STANDALONE_DATABASES, &next.to_string()).await?
        {
            self.progress.warn(format!(
                "changed {STANDALONE_DATABASES} from '{current}' to '{next}', so that applications \
                 which probe with CLUSTER find their keys; if the backup is of 0.3.0 or earlier \
                 and its cluster had --discovery off, change it back with CONFIG SET"
            ));
            current = next;
        }
        let refusing = current - wanted;
        let answering = self.cluster.answering_cluster(wanted - current).await?;
        for (databases, verb, remedy) in [
            (refusing, "refuses", "remove its database with CONFIG SET standalone-databases"),
            (answering, "answers", bulk::MAKE_STANDALONE),
        ] {
            if !databases.is_empty() {
                self.progress.warn(format!(
                    "unlike the backup's cluster, this one {verb} CLUSTER in database \
                     {databases}; if a restored application names its keys by that answer, as \
                     JuiceFS does, {remedy}"
                ));
            }
        }
        Ok(())
    }

    /// Turns on keyspace notifications. This follows the last write, which then causes no events.
    pub(super) async fn adopt_notifications(&self, occupancy: Occupancy) -> Result<(), Error> {
        let recorded = self.backup.manifest.settings.as_ref().map(|it| &it.notify_keyspace_events);
        let current = settings::read(self.cluster).await?.notify_keyspace_events;
        let is_unset = occupancy == Occupancy::Vacant && current.is_empty();
        let name = NOTIFY_KEYSPACE_EVENTS;
        match recorded {
            Some(flags) if !flags.is_empty() && *flags != current => {
                let is_set = is_unset && settings::set(self.cluster, name, flags).await?;
                let flags = flags.escape_debug();
                self.progress.warn(match is_set {
                    true => format!("set {name} to '{flags}', as in the backup"),
                    false => format!(
                        "{name} stays '{current}'; for the keyspace notifications of the backup's \
                         cluster, run CONFIG SET {name} '{flags}'"
                    ),
                });
            }
            None if is_unset => self.progress.warn(format!(
                "keyspace notifications are off, and this backup does not record whether they \
                 were on; if applications need them, run CONFIG SET {name} FLAGS"
            )),
            Some(_) | None => {}
        }
        Ok(())
    }

    fn selects_all_keys(&self) -> bool {
        let only = &self.options.only;
        self.options.shard.is_none() && (only.is_empty() || only.iter().any(|it| it == b"*"))
    }

    async fn empty_among(&self, databases: DatabaseSet) -> Result<DatabaseSet, Error> {
        let mut empty = Vec::new();
        for database in databases.iter() {
            if self.cluster.are_empty(DatabaseSet::from_iter([database])).await? {
                empty.push(database);
            }
        }
        Ok(empty.into_iter().collect())
    }
}
