//! Shell. Everything that precedes a restore's first key: the refusals, and then the settings.

use std::cell::RefCell;
use std::time::Duration;

use bulk::{SourceSettings, Write};
use ring::DatabaseSet;

use super::adopt::Occupancy;
use super::compare::Piece;
use super::inventory::Inventory;
use super::{Run, check};
use crate::error::Error;

impl Run<'_> {
    /// Reads the whole backup once, which also finds its damage and its libraries.
    pub(super) async fn take_inventory(&self) -> Result<Inventory, Error> {
        let inventory = RefCell::new(Inventory::default());
        let add = async |batch: &[Write]| {
            let mut inventory = inventory.borrow_mut();
            batch.iter().filter_map(Piece::of).for_each(|piece| inventory.add(piece.entry));
            Ok(())
        };
        self.read("checking", &add).await?;
        let inventory = inventory.into_inner();
        let options = self.options;
        let only = options.only.iter().map(|it| format!("--only '{}'", it.escape_ascii()));
        let shard = options.shard.iter().map(|name| format!("--shard {name}"));
        let databases = (!options.databases.is_all()).then(|| options.databases.to_string());
        let selection = Vec::from_iter(only.chain(shard).chain(databases)).join(" ");
        // With --db, libraries are only a side effect.
        let wants_libraries = options.replace_libraries || options.databases.is_all();
        if inventory.bytes.is_empty()
            && !selection.is_empty()
            && !(wants_libraries && self.has_libraries.get())
        {
            return Err(Error::NothingSelected { id: self.source().id.to_string(), selection });
        }
        Ok(inventory)
    }

    /// Fails unless the cluster suits the keys, and gives it the backup's colocation, settings and
    /// libraries. Returns the settings, of which some are adopted after the keys.
    pub(super) async fn prepare(
        &self,
        inventory: &Inventory,
        occupancy: Occupancy,
        max_pause: Duration,
    ) -> Result<SourceSettings<'_>, Error> {
        Box::pin(self.check_capacity(inventory)).await?;
        let mut colocated = self.backup.manifest.colocated_databases;
        if self.options.is_merge() {
            colocated = colocated & self.sources_of(inventory.databases());
        }
        Box::pin(check::colocation(
            self.cluster,
            colocated,
            self.options,
            max_pause,
            self.progress,
        ))
        .await?;
        let settings = Box::pin(self.adopt_before_keys(inventory, occupancy)).await?;
        Box::pin(self.load_libraries()).await?;
        Box::pin(self.backup.load_users(self.cluster, self.options, self.progress)).await?;
        Ok(settings)
    }

    fn sources_of(&self, targets: DatabaseSet) -> DatabaseSet {
        let sources = targets.iter().filter_map(|it| self.options.databases.source(it.into()));
        sources.filter_map(|source| u8::try_from(source).ok()).collect()
    }

    async fn check_capacity(&self, inventory: &Inventory) -> Result<(), Error> {
        let mut missing = None;
        for (&database, &bytes) in &inventory.bytes {
            let capacity = self.cluster.capacity(database).await?;
            let (size, key) = &inventory.largest;
            if let Some(limit) = capacity.max_value_bytes.filter(|limit| size > limit) {
                return Err(Error::ValueTooLarge { key: key.clone(), size: *size, limit });
            }
            let Some(free) = capacity.free_bytes.filter(|free| bytes > *free) else { continue };
            if missing.is_none() {
                missing = Some(Box::pin(self.survey(false)).await?);
            }
            let presence = missing.as_ref().and_then(|it| it.get(&database));
            let needed = presence.map_or(0, |it| it.missing_bytes);
            // A full database refuses even the write of a key that exists.
            if needed > free || free == 0 {
                return Err(Error::NoRoom { database, needed, free });
            }
        }
        Ok(())
    }
}
