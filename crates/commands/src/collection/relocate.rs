//! Pure. Moves or copies a value of any kind to another key, which may involve its pages.

use std::ops::ControlFlow;

use btree::{Builder, Direction};
use ring::PageRange;
use store::RecordKey;

use super::{Collection, Head, Pages, put_owner_page};
use crate::{CommandError, Entry, Keyspace, Value};

/// Maximum size of a collection that is copied, or moved to another slot, in bytes.
pub const MAX_COPIED_BYTES: usize = 8 << 20;

/// Moves the `entry` of `source` to `target`. Within a slot, the pages stay where they are, so the
/// size does not matter. Otherwise this fails as [`flatten`] does, before it changes anything.
pub fn relocate(
    keyspace: &mut dyn Keyspace,
    source: &RecordKey,
    entry: Entry,
    target: &RecordKey,
) -> Result<(), CommandError> {
    if source == target {
        return Ok(());
    }
    if source.point().slot() == target.point().slot() {
        if let Some((range, _)) = paged_head(source, &entry)? {
            put_owner_page(keyspace, range, target);
        }
        keyspace.put(target, Value { kind: entry.kind, bytes: entry.value }, entry.expiry_ms);
    } else {
        let entry = flatten(keyspace, source, entry, MAX_COPIED_BYTES)?;
        store_flat(keyspace, target, entry)?;
    }
    keyspace.remove(source);
    Ok(())
}

/// Returns an equivalent of the `entry` of `key` that refers to no pages. Fails if the entries in
/// its pages exceed `max_bytes`.
pub fn flatten(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    entry: Entry,
    max_bytes: usize,
) -> Result<Entry, CommandError> {
    let Some((range, head)) = paged_head(key, &entry)? else { return Ok(entry) };
    let mut flat = Builder::default();
    let pages = &mut Pages { keyspace, range };
    head.tree.visit(pages, 0..u64::MAX, Direction::Forward, |key, value| {
        flat.push(&key, &value);
        if flat.n_bytes() <= max_bytes {
            return Ok(ControlFlow::Continue(()));
        }
        Err(CommandError::limit(format!(
            "ERR a collection over {max_bytes} bytes cannot be copied, or moved to another slot; \
             nothing was changed; to rename it, give both names one hash tag or use a colocated \
             database; otherwise copy its elements in batches"
        )))
    })?;
    Ok(Entry { value: Head { generation: 0, tree: flat.finish(), ..head }.encode(), ..entry })
}

/// Stores the result of [`flatten`] at `key`, and divides a large collection into new pages.
pub fn store_flat(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    entry: Entry,
) -> Result<(), CommandError> {
    // The source shard may have received the ring document that enables collections earlier.
    if entry.kind.is_tree() && keyspace.supports_collections() {
        return Collection::of(key, &entry)?.write(keyspace).map(drop);
    }
    keyspace.put(key, Value { kind: entry.kind, bytes: entry.value }, entry.expiry_ms);
    Ok(())
}

fn paged_head(key: &RecordKey, entry: &Entry) -> Result<Option<(PageRange, Head)>, CommandError> {
    let head = entry.kind.is_tree().then(|| Head::decode(&entry.value)).transpose()?;
    Ok(head.and_then(|head| Some((head.pages(key)?, head))))
}
