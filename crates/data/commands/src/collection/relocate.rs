//! Pure. Moves or copies a value of any kind to another key, which may involve its pages.

use std::ops::ControlFlow;

use btree::{Builder, Corrupt, Direction};
use ring::PageRange;
use store::{Kind, RecordKey};

use super::{Collection, Head, Pages, put_owner_page};
use crate::{CommandError, Entry, Keyspace, Value};

/// Maximum size of a collection that is copied in one step, in bytes.
pub const MAX_COPIED_BYTES: usize = 8 << 20;
const LOST_PARTS: &str =
    "TRYAGAIN the collection's copy has expired or was flushed; nothing was renamed; try again";

/// Some consecutive entries of a collection's tree.
#[derive(Debug)]
pub struct Part {
    /// A collection without pages that has these entries, and the metadata and TTL of the whole.
    pub entry: Entry,
    /// The rank at which the next part starts, unless this is the last one.
    pub next: Option<u64>,
}

/// Moves the `entry` of `source` to `target`. Within a slot, the pages stay where they are, so the
/// size does not matter. Otherwise this fails as [`copy`] does, before it changes anything.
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
        copy(keyspace, source, entry, target)?;
    }
    keyspace.remove(source);
    Ok(())
}

/// Copies the `entry` of `source` to `target`. Fails for a collection over [`MAX_COPIED_BYTES`].
pub fn copy(
    keyspace: &mut dyn Keyspace,
    source: &RecordKey,
    entry: Entry,
    target: &RecordKey,
) -> Result<(), CommandError> {
    let Some(entry) = flatten(keyspace, source, entry, MAX_COPIED_BYTES)? else {
        return Err(CommandError::too_large(format!(
            "ERR a collection over {MAX_COPIED_BYTES} bytes cannot be copied; nothing was changed; \
             copy its elements in batches"
        )));
    };
    store_flat(keyspace, target, entry)
}

/// Returns an equivalent of the `entry` of `key` that refers to no pages, or `None` if the entries
/// in its pages exceed `max_bytes`.
pub fn flatten(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    entry: Entry,
    max_bytes: usize,
) -> Result<Option<Entry>, CommandError> {
    if paged_head(key, &entry)?.is_none() {
        return Ok(Some(entry));
    }
    let part = read_part(keyspace, key, &entry, 0, max_bytes)?;
    Ok((part.next.is_none() && part.entry.value.len() <= max_bytes).then_some(part.entry))
}

/// Reads the collection at `key` from rank `start`, up to the entry that exceeds `max_bytes`.
pub fn read_part(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    entry: &Entry,
    start: u64,
    max_bytes: usize,
) -> Result<Part, CommandError> {
    let head = Head::decode(&entry.value)?;
    let pages = &mut Pages { keyspace, range: PageRange::new(key.point(), head.generation) };
    let mut flat = Builder::default();
    head.tree.visit(pages, start..u64::MAX, Direction::Forward, |key, value| {
        flat.push(&key, &value);
        let is_full = flat.n_bytes() > max_bytes;
        Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    let tree = flat.finish();
    let next = Some(start.saturating_add(tree.len())).filter(|next| *next < head.tree.len());
    let value = Head { generation: 0, tree, ..head }.encode();
    Ok(Part { entry: Entry { value, ..*entry }, next })
}

/// Appends a [`Part::entry`] to the collection at `key`, which takes its TTL. The part at rank 0
/// creates the collection. Fails, without a change, unless the part starts where that ends.
pub fn append_part(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    start: u64,
    part: &Entry,
) -> Result<(), CommandError> {
    let added = Collection::of(key, part)?;
    if !part.kind.is_tree() || added.head.generation != 0 {
        return Err(Corrupt.into());
    }
    if start == 0 {
        return added.write(keyspace).map(drop);
    }
    let whole = keyspace.get(key)?.map(|entry| Collection::of(key, &entry)).transpose()?;
    let mut whole = whole.filter(|whole| whole.len() == start).ok_or(LOST_PARTS)?;
    let mut entries = Vec::new();
    added.head.tree.visit(
        &mut added.pages(keyspace),
        0..u64::MAX,
        Direction::Forward,
        |key, value| {
            entries.push((key, value));
            Ok(ControlFlow::Continue(()))
        },
    )?;
    let pages = &mut whole.pages(keyspace);
    if part.kind == Kind::List {
        whole.head.tree.insert_at(pages, start, entries.iter().map(|(_, value)| value))?;
    } else {
        for (key, value) in &entries {
            whole.head.tree.insert(pages, key, value)?;
        }
    }
    whole.set_expiry(part.expiry_ms);
    whole.write(keyspace).map(drop)
}

/// Stores the result of [`flatten`] at `key`, and divides a large collection into new pages.
pub fn store_flat(
    keyspace: &mut dyn Keyspace,
    key: &RecordKey,
    entry: Entry,
) -> Result<(), CommandError> {
    if entry.kind.is_tree() {
        return Collection::of(key, &entry)?.write(keyspace).map(drop);
    }
    keyspace.put(key, Value { kind: entry.kind, bytes: entry.value }, entry.expiry_ms);
    Ok(())
}

fn paged_head(key: &RecordKey, entry: &Entry) -> Result<Option<(PageRange, Head)>, CommandError> {
    let head = entry.kind.is_tree().then(|| Head::decode(&entry.value)).transpose()?;
    Ok(head.and_then(|head| Some((head.pages(key)?, head))))
}
