//! Shell. Reads the cluster's side of a comparison with the source.

use bulk::{Cluster, Write};
use bytes::Bytes;
use rdb::{Entry, Limits, StreamItem, Value};
use resp::{Command, Value as Reply};

use crate::error::Error;
use crate::source::BATCH_KEYS;

/// A TTL is copied as the time that remains, so expiry times differ by the latency of the copy.
const MAX_EXPIRY_DIFFERENCE_MS: u64 = 2_000;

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

/// Removes the writes that would not change the cluster.
pub(crate) async fn retain_different(
    cluster: &Cluster,
    database: u32,
    limits: &Limits,
    writes: &mut Vec<Write>,
) -> Result<(), Error> {
    let mut commands = Vec::new();
    for write in &*writes {
        if let Write::Replace(Entry { key, .. }) = write {
            commands.extend([&b"DUMP"[..], b"PEXPIRETIME"].map(|name| Command::new(&[name, key])));
        }
    }
    let replies = run(cluster, database, &commands).await?;
    let mut replies = replies.chunks(2);
    writes.retain(|write| match write {
        Write::Replace(entry) => !replies.next().is_some_and(|it| is_same(entry, it, limits)),
        _ => true,
    });
    Ok(())
}

/// Compares an entry with the replies to DUMP and PEXPIRETIME.
fn is_same(entry: &Entry, replies: &[Reply], limits: &Limits) -> bool {
    let [Reply::Bulk(Some(payload)), Reply::Integer(expiry_ms)] = replies else { return false };
    let is_same_expiry = match (entry.expiry_ms, u64::try_from(*expiry_ms).ok()) {
        (Some(a), Some(b)) => a.abs_diff(b) <= MAX_EXPIRY_DIFFERENCE_MS,
        (a, b) => a == b,
    };
    let found = rdb::payload::decode(payload, limits);
    is_same_expiry && found.is_ok_and(|found| normalized(found) == normalized(entry.value.clone()))
}

/// Sorts what has no order, and clears the times in a stream, which are copied as idle times.
fn normalized(mut value: Value) -> Value {
    match &mut value {
        Value::String(_) | Value::List(_) | Value::SortedSet(_) => {}
        Value::Hash(fields) => fields.sort_unstable(),
        Value::Set(members) => members.sort_unstable(),
        Value::Stream(items) => {
            for item in &mut *items {
                if let StreamItem::Pending { delivered_ms: time, .. }
                | StreamItem::Consumer { seen_ms: time, .. } = item
                {
                    *time = 0;
                }
            }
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
    use super::*;

    #[test]
    fn field_order_and_latency_are_not_differences() {
        let hash = |names: [&'static str; 2]| {
            Value::Hash(names.map(|name| (Bytes::from(name), Bytes::from("v"))).into())
        };
        let entry =
            Entry { database: 0, key: "k".into(), expiry_ms: Some(9), value: hash(["a", "b"]) };
        let matches = |value: Value, expiry_ms: i64| {
            let dump = Reply::Bulk(rdb::payload::encode(&value).ok());
            is_same(&entry, &[dump, Reply::Integer(expiry_ms)], &Limits::default())
        };
        let latest = 9 + MAX_EXPIRY_DIFFERENCE_MS as i64;
        assert!(matches(hash(["b", "a"]), latest));
        assert!(!matches(hash(["a", "b"]), latest + 1));
        assert!(!matches(hash(["a", "b"]), -1));
        assert!(!matches(hash(["a", "c"]), 9));
    }
}
