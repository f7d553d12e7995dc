//! Shell. Reads the cluster's side of a comparison with a server.

use std::time::Duration;

use bulk::{Cluster, KeyPatterns};
use bytes::Bytes;
use rdb::{Entry, Part, Value};
use resp::{Command, Value as Reply};
use ring::DatabaseSet;
use tokio::time::timeout;

use crate::difference::{Difference, Lifetime, classify, compare_values};
use crate::elements::Stored;
use crate::error::Error;
use crate::read::{Fetched, Found, length_command};
use crate::source::{Source, scan_command};
use crate::wire;

/// A longer DBSIZE would run into the timeout of its request.
const MAX_DBSIZE_TIME: Duration = Duration::from_secs(25);

/// How much of a collection of several parts is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The length and, in a list, the first element. A change at either end of a queue shows in
    /// these.
    Outline,
    /// Every element. This uses up the value that has been fetched, unless its outline differs.
    Elements,
}

/// Returns the selected keys of one page of the cluster, and the cursor of the next page, if any.
pub(crate) async fn scan(
    cluster: &Cluster,
    database: u32,
    cursor: Bytes,
    only: &KeyPatterns,
) -> Result<(Vec<Bytes>, Option<Bytes>), Error> {
    let scan = Command::new(&scan_command(cursor, only));
    let replies = run(cluster, database, &[scan]).await?;
    if let Some([Reply::Bulk(Some(next)), keys]) = replies.first().and_then(Reply::as_slice)
        && let Some(keys) = keys.as_slice()
    {
        let keys = keys.iter().filter_map(Reply::as_bytes).cloned().collect();
        return Ok((only.filter(keys)?, (next != "0").then(|| next.clone())));
    }
    Err(invalid(&format!("SCAN returned {replies:?}")))
}

/// Finds a selected key in the cluster's databases.
pub(crate) async fn find_key(
    cluster: &Cluster,
    databases: DatabaseSet,
    only: &KeyPatterns,
) -> Result<Option<(u32, Bytes)>, Error> {
    for database in (databases - cluster.empty_among(databases).await?).iter().map(u32::from) {
        let mut next = Some(Bytes::from("0"));
        while let Some(cursor) = next {
            let mut keys;
            (keys, next) = scan(cluster, database, cursor, only).await?;
            if let Some(key) = keys.pop() {
                return Ok(Some((database, key)));
            }
        }
    }
    Ok(None)
}

/// Fails if the cluster's databases have a key that the patterns select.
pub(crate) async fn require_no_key(
    cluster: &Cluster,
    databases: DatabaseSet,
    only: &KeyPatterns,
) -> Result<(), Error> {
    let found = find_key(cluster, databases, only).await?;
    found.map_or(Ok(()), |(database, key)| Err(Error::PatternInUse { database, key }))
}

/// Counts the keys in one of the cluster's databases. INFO would only estimate them.
pub(crate) async fn count(cluster: &Cluster, database: u32) -> Result<u64, Error> {
    let commands = [Command::new(&["DBSIZE"])];
    if let Ok(replies) = timeout(MAX_DBSIZE_TIME, run(cluster, database, &commands)).await
        && let [Reply::Integer(n_keys)] = replies?[..]
    {
        return Ok(n_keys.unsigned_abs());
    }
    let mut n_keys = 0;
    let mut next = Some(Bytes::from("0"));
    while let Some(cursor) = next {
        let keys;
        (keys, next) = scan(cluster, database, cursor, &KeyPatterns::default()).await?;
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
    let limits = source.settings.limits;
    batch.retain(|it| it.key.len() <= limits.key_bytes);
    let mut commands = Vec::new();
    for Fetched { key, found, .. } in &batch {
        if let Found::Value(_) = found {
            commands.push(Command::new(&[&b"DUMP"[..], key]));
        }
        // This comes second, so that it reveals a key that has expired before it was read.
        commands.push(Command::new(&[&b"PEXPIRETIME"[..], key]));
    }
    let mut replies = run(cluster, target, &commands).await?.into_iter();
    let mut different = Vec::new();
    for mut fetched in batch {
        let Fetched { key, found, expiry_ms } = &mut fetched;
        let now_ms = cluster.now_ms().await?;
        let at_source = match found {
            Found::Missing | Found::Unsupported(_) => Lifetime::Absent,
            _ => expiry_ms.map_or(Lifetime::Forever, Lifetime::Until),
        };
        let dump = if let Found::Value(_) = found { replies.next() } else { None };
        let in_value = match (&*found, dump) {
            (Found::Missing | Found::Unsupported(_), _) => Some(Difference::Value),
            // DUMP refuses a collection that is larger than the cluster's limit on values.
            (Found::Value(start), Some(Reply::Error(_)))
            | (Found::Part(Part { entry: Entry { value: start, .. }, .. }, _), _) => {
                if !is_same_outline(cluster, source, database, key, start).await? {
                    Some(Difference::Value)
                } else if depth == Depth::Elements {
                    let stored = Stored { cluster, database: number(target)?, key };
                    stored.compare(source, std::mem::replace(found, Found::Missing)).await?
                } else {
                    None
                }
            }
            (Found::Value(value), dump) => {
                let decode = |dump: Reply| rdb::payload::decode(dump.as_bytes()?, &limits).ok();
                compare_values(value, dump.and_then(decode).as_ref(), now_ms)
            }
        };
        let in_cluster = match replies.next() {
            Some(Reply::Integer(-2)) => Lifetime::Absent,
            Some(Reply::Integer(ms)) => {
                u64::try_from(ms).map_or(Lifetime::Forever, Lifetime::Until)
            }
            other => return Err(invalid(&format!("PEXPIRETIME returned {other:?}"))),
        };
        let difference = match in_value {
            // If the last field has expired on one side, so has the key.
            Some(Difference::Expiry | Difference::Ttl) => in_value,
            _ => classify(at_source, in_cluster, in_value.is_none(), cluster.now_ms().await?),
        };
        different.extend(difference.map(|difference| (fetched, difference)));
    }
    Ok(different)
}

/// Compares the length of a large collection, and the head of a list, given the first elements.
async fn is_same_outline(
    cluster: &Cluster,
    source: &mut Source,
    database: u32,
    key: &Bytes,
    start: &Value,
) -> Result<bool, Error> {
    let Some(target) = source.settings.target(database) else { return Ok(false) };
    let Some(length) = length_command(key, start) else { return Ok(false) };
    let mut commands = vec![Command::new(&length)];
    let replies = source.on_keys(database, &[(key, length)]).await?;
    let [wire::Reply::Integer(length)] = replies[..] else { return Ok(false) };
    let mut expected = vec![Reply::Integer(length)];
    if let Value::List(elements) = start {
        commands.push(Command::new(&[&b"LINDEX"[..], key, b"0"]));
        expected.push(Reply::Bulk(elements.first().cloned()));
    }
    Ok(run(cluster, target, &commands).await? == expected)
}

async fn run(cluster: &Cluster, database: u32, commands: &[Command]) -> Result<Vec<Reply>, Error> {
    Ok(cluster.pipeline(number(database)?, commands).await?)
}

fn number(database: u32) -> Result<u8, Error> {
    u8::try_from(database).map_err(|_| invalid("no such database"))
}

fn invalid(cause: &str) -> Error {
    bulk::Error::InvalidResponse(cause.to_owned()).into()
}
