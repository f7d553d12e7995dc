//! Shell. Compares keys of a server with the cluster.

use std::time::Duration;

use bulk::{Cluster, Difference, KeyPatterns, Piece};
use bytes::Bytes;
use rdb::{Entry, Part};
use resp::{Command, Value as Reply};
use tokio::time::timeout;

use crate::error::Error;
use crate::read::{Fetched, Found, length_command};
use crate::source::Source;
use crate::wire;

/// A longer DBSIZE would run into the timeout of its request.
const MAX_DBSIZE_TIME: Duration = Duration::from_secs(25);

/// How much of a collection of several parts is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The length and the first part. A change at either end of a queue shows in these.
    Outline,
    /// Every element. This uses up the value that has been fetched, unless its outline differs.
    Elements,
}

/// Counts the keys in one of the cluster's databases. INFO would only estimate them.
pub(crate) async fn count(cluster: &Cluster, database: u32) -> Result<u64, Error> {
    let (number, commands) =
        (u8::try_from(database).unwrap_or(u8::MAX), [Command::new(&["DBSIZE"])]);
    if let Ok(replies) = timeout(MAX_DBSIZE_TIME, cluster.pipeline(number, &commands)).await
        && let [Reply::Integer(n_keys)] = replies?[..]
    {
        return Ok(n_keys.unsigned_abs());
    }
    let mut n_keys = 0;
    let mut next = Some(Bytes::from("0"));
    while let Some(cursor) = next {
        let keys;
        (keys, next) = cluster.scan(database, cursor, &KeyPatterns::default()).await?;
        n_keys += keys.len() as u64;
    }
    Ok(n_keys)
}

/// Returns those keys of the source's `database` that differ in the cluster.
pub(crate) async fn differences(
    cluster: &Cluster,
    source: &mut Source,
    database: u32,
    mut batch: Vec<Fetched>,
    depth: Depth,
) -> Result<Vec<(Fetched, Difference)>, Error> {
    let Some(target) = source.settings.target(database) else { return Ok(Vec::new()) };
    batch.retain(|it| it.key.len() <= source.settings.limits.key_bytes);
    let is_absent = |it: &&Fetched| matches!(it.found, Found::Missing | Found::Unsupported(_));
    let absent = batch.iter().filter(is_absent).map(|it| &it.key);
    let mut of_absent = cluster.compare_absent(target, absent).await?.into_iter();
    let whole = batch.iter().filter(|it| matches!(it.found, Found::Value(_)));
    let entries = Vec::from_iter(whole.filter_map(|it| entry(it, target)));
    let now_ms = cluster.now_ms().await?;
    let pieces = Vec::from_iter(entries.iter().map(|entry| Piece::whole(entry, now_ms)));
    let mut of_whole = cluster.compare(&pieces).await?.into_iter();
    let mut different = Vec::new();
    for mut fetched in batch {
        let difference = match fetched.found {
            Found::Missing | Found::Unsupported(_) => of_absent.next().flatten(),
            Found::Value(_) => of_whole.next().flatten(),
            Found::Part(..) => {
                compare_parts(cluster, source, database, &mut fetched, depth).await?
            }
        };
        different.extend(difference.map(|difference| (fetched, difference)));
    }
    Ok(different)
}

/// Compares a large collection, of which the first part has been fetched, in bounded memory.
async fn compare_parts(
    cluster: &Cluster,
    source: &mut Source,
    database: u32,
    fetched: &mut Fetched,
    depth: Depth,
) -> Result<Option<Difference>, Error> {
    let (target, mut worst) = (source.settings.target(database), None);
    loop {
        let Some(entry) = target.and_then(|target| entry(fetched, target)) else {
            return Ok(Some(Difference::Value));
        };
        let (offset, is_last) = match &fetched.found {
            Found::Part(part, _) => (part.offset, part.is_last),
            _ => (0, true),
        };
        let mut lengths = None;
        if let Some(command) = length_command(&entry.key, &entry.value).filter(|_| offset == 0) {
            let replies = source.on_keys(database, &[(&entry.key, command)]).await?;
            let [wire::Reply::Integer(length)] = replies[..] else {
                return Ok(Some(Difference::Value));
            };
            lengths = Some(length.unsigned_abs()..=length.unsigned_abs());
        }
        let found = cluster
            .compare(&[Piece { entry: &entry, offset: Some(offset), is_last, lengths }])
            .await?;
        worst = worst.max(found.into_iter().flatten().next());
        if depth == Depth::Outline || worst > Some(Difference::Ttl) {
            return Ok(worst);
        }
        match std::mem::replace(&mut fetched.found, Found::Missing) {
            Found::Part(Part { is_last: false, .. }, rest) => {
                fetched.found = rest.next(source).await?;
            }
            _ => return Ok(worst),
        }
    }
}

/// The value or the part that has been fetched, as it should be in a database of the cluster.
fn entry(fetched: &Fetched, database: u32) -> Option<Entry> {
    let (Found::Value(value) | Found::Part(Part { entry: Entry { value, .. }, .. }, _)) =
        &fetched.found
    else {
        return None;
    };
    Some(Entry {
        database,
        key: fetched.key.clone(),
        expiry_ms: fetched.expiry_ms,
        value: value.clone(),
    })
}
