//! Shell. Gives a cluster the settings of a backup, unless its own applications may depend on the
//! present ones. Fails if a selected key depends on a difference that remains.

use bulk::SourceSettings;
use ring::DatabaseSet;
use router_protocol::settings::{Adoption, NOTIFICATIONS, STANDALONE};

use super::Run;
use super::inventory::Inventory;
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
    /// first write, because it looks for empty databases. Returns what is adopted after the last.
    pub(super) async fn adopt_before_keys(
        &self,
        inventory: &Inventory,
        occupancy: Occupancy,
    ) -> Result<SourceSettings<'_>, Error> {
        let databases = &self.options.databases;
        let vacant = match occupancy {
            Occupancy::Vacant => DatabaseSet::ALL,
            // Another application may use an empty database that the user has not named.
            Occupancy::InUse if databases.is_all() => DatabaseSet::EMPTY,
            Occupancy::InUse => self.cluster.empty_among(databases.targets()).await?,
        };
        let values = self.backup.manifest.settings.clone().unwrap_or_default().into_values();
        let source = SourceSettings { values, databases, vacant };
        if occupancy == Occupancy::Vacant {
            self.cluster.adopt_settings(&source, Adoption::BeforeKeys, self.progress).await?;
        } else if !inventory.bytes.is_empty() {
            // A database that gets no keys must not make the restore fail.
            let databases = &databases.with_targets(inventory.databases() | vacant);
            let filled = SourceSettings { values: source.values.clone(), databases, vacant };
            self.cluster.adopt_settings(&filled, Adoption::BeforeKeys, self.progress).await?;
        }
        self.adopt_standalone(inventory, occupancy).await?;
        Ok(source)
    }

    /// Unlike other settings, this list is not copied, but derived from the selected keys.
    async fn adopt_standalone(
        &self,
        inventory: &Inventory,
        occupancy: Occupancy,
    ) -> Result<(), Error> {
        let mut current = settings::read(self.cluster).await?.standalone_databases;
        let (before, manifest) = (current, &self.backup.manifest);
        let mut wanted = manifest.standalone_databases(current, &self.options.databases);
        if occupancy == Occupancy::InUse && manifest.database_keys.first() == Some(&0) {
            // Only keys in database 0 can depend on an answer.
            wanted = wanted | current;
        }
        let next = match occupancy {
            Occupancy::Vacant => wanted,
            Occupancy::InUse if self.selects_all_keys() => {
                current - self.cluster.empty_among(current - wanted).await?
            }
            Occupancy::InUse => current,
        };
        // Before finalization, the list cannot have database 0.
        for next in [next, next & DatabaseSet::NONZERO].into_iter().take_while(|it| *it != before) {
            if self.cluster.set_setting((&STANDALONE).into(), next.bits().into()).await? {
                self.progress.warn(format!(
                    "changed standalone-databases from '{before}' to '{next}', so that \
                     applications which probe with CLUSTER find their keys; if the backup is of \
                     0.3.0 or earlier and its cluster had --discovery off, change it back with \
                     CONFIG SET"
                ));
                current = next;
                break;
            }
        }
        let refusing = current - wanted;
        let answering = self.cluster.answering_cluster(wanted - current).await?;
        // Whoever moves keys into database 0 with --db knows how that database answers.
        let is_moved = self.options.databases.source(0) != Some(0);
        let filled =
            inventory.databases() & if is_moved { DatabaseSet::NONZERO } else { DatabaseSet::ALL };
        let remove = "remove its database with CONFIG SET standalone-databases";
        for (databases, dependent, verb, remedy) in [
            (refusing, inventory.emulated, "refuses", remove),
            (answering, filled, "answers", bulk::MAKE_STANDALONE),
        ] {
            let describe = |databases| {
                format!(
                    "unlike the backup's cluster, this one {verb} CLUSTER in database {databases}"
                )
            };
            if !(databases & dependent).is_empty() {
                return Err(Error::Target(format!(
                    "{}, so an application that probes for it would not find its keys; nothing \
                     was restored; {remedy}",
                    describe(databases & dependent)
                )));
            }
            if !databases.is_empty() {
                self.progress.warn(format!(
                    "{}; if a restored application names its keys by that answer, as JuiceFS \
                     does, {remedy}",
                    describe(databases)
                ));
            }
        }
        Ok(())
    }

    /// Adopts the settings that must not apply to the restore's own writes.
    pub(super) async fn adopt_after_keys(&self, source: &SourceSettings<'_>) -> Result<(), Error> {
        if self.backup.manifest.settings.is_some() {
            let adopting = self.cluster.adopt_settings(source, Adoption::AfterKeys, self.progress);
            return Ok(adopting.await?);
        }
        if source.vacant == DatabaseSet::ALL
            && settings::read(self.cluster).await?.notify_keyspace_events.is_empty()
        {
            self.progress.warn(format!(
                "keyspace notifications are off, and this backup does not record whether they \
                 were on; if applications need them, run CONFIG SET {} FLAGS",
                NOTIFICATIONS.name
            ));
        }
        Ok(())
    }

    fn selects_all_keys(&self) -> bool {
        let only = &self.options.only;
        self.options.shard.is_none() && (only.is_empty() || only.iter().any(|it| it == b"*"))
    }
}
