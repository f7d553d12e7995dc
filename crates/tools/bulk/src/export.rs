//! Shell. Writes one snapshot of a cluster as one RDB file.

use std::fs::File;
use std::io::Seek as _;
use std::time::Duration;

use futures_util::{TryStreamExt as _, stream};
use rdb::{Dialect, Fragment, Item, Part, Value, Writer};
use shard_api::DEFAULT_PAUSE_MS;
use tokio::sync::Mutex;

use crate::snapshot::MAX_CONCURRENT_PAGES;
use crate::{Cluster, DatabaseMap, Error, Page, Progress, Snapshot, escape_key};

/// How often an export starts over because its snapshot is gone.
const MAX_RESTARTS: usize = 3;
/// The most levels that Redis loads in a JSON document, which is one less than ringkv and Valkey.
const MAX_REDIS_DEPTH: usize = 127;
const FIELD_TTL_WARNING: &str = "hash fields have TTLs, so the file needs Redis 7.4 or later; for \
    Valkey 9 or later, export with --valkey";
const DOCUMENT_WARNING: &str =
    "the file has JSON documents, so it needs a server with the JSON module, such as Redis 8";

/// The size of an export.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exported {
    /// The number of keys.
    pub keys: u64,
    /// The size of the file.
    pub bytes: u64,
}

/// Replaces the contents of `file` with a snapshot of the selected databases, and of all function
/// libraries. The caller must sync the file, and discard it after an error.
///
/// # Errors
/// Besides failures of the cluster and the file: an import is unfinished, or a server of this
/// dialect could not load a key or a library.
pub async fn export(
    cluster: &Cluster,
    file: &File,
    databases: &DatabaseMap,
    dialect: Dialect,
    progress: &Progress,
) -> Result<Exported, Error> {
    let mut n_restarts = 0;
    loop {
        progress.set_phase("taking a snapshot", None);
        let snapshot = cluster.snapshot(Duration::from_millis(DEFAULT_PAUSE_MS)).await?;
        let result = write_file(&snapshot, file, databases, dialect, progress).await;
        snapshot.close().await;
        match result {
            Err(Error::SnapshotGone(_)) if n_restarts < MAX_RESTARTS => n_restarts += 1,
            result => return result,
        }
    }
}

async fn write_file(
    snapshot: &Snapshot,
    mut file: &File,
    databases: &DatabaseMap,
    dialect: Dialect,
    progress: &Progress,
) -> Result<Exported, Error> {
    if snapshot.is_during_import() {
        return Err(Error::ImportUnfinished);
    }
    file.set_len(0).and_then(|()| file.rewind()).map_err(Error::Output)?;
    let output = Mutex::new((Writer::with_dialect(file, dialect).map_err(Error::Output)?, 0_u64));
    let sections = stream::iter(snapshot.sections("exporting", progress).into_iter().map(Ok));
    let written = sections.try_for_each_concurrent(MAX_CONCURRENT_PAGES, async |mut pages| {
        while let Some(mut page) = pages.try_next().await? {
            // A key is contiguous in the file, so the other sections wait until it is complete.
            let (writer, keys) = &mut *output.lock().await;
            loop {
                *keys += write_page(writer, &page, databases, dialect, progress)?;
                if page.next.is_none_or(|next| next.offset == 0) {
                    break;
                }
                page =
                    pages.try_next().await?.ok_or_else(|| Error::invalid("a page is missing"))?;
            }
        }
        Ok::<_, Error>(())
    });
    written.await?;
    let (writer, keys) = output.into_inner();
    writer.finish().map_err(Error::Output)?;
    if keys == 0 && !databases.is_all() {
        return Err(Error::NothingSelected(databases.to_string()));
    }
    Ok(Exported { keys, bytes: file.stream_position().map_err(Error::Output)? })
}

/// Appends a page, and joins its parts into the keys that Redis loads. Returns the number of keys
/// that it has completed.
fn write_page(
    writer: &mut Writer<&File>,
    page: &Page,
    databases: &DatabaseMap,
    dialect: Dialect,
    progress: &Progress,
) -> Result<u64, Error> {
    if !page.has_collections && databases.is_all() {
        for item in page.items() {
            if let Item::Library(source) = item? {
                check_library(&source, dialect)?;
            }
        }
        writer.write_fragment(&page.fragment).map_err(Error::Output)?;
        return Ok(page.n_keys);
    }
    let mut n_keys = 0;
    let mut whole = Fragment::new();
    for item in page.items() {
        let mut item = item?;
        if let Item::Entry(entry) | Item::Part(Part { entry, .. }) = &mut item {
            let Some(target) = databases.target(entry.database) else { continue };
            match (&entry.value, dialect) {
                (Value::ExpiringHash(_), Dialect::Redis) => progress.warn(FIELD_TTL_WARNING),
                (Value::Json(text), Dialect::Redis) if depth(text) > MAX_REDIS_DEPTH => {
                    let (database, key) = (entry.database, entry.key.clone());
                    return Err(Error::TooDeepForRedis { database, key, limit: MAX_REDIS_DEPTH });
                }
                (Value::Json(_), _) => progress.warn(DOCUMENT_WARNING),
                _ => {}
            }
            entry.database = target;
        }
        n_keys +=
            u64::from(matches!(item, Item::Entry(_) | Item::Part(Part { is_last: true, .. })));
        match item {
            Item::Entry(entry) => whole.put_entry_as(&entry, dialect).map_err(Error::invalid)?,
            Item::Script(source) if databases.is_all() => whole.put_script(&source),
            // It may come from the application of another database, and can contain its data.
            Item::Script(_) => {}
            Item::Library(source) => {
                check_library(&source, dialect)?;
                whole.put_library(&source);
            }
            Item::Part(part) => {
                let written = writer.write_fragment(&std::mem::take(&mut whole).into_bytes());
                written.and_then(|()| writer.write_part(&part)).map_err(Error::Output)?;
            }
            Item::Skipped(skipped) => return Err(Error::invalid(skipped.reason)),
        }
    }
    writer.write_fragment(&whole.into_bytes()).map_err(Error::Output)?;
    Ok(n_keys)
}

/// Refuses a library with which the server would not start. The source is searched and not run, so
/// an indirect use of `server` goes unnoticed.
fn check_library(source: &[u8], dialect: Dialect) -> Result<(), Error> {
    let text = String::from_utf8_lossy(source);
    let has_code =
        |code| text.lines().any(|line| line.split("--").next().is_some_and(|it| it.contains(code)));
    let problem = match dialect {
        Dialect::Redis if has_code("server.register_function") && !has_code("local server") => {
            "Redis has no `server`; write `redis` instead, or export for Valkey 9 with --valkey"
        }
        Dialect::Valkey if source.contains(&0) => {
            "Valkey refuses a zero byte in its source; write it as \\0 instead"
        }
        _ => return Ok(()),
    };
    let header = escape_key(text.lines().next().unwrap_or_default().as_bytes());
    Err(Error::UnloadableLibrary { header, problem })
}

/// The deepest nesting of arrays and objects in valid JSON.
fn depth(json: &[u8]) -> usize {
    let (mut bytes, mut is_in_string, mut level, mut deepest) = (json.iter(), false, 0_usize, 0);
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'[' | b'{', false) => {
                level += 1;
                deepest = deepest.max(level);
            }
            (b']' | b'}', false) => level = level.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_is_refused_only_for_the_server_that_cannot_load_it() {
        for (code, expected) in [
            ("redis.register_function('f', f) -- or server.register_function", [true, true]),
            ("local server = redis\nserver.register_function('f', f)", [true, true]),
            ("server.register_function('f', f)", [false, true]),
            ("redis.register_function('f', function() return '\0' end)", [true, false]),
        ] {
            let source = format!("#!lua name=shop\n{code}");
            let check = |dialect| check_library(source.as_bytes(), dialect).is_ok();
            assert_eq!([Dialect::Redis, Dialect::Valkey].map(check), expected, "{code}");
        }
    }

    #[test]
    fn depth_counts_only_brackets_outside_strings() {
        let documents = ["1", "[[],{},[]]", r#"{"[":["\"[[","\\",[]]}"#, r#"["]]",[]]"#];
        assert_eq!(documents.map(|json| depth(json.as_bytes())), [0, 2, 3, 2]);
    }
}
