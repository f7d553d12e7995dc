//! Shell. Reads the cluster's side of a comparison with a server.

use std::collections::BTreeMap;
use std::time::Duration;

use bulk::Cluster;
use bytes::Bytes;
use rdb::{HashField, Limits, StreamItem, Value};
use resp::{Command, Value as Reply};
use tokio::time::timeout;

use crate::error::Error;
use crate::read::{Fetched, Found, length_command};
use crate::source::{BATCH_KEYS, Source};
use crate::wire;

/// A TTL is copied as the time that remains, so expiry times differ by the latency of the copy.
const MAX_EXPIRY_DIFFERENCE_MS: u64 = 2_000;
/// A key that has no more time left on one side may have expired on the other.
const EXPIRY_MARGIN_MS: u64 = 10_000;
/// A longer DBSIZE would run into the timeout of its request.
const MAX_DBSIZE_TIME: Duration = Duration::from_secs(25);

/// How a key in the cluster differs from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Difference {
    /// Only in when it expires, which can happen without a write.
    Expiry,
    Missing,
    Extra,
    Value,
}

impl Difference {
    pub(crate) fn describe(self, database: u32, key: &Bytes) -> String {
        let what = match self {
            Self::Expiry => "has another TTL at the source",
            Self::Missing => "is only at the source",
            Self::Extra => "is only in the cluster",
            Self::Value => "has another value at the source",
        };
        format!("key {} of database {database} {what}", bulk::escape_key(key))
    }
}

/// How long a key exists on one side.
#[derive(Clone, Copy, Debug)]
enum Lifetime {
    Absent,
    /// Until this time, in Unix milliseconds.
    Until(u64),
    Forever,
}

/// Returns one page of the cluster's keys, and the cursor of the next page if there is one.
pub(crate) async fn scan(
    cluster: &Cluster,
    database: u32,
    cursor: &[u8],
) -> Result<(Vec<Bytes>, Option<Bytes>), Error> {
    let scan = Command::new(&[b"SCAN", cursor, b"COUNT", BATCH_KEYS.to_string().as_bytes()]);
    let replies = run(cluster, database, &[scan]).await?;
    if let Some([Reply::Bulk(Some(next)), keys]) = replies.first().and_then(Reply::as_slice)
        && let Some(keys) = keys.as_slice()
    {
        let keys = keys.iter().filter_map(Reply::as_bytes).cloned().collect();
        return Ok((keys, (next != "0").then(|| next.clone())));
    }
    Err(invalid(&format!("SCAN returned {replies:?}")))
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
        (keys, next) = scan(cluster, database, &cursor).await?;
        n_keys += keys.len() as u64;
    }
    Ok(n_keys)
}

/// Returns those keys of the source's `database` that differ in the cluster. Of a collection of
/// several parts, it compares the length and, in a list, the first element. A change at either end
/// of a queue shows in these.
pub(crate) async fn differences(
    cluster: &Cluster,
    source: &mut Source,
    database: u32,
    mut batch: Vec<Fetched>,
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
    for fetched in batch {
        let mut outline = async |value: &Value| {
            is_same_outline(cluster, source, database, &fetched.key, value).await
        };
        let now_ms = cluster.now_ms().await?;
        let unless = |is_same: bool| (!is_same).then_some(Difference::Value);
        let in_value = match &fetched.found {
            Found::Value(value) => match replies.next() {
                // DUMP refuses a collection that is larger than the cluster's limit on values.
                Some(Reply::Error(_)) => unless(outline(value).await?),
                dump => compare_dump(value, &dump.unwrap_or(Reply::Null), &limits, now_ms),
            },
            Found::Part(first, _) => unless(outline(&first.entry.value).await?),
            Found::Missing | Found::Unsupported(_) => Some(Difference::Value),
        };
        let at_source = match fetched.found {
            Found::Missing | Found::Unsupported(_) => Lifetime::Absent,
            _ => fetched.expiry_ms.map_or(Lifetime::Forever, Lifetime::Until),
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
            Some(Difference::Expiry) => in_value,
            _ => classify(at_source, in_cluster, in_value.is_none(), now_ms),
        };
        different.extend(difference.map(|difference| (fetched, difference)));
    }
    Ok(different)
}

fn classify(
    at_source: Lifetime,
    in_cluster: Lifetime,
    is_same_value: bool,
    now_ms: u64,
) -> Option<Difference> {
    use Lifetime::{Absent, Forever, Until};
    let is_soon = |expiry_ms: u64| expiry_ms.saturating_sub(now_ms) <= EXPIRY_MARGIN_MS;
    match (at_source, in_cluster) {
        (Absent, Absent) => None,
        (Forever, Forever) if is_same_value => None,
        (Until(a), Until(b)) if is_same_value => {
            (a.abs_diff(b) > MAX_EXPIRY_DIFFERENCE_MS).then_some(Difference::Expiry)
        }
        (Until(a), Until(b)) if is_soon(a.max(b)) => Some(Difference::Expiry),
        (Absent, Until(end)) | (Until(end), Absent) if is_soon(end) => Some(Difference::Expiry),
        (Absent, _) => Some(Difference::Extra),
        (_, Absent) => Some(Difference::Missing),
        _ => Some(Difference::Value),
    }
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

/// Compares the source's value with the cluster's reply to DUMP.
fn compare_dump(value: &Value, dump: &Reply, limits: &Limits, now_ms: u64) -> Option<Difference> {
    let dumped = dump.as_bytes().and_then(|payload| rdb::payload::decode(payload, limits).ok());
    let sides = [Some(value), dumped.as_ref()];
    if !sides.iter().any(|side| matches!(side, Some(Value::ExpiringHash(_)))) {
        let is_same = dumped.is_some_and(|it| normalized(it) == normalized(value.clone()));
        return (!is_same).then_some(Difference::Value);
    }
    let [at_source, in_cluster] = sides.map(fields_of);
    if at_source.is_empty() {
        return Some(Difference::Value);
    }
    let lifetime = |field: Option<&HashField>| {
        field.map_or(Lifetime::Absent, |it| it.expiry_ms.map_or(Lifetime::Forever, Lifetime::Until))
    };
    let mut worst = None;
    for name in at_source.keys().chain(in_cluster.keys()) {
        let [one, other] = [&at_source, &in_cluster].map(|fields| fields.get(name));
        let is_same_value = one.map(|it| &it.value) == other.map(|it| &it.value);
        match classify(lifetime(one), lifetime(other), is_same_value, now_ms) {
            None => {}
            Some(Difference::Expiry) => worst = Some(Difference::Expiry),
            Some(_) => return Some(Difference::Value),
        }
    }
    worst
}

/// The fields of a hash by name. Any other value has none.
fn fields_of(value: Option<&Value>) -> BTreeMap<Bytes, HashField> {
    let fields = match value {
        Some(Value::Hash(fields)) => fields.iter().cloned().map(HashField::from).collect(),
        Some(Value::ExpiringHash(fields)) => fields.clone(),
        _ => Vec::new(),
    };
    fields.into_iter().map(|field| (field.name.clone(), field)).collect()
}

/// Sorts what has no order. Leaves out a stream's consumers and the times and counts of its
/// deliveries, which Redis changes without telling its replicas.
fn normalized(mut value: Value) -> Value {
    match &mut value {
        Value::String(_) | Value::List(_) | Value::Json(_) => {}
        Value::Hash(fields) => fields.sort_unstable(),
        Value::ExpiringHash(fields) => fields.sort_unstable(),
        Value::Set(members) => members.sort_unstable(),
        Value::SortedSet(members) => members.sort_unstable_by(|a, b| a.0.cmp(&b.0)),
        Value::Stream(items) => {
            items.retain(|it| {
                !matches!(it, StreamItem::Pending { .. } | StreamItem::Consumer { .. })
            });
            items.sort_unstable();
        }
    }
    value
}

async fn run(cluster: &Cluster, database: u32, commands: &[Command]) -> Result<Vec<Reply>, Error> {
    let database = u8::try_from(database).map_err(|_| invalid("no such database"))?;
    Ok(cluster.pipeline(database, commands).await?)
}

fn invalid(cause: &str) -> Error {
    bulk::Error::InvalidResponse(cause.to_owned()).into()
}

#[cfg(test)]
mod tests {
    use super::Lifetime::{Absent, Forever, Until};
    use super::*;

    #[test]
    fn the_order_of_fields_is_not_a_difference() {
        let hash = |names: [&'static str; 2]| {
            Value::Hash(names.map(|name| (Bytes::from(name), Bytes::from("v"))).into())
        };
        let dump = Reply::Bulk(rdb::payload::encode(&hash(["a", "b"])).ok());
        let compare = |names| compare_dump(&hash(names), &dump, &Limits::default(), 0);
        assert_eq!(compare(["b", "a"]), None);
        assert_eq!(compare(["a", "c"]), Some(Difference::Value));
    }

    #[test]
    fn the_ttls_of_fields_are_compared_like_those_of_keys() {
        let hash = |expiry_ms| {
            Value::ExpiringHash(vec![HashField { name: "a".into(), value: "v".into(), expiry_ms }])
        };
        let dump = |expiry_ms| Reply::Bulk(rdb::payload::encode(&hash(expiry_ms)).ok());
        for (at_source, in_cluster, expected) in [
            (Some(1), dump(Some(1 + MAX_EXPIRY_DIFFERENCE_MS)), None),
            (Some(1), dump(Some(2 + MAX_EXPIRY_DIFFERENCE_MS)), Some(Difference::Expiry)),
            (Some(EXPIRY_MARGIN_MS), Reply::Bulk(None), Some(Difference::Expiry)),
            (Some(EXPIRY_MARGIN_MS + 1), Reply::Bulk(None), Some(Difference::Value)),
            (Some(1), dump(None), Some(Difference::Value)),
        ] {
            let found = compare_dump(&hash(at_source), &in_cluster, &Limits::default(), 0);
            assert_eq!(found, expected, "{at_source:?} and {in_cluster:?}");
        }
    }

    #[test]
    fn latency_and_expiry_are_told_apart_from_writes() {
        let soon = Until(EXPIRY_MARGIN_MS);
        let later = Until(EXPIRY_MARGIN_MS + 1);
        for (at_source, in_cluster, is_same_value, expected) in [
            (Absent, Absent, false, None),
            (Forever, Forever, true, None),
            (Until(0), Until(MAX_EXPIRY_DIFFERENCE_MS), true, None),
            (Until(0), Until(MAX_EXPIRY_DIFFERENCE_MS + 1), true, Some(Difference::Expiry)),
            (Absent, soon, false, Some(Difference::Expiry)),
            (soon, Absent, false, Some(Difference::Expiry)),
            (Absent, later, false, Some(Difference::Extra)),
            (later, Absent, false, Some(Difference::Missing)),
            (soon, later, false, Some(Difference::Value)),
            (soon, Forever, true, Some(Difference::Value)),
            (Forever, Forever, false, Some(Difference::Value)),
        ] {
            let found = classify(at_source, in_cluster, is_same_value, 0);
            assert_eq!(found, expected, "{at_source:?} and {in_cluster:?}");
        }
    }
}
