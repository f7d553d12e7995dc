//! Shell. Looks up keys in a cluster that may be in use, and compares them with their source.

mod difference;
mod probes;

use std::collections::BTreeMap;

use bytes::Bytes;
use rdb::{Entry, Value};
use resp::redis::DataType;
use resp::{Command, Value as Reply};
use ring::DatabaseSet;

pub use self::difference::Difference;
use self::difference::{Lifetime, classify, compare_values, conclude};
pub use self::probes::Piece;
use self::probes::{Expected, lifetime};
pub(crate) use self::probes::{lengths, outlasts};
use crate::{Cluster, Error, KeyPatterns};

/// A request that compares values ends at this size, which every router accepts.
const MAX_REQUEST_BYTES: usize = 256 << 10;
/// The status of a pipeline whose replies exceed the router's limit.
const REPLIES_TOO_LARGE: u16 = 422;

impl Cluster {
    /// Returns how each piece differs from its key in the cluster.
    pub async fn compare(&self, pieces: &[Piece<'_>]) -> Result<Vec<Option<Difference>>, Error> {
        let now_ms = self.now_ms().await?;
        let (mut commands, mut expectations) = (Vec::new(), Vec::new());
        for piece in pieces {
            let (probes, expected): (Vec<_>, Vec<_>) = piece.probes(now_ms).into_iter().unzip();
            // This comes last, so that it reveals a key that has expired before it was read.
            let probes = probes.into_iter().chain([piece.command("PEXPIRETIME", &[])]);
            commands.extend(probes.map(|probe| (piece.entry.database, probe)));
            expectations.push(expected);
        }
        let mut replies = self.read(commands).await?.into_iter();
        let now_ms = self.now_ms().await?;
        let (mut findings, mut dumps) = (Vec::new(), Vec::new());
        for (piece, expected) in pieces.iter().zip(expectations) {
            let (mut in_value, mut needs_dump) = (None, has_unprobed_state(&piece.entry.value));
            for (expected, reply) in expected.iter().zip(&mut replies) {
                let found = expected.compare(&reply, now_ms);
                if found == Some(Difference::Value) {
                    needs_dump = in_value < found && may_be_expiring(piece, expected, &reply);
                }
                in_value = in_value.max(found);
            }
            let needs_dump = needs_dump && piece.offset.is_none();
            dumps.extend(needs_dump.then(|| (piece.entry.database, piece.command("DUMP", &[]))));
            let in_cluster = key_lifetime(&replies.next().unwrap_or(Reply::Null))?;
            findings.push((in_value, needs_dump, in_cluster));
        }
        let mut dumps = self.read(dumps).await?.into_iter();
        let mut differences = Vec::new();
        for (Piece { entry, .. }, (mut in_value, needs_dump, in_cluster)) in
            pieces.iter().zip(findings)
        {
            // DUMP refuses a collection that is larger than the cluster's limit on values.
            if needs_dump && let Some(stored) = dumps.next().as_ref().and_then(decode) {
                in_value = compare_values(&entry.value, Some(&stored), now_ms);
            }
            differences.push(conclude(entry, in_value, in_cluster, now_ms));
        }
        Ok(differences)
    }

    /// Like [`Self::compare`], for keys of a database that the source lacks.
    pub async fn compare_absent(
        &self,
        database: u32,
        keys: impl Iterator<Item = &Bytes>,
    ) -> Result<Vec<Option<Difference>>, Error> {
        let commands = keys.map(|key| (database, Command::new(&[&b"PEXPIRETIME"[..], key])));
        let (replies, now_ms) = (self.read(commands.collect()).await?, self.now_ms().await?);
        let compare = |reply| Ok(classify(Lifetime::Absent, key_lifetime(reply)?, false, now_ms));
        replies.iter().map(compare).collect()
    }

    /// Returns whether the key of each entry exists.
    pub(crate) async fn have(&self, entries: &[&Entry]) -> Result<Vec<bool>, Error> {
        let exists = |it: &&Entry| (it.database, Command::new(&[&b"EXISTS"[..], &it.key]));
        let replies = self.read(entries.iter().map(exists).collect()).await?;
        let count =
            |reply: Reply| reply.as_integer().ok_or_else(|| Error::invalid(format!("{reply:?}")));
        replies.into_iter().map(|reply| Ok(count(reply)? > 0)).collect()
    }

    /// Returns the type of a key and its length, which for a JSON document is in bytes.
    pub(crate) async fn measure(&self, database: u8, key: &[u8]) -> Result<Option<Size>, Error> {
        let call = |name: &str| self.call(database, Command::new(&[name.as_bytes(), key]));
        let name = call("TYPE").await?;
        let Some(data_type) = name.as_bytes().and_then(|it| DataType::parse(it)) else {
            return Ok(None);
        };
        // A client may have replaced the key meanwhile.
        let length = match data_type.length_command() {
            Some(name) => call(name).await.ok().and_then(|it| it.as_integer()?.try_into().ok()),
            None => call("DUMP").await.ok().and_then(|it| Some(decode(&it)?.n_bytes() as u64)),
        };
        Ok(length.map(|length| Size { data_type, length }))
    }

    /// Returns the selected keys of one page of a database, and the cursor of the next page.
    pub async fn scan(
        &self,
        database: u32,
        cursor: Bytes,
        only: &KeyPatterns,
    ) -> Result<(Vec<Bytes>, Option<Bytes>), Error> {
        let reply = self.call(number(database)?, Command::new(&only.scan_command(cursor))).await?;
        let Some([Reply::Bulk(Some(next)), Reply::Array(Some(keys))]) = reply.as_slice() else {
            return Err(Error::invalid(format!("SCAN returned {reply:?}")));
        };
        let keys = keys.iter().filter_map(Reply::as_bytes).cloned().collect();
        Ok((only.filter(keys)?, (next != "0").then(|| next.clone())))
    }

    /// Finds a selected key in these databases.
    pub async fn find_key(
        &self,
        databases: DatabaseSet,
        only: &KeyPatterns,
    ) -> Result<Option<(u32, Bytes)>, Error> {
        for database in (databases - self.empty_among(databases).await?).iter().map(u32::from) {
            let mut next = Some(Bytes::from("0"));
            while let Some(cursor) = next {
                let mut keys;
                (keys, next) = self.scan(database, cursor, only).await?;
                if let Some(key) = keys.pop() {
                    return Ok(Some((database, key)));
                }
            }
        }
        Ok(None)
    }

    /// Runs read commands, each in its database, and returns the replies in the same order.
    async fn read(&self, commands: Vec<(u32, Command)>) -> Result<Vec<Reply>, Error> {
        let databases = Vec::from_iter(commands.iter().map(|(database, _)| *database));
        let mut grouped = BTreeMap::<u32, Vec<Command>>::new();
        for (database, command) in commands {
            grouped.entry(database).or_default().push(command);
        }
        let mut replies = BTreeMap::new();
        for (database, commands) in grouped {
            replies.insert(database, self.read_in(number(database)?, &commands).await?.into_iter());
        }
        Ok(databases.iter().filter_map(|it| replies.get_mut(it)?.next()).collect())
    }

    /// Halves a request until it and its replies fit. The cluster's values may be much larger than
    /// those of the source. A reply that does not fit alone is null.
    async fn read_in(&self, database: u8, commands: &[Command]) -> Result<Vec<Reply>, Error> {
        let (mut replies, mut pending) = (Vec::new(), vec![commands]);
        while let Some(commands) = pending.pop() {
            let n_bytes: usize = commands.iter().map(|it| it.raw().len()).sum();
            let (first, second) = commands.split_at(commands.len() / 2);
            if n_bytes > MAX_REQUEST_BYTES && !first.is_empty() {
                pending.extend([second, first]);
                continue;
            }
            match self.pipeline(database, commands).await {
                Err(Error::Refused(problem)) if problem.status == REPLIES_TOO_LARGE => {
                    match first {
                        [] => replies.push(Reply::Null),
                        _ => pending.extend([second, first]),
                    }
                }
                result => replies.extend(result?),
            }
        }
        Ok(replies)
    }
}

/// Whether the probes of a value leave something out.
const fn has_unprobed_state(value: &Value) -> bool {
    matches!(value, Value::Stream(_) | Value::Json(_))
}

/// Whether the unexpected length of a hash may come from fields that expire a little later in the
/// cluster than at the source.
fn may_be_expiring(piece: &Piece<'_>, expected: &Expected, reply: &Reply) -> bool {
    piece.entry.value.data_type() == DataType::Hash
        && matches!(expected, Expected::Length(_))
        && reply.as_integer().is_some_and(|length| length <= 2 * rdb::MAX_PART_ELEMENTS as i64)
}

fn key_lifetime(reply: &Reply) -> Result<Lifetime, Error> {
    lifetime(reply).ok_or_else(|| Error::invalid(format!("PEXPIRETIME returned {reply:?}")))
}

fn decode(dump: &Reply) -> Option<Value> {
    let limits = rdb::Limits { string_bytes: resp::MAX_BULK_BYTES, ..rdb::Limits::default() };
    rdb::payload::decode(dump.as_bytes()?, &limits).ok()
}

fn number(database: u32) -> Result<u8, Error> {
    u8::try_from(database).map_err(|_| Error::invalid("no such database"))
}

/// The type and the length of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    /// The type.
    pub data_type: DataType,
    /// The bytes of a string or a JSON document, or the elements of a collection.
    pub length: u64,
}
