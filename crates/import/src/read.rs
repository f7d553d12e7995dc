//! Shell. Reads keys from the source with ordinary commands, so that its RDB version is irrelevant.
//!
//! Types and sizes are read first, so that neither the source nor the importer buffers a large
//! reply. The reads of a key are not atomic. They need not be: a key that changes between them is
//! in the replication stream, and is read again.

use std::collections::HashSet;

use bytes::Bytes;
use rdb::{Limits, SkipReason, Value};

use crate::connection::command;
use crate::error::Error;
use crate::source::Source;
use crate::summary::{NO_SUCH_DATABASE, has_database};
use crate::wire::Reply;

/// The size of the values that are read together. A larger value is read alone.
const MAX_GROUP_BYTES: usize = 4 << 20;
/// The most hash fields that one command reads or samples.
const MAX_FIELDS: usize = 1_000;
/// The assumed size of a hash if the source does not allow MEMORY USAGE.
const UNKNOWN_HASH_BYTES: usize = 64 << 10;

/// What the source has under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Missing,
    /// Why it does not fit.
    Unsupported(String),
    Value {
        value: Value,
        ttl_ms: Option<u64>,
    },
}

impl From<SkipReason> for Found {
    fn from(reason: SkipReason) -> Self {
        Self::Unsupported(reason.to_string())
    }
}

/// What is known about a key before its value is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// There is no value to read.
    Done(Found),
    /// A string of this length, which is within the limit.
    String(usize),
    /// A hash that takes about this much of the source's memory.
    Hash(usize),
}

impl Probe {
    pub(crate) const fn bytes(&self) -> usize {
        if let Self::String(bytes) | Self::Hash(bytes) = self { *bytes } else { 0 }
    }

    fn of_type(name: &[u8], database: u32, key: &[u8], limits: &Limits) -> Self {
        Self::Done(match name {
            b"none" => Found::Missing,
            _ if !has_database(database) => Found::Unsupported(NO_SUCH_DATABASE.to_owned()),
            _ if key.len() > limits.key_bytes => {
                SkipReason::KeyTooLarge { limit: limits.key_bytes }.into()
            }
            b"string" => return Self::String(0),
            b"hash" => return Self::Hash(UNKNOWN_HASH_BYTES),
            _ => Found::Unsupported(format!("the type {} is not supported", name.escape_ascii())),
        })
    }
}

/// Reads the types and sizes of keys, and divides them into groups for [`fetch`].
pub(crate) async fn probe(
    source: &mut Source,
    database: u32,
    keys: Vec<Bytes>,
) -> Result<Vec<Vec<(Bytes, Probe)>>, Error> {
    let limits = source.settings.limits;
    let commands: Vec<_> = keys.iter().map(|key| (key, command!["TYPE", key.clone()])).collect();
    let mut probes = Vec::new();
    for (key, reply) in keys.iter().zip(source.on_keys(database, &commands).await?) {
        let name = reply.text().ok_or_else(|| Error::unexpected("TYPE", &reply))?;
        probes.push(Probe::of_type(name, database, key, &limits));
    }
    let measure = |(key, probe): (&'_ Bytes, &Probe)| match probe {
        Probe::Done(_) => None,
        Probe::String(_) => Some(command!["STRLEN", key.clone()]),
        Probe::Hash(_) => {
            Some(command!["MEMORY", "USAGE", key.clone(), "SAMPLES", MAX_FIELDS.to_string()])
        }
    };
    let commands: Vec<_> =
        keys.iter().zip(&probes).filter_map(|pair| Some((pair.0, measure(pair)?))).collect();
    let replies = source.on_keys(database, &commands).await?;
    let measured = probes.iter_mut().filter(|probe| !matches!(probe, Probe::Done(_)));
    for (probe, reply) in measured.zip(replies) {
        let size = |size| usize::try_from(size).unwrap_or(usize::MAX);
        *probe = match (&*probe, reply) {
            (Probe::Hash(_), Reply::Integer(bytes)) => Probe::Hash(size(bytes)),
            (Probe::Hash(_), _) => continue,
            (_, Reply::Integer(bytes)) if size(bytes) > limits.string_bytes => {
                Probe::Done(SkipReason::StringTooLarge { limit: limits.string_bytes }.into())
            }
            (_, Reply::Integer(bytes)) => Probe::String(size(bytes)),
            (_, other) => Probe::Done(replaced("STRLEN", &other)?),
        };
    }
    Ok(into_groups(keys.into_iter().zip(probes)))
}

fn into_groups(probes: impl IntoIterator<Item = (Bytes, Probe)>) -> Vec<Vec<(Bytes, Probe)>> {
    let (mut groups, mut room) = (Vec::<Vec<_>>::new(), None::<usize>);
    for (key, probe) in probes {
        room = room.and_then(|room| room.checked_sub(probe.bytes()));
        match groups.last_mut().filter(|_| room.is_some()) {
            Some(group) => group.push((key, probe)),
            None => {
                room = MAX_GROUP_BYTES.checked_sub(probe.bytes());
                groups.push(vec![(key, probe)]);
            }
        }
    }
    groups
}

/// Reads the values and TTLs of a group of keys.
pub(crate) async fn fetch(
    source: &mut Source,
    database: u32,
    group: &[(Bytes, Probe)],
) -> Result<Vec<Found>, Error> {
    let limits = source.settings.limits;
    let mut commands = Vec::new();
    for (key, probe) in group {
        let read = match probe {
            Probe::Done(_) => continue,
            // Unlike GET, this stays bounded if the string has grown since it was measured.
            Probe::String(_) => {
                command!["GETRANGE", key.clone(), "0", limits.string_bytes.to_string()]
            }
            Probe::Hash(bytes) => {
                let count = if *bytes > MAX_GROUP_BYTES { 1 } else { MAX_FIELDS };
                command!["HSCAN", key.clone(), "0", "COUNT", count.to_string()]
            }
        };
        // PTTL comes second, so that it reveals a key that has expired before it was read.
        commands.extend([(key, read), (key, command!["PTTL", key.clone()])]);
    }
    let mut replies = source.on_keys(database, &commands).await?.into_iter();
    let mut all = Vec::new();
    for (key, probe) in group {
        if let Probe::Done(found) = probe {
            all.push(found.clone());
            continue;
        }
        let [reply, ttl] = [(); 2].map(|()| replies.next().unwrap_or(Reply::Null));
        let Reply::Integer(ttl) = ttl else { return Err(Error::unexpected("PTTL", &ttl)) };
        let ttl_ms = u64::try_from(ttl).ok();
        all.push(match (probe, reply) {
            _ if ttl == -2 => Found::Missing,
            (Probe::Hash(_), page) => read_hash(source, database, key, page, ttl_ms).await?,
            (_, Reply::Text(string)) if string.len() <= limits.string_bytes => {
                Found::Value { value: Value::String(string), ttl_ms }
            }
            (_, Reply::Text(_) | Reply::Oversized) => {
                SkipReason::StringTooLarge { limit: limits.string_bytes }.into()
            }
            (_, other) => replaced("GETRANGE", &other)?,
        });
    }
    reject_field_ttls(source, database, group, &mut all).await?;
    Ok(all)
}

/// Continues an HSCAN from its first `page`, until the hash is complete or over the limit.
async fn read_hash(
    source: &mut Source,
    database: u32,
    key: &Bytes,
    mut page: Reply,
    ttl_ms: Option<u64>,
) -> Result<Found, Error> {
    let limit = source.settings.limits.hash_bytes;
    let too_large = || Ok(SkipReason::HashTooLarge { limit }.into());
    let (mut fields, mut names, mut bytes) = (Vec::new(), HashSet::new(), 0);
    loop {
        let [Reply::Text(cursor), Reply::Array(words)] = page.items() else {
            return if page == Reply::Oversized { too_large() } else { replaced("HSCAN", &page) };
        };
        for pair in words.chunks(2) {
            let [Reply::Text(name), Reply::Text(value)] = pair else { return too_large() };
            // HSCAN can return a field twice.
            if names.insert(name.clone()) {
                bytes += name.len() + value.len() + Limits::FIELD_BYTES;
                fields.push((name.clone(), value.clone()));
            }
        }
        match (bytes > limit, cursor == "0", fields.is_empty()) {
            (true, ..) => return too_large(),
            (_, true, true) => return Ok(Found::Missing),
            (_, true, false) => return Ok(Found::Value { value: Value::Hash(fields), ttl_ms }),
            _ => {}
        }
        // Pages grow only as fast as the fields turn out to be small.
        let count = fields.len().clamp(1, MAX_FIELDS).to_string();
        let next = (key, command!["HSCAN", key.clone(), cursor.clone(), "COUNT", count]);
        page = source.on_keys(database, &[next]).await?.pop().unwrap_or(Reply::Null);
    }
}

/// Marks the hashes that have a field with a TTL as unsupported.
async fn reject_field_ttls(
    source: &mut Source,
    database: u32,
    group: &[(Bytes, Probe)],
    all: &mut [Found],
) -> Result<(), Error> {
    let (mut indexes, mut commands) = (Vec::new(), Vec::new());
    for (index, ((key, _), found)) in group.iter().zip(&*all).enumerate() {
        let Found::Value { value: Value::Hash(fields), .. } = found else { continue };
        for fields in fields.chunks(MAX_FIELDS).filter(|_| source.may_have_field_ttls) {
            let mut command = command!["HPTTL", key.clone(), "FIELDS", fields.len().to_string()];
            command.extend(fields.iter().map(|(name, _)| name.clone()));
            indexes.push(index);
            commands.push((key, command));
        }
    }
    for (index, reply) in indexes.into_iter().zip(source.on_keys(database, &commands).await?) {
        match reply {
            Reply::Array(ttls) if ttls.iter().any(|ttl| matches!(ttl, Reply::Integer(0..))) => {
                all[index] = SkipReason::FieldExpiry.into();
            }
            Reply::Array(_) => {}
            _ if reply.is_error("ERR unknown command") => source.may_have_field_ttls = false,
            _ => all[index] = replaced("HPTTL", &reply)?,
        }
    }
    Ok(())
}

/// Handles a failed read. WRONGTYPE means that the key that TYPE saw is gone.
fn replaced(command: &'static str, reply: &Reply) -> Result<Found, Error> {
    if reply.is_error("WRONGTYPE") {
        Ok(Found::Missing)
    } else {
        Err(Error::unexpected(command, reply))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_bounded_and_a_large_value_is_alone() {
        let sizes = [1, MAX_GROUP_BYTES - 1, 0, 1, MAX_GROUP_BYTES + 1, 0, 1];
        let groups = into_groups(sizes.map(|size| (Bytes::new(), Probe::String(size))));
        assert_eq!(groups.iter().map(Vec::len).collect::<Vec<_>>(), [3, 1, 1, 2]);
    }
}
