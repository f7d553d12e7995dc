//! Pure. Decides which keys of a backup are restored, and into which database.

use bulk::{DatabaseMap, KeyPatterns};
use rdb::{Item, Part};

use crate::error::Error;

pub(super) fn is_selected(patterns: &KeyPatterns, key: &[u8]) -> Result<bool, Error> {
    patterns.matches(key).map_err(|error| Error::Usage(error.to_string()))
}

/// Moves a key to its target database. Returns `None` if its database is not selected.
pub(super) fn renumber(mut item: Item, databases: &DatabaseMap) -> Option<Item> {
    if let Item::Entry(entry) | Item::Part(Part { entry, .. }) = &mut item {
        entry.database = databases.target(entry.database)?;
    }
    Some(item)
}
