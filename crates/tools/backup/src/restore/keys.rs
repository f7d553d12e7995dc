//! Pure. Decides which keys of a backup are restored, and into which database.

use bulk::DatabaseMap;
use rdb::{Item, Part};
use resp::redis::Glob;

use crate::error::Error;

pub(super) fn is_selected(patterns: &[Glob], key: &[u8]) -> Result<bool, Error> {
    const TOO_SLOW: &str = "--only: the pattern takes too long to match; use a simpler one";
    for pattern in patterns {
        // A glob's step limit applies to all its matches together, so each key gets a fresh one.
        if Glob::clone(pattern).matches(key).map_err(|_| Error::Usage(TOO_SLOW.to_owned()))? {
            return Ok(true);
        }
    }
    Ok(patterns.is_empty())
}

/// Moves a key to its target database. Returns `None` if its database is not selected.
pub(super) fn renumber(mut item: Item, databases: &DatabaseMap) -> Option<Item> {
    if let Item::Entry(entry) | Item::Part(Part { entry, .. }) = &mut item {
        entry.database = databases.target(entry.database)?;
    }
    Some(item)
}
