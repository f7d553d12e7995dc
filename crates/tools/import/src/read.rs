//! Shell. Reads keys from the source with ordinary commands, so that its RDB version is irrelevant.
//!
//! Redis counts its reply buffers towards `maxmemory`, and evicts keys to make room for them. So
//! types and sizes are read first, and keys share a pipeline only if their replies are known to be
//! small. Any other collection is read alone, in pages that start with one element.

use std::collections::VecDeque;

use bytes::Bytes;
use rdb::{Entry, HashField, Item, MAX_FIELD_EXPIRY_MS, Part, SkipReason, Value};
use resp::redis::{DataType, ErrorKind};
use tokio::time::Instant;

use crate::connection::{Command, Settings, command};
use crate::document;
use crate::error::Error;
use crate::pager::{Failure, MAX_PAGE_ELEMENTS, Pager};
use crate::source::Source;
use crate::summary::NO_SUCH_DATABASE;
use crate::wire::Reply;

/// The size of the values that are read together. A larger value is read alone.
const MAX_GROUP_BYTES: usize = 4 << 20;
/// Groups are read until their values have this size, so that small ones share a write.
const MIN_BATCH_BYTES: usize = 1 << 20;
/// How much larger than its memory a list, stream or document is assumed to be at most. LZF
/// compresses a list by a factor of up to 88, the 100 entries in a node of a stream share their
/// field names, and equal strings in documents are stored once.
const MAX_COMPRESSION_RATIO: usize = 100;

/// Keys whose values are yet to be read, in groups that share a pipeline.
pub(crate) type Groups = VecDeque<Vec<(Bytes, Probe)>>;

/// What the source has under a key.
#[derive(Debug)]
pub(crate) enum Found {
    Missing,
    /// Why it does not fit.
    Unsupported(String),
    Value(Value),
    /// A part of a large collection. Unless it is the last, [`Parts::next`] reads another.
    Part(Part, Box<Parts>),
}

/// The rest of a collection.
#[derive(Debug)]
pub(crate) struct Parts {
    database: u32,
    pager: Pager,
    clock: Clock,
}

/// The cluster's clock. TTLs and idle times count from it, so that skew between the two sides is
/// harmless.
#[derive(Clone, Copy, Debug)]
struct Clock {
    unix_ms: u64,
    read_at: Instant,
}

impl Clock {
    fn now_ms(self) -> u64 {
        self.unix_ms.saturating_add(self.read_at.elapsed().as_millis() as u64)
    }
}

impl Found {
    pub(crate) fn n_bytes(&self) -> usize {
        match self {
            Self::Missing | Self::Unsupported(_) => 0,
            Self::Value(value) => value.n_bytes(),
            Self::Part(part, _) => part.entry.value.n_bytes(),
        }
    }

    /// Applies the replies of HPTTL for the fields of a hash.
    fn add_field_ttls(&mut self, ttls: &[Reply], now_ms: u64) {
        // The offsets of later parts count a field that has vanished, so it stays, as expired.
        const VANISHED_MS: u64 = 1;
        let is_whole = matches!(self, Self::Value(_));
        let (Self::Value(value) | Self::Part(Part { entry: Entry { value, .. }, .. }, _)) = self
        else {
            return;
        };
        let Value::Hash(plain) = value else { return };
        if ttls.len() != plain.len() || ttls.iter().all(|ttl| matches!(ttl, Reply::Integer(-1))) {
            return;
        }
        let fields = plain.drain(..).zip(ttls).filter_map(|((name, value), ttl)| {
            let expiry_ms = match *ttl {
                Reply::Integer(-2) if is_whole => return None,
                Reply::Integer(-2) => Some(VANISHED_MS),
                Reply::Integer(ttl @ 0..) => {
                    Some(now_ms.saturating_add(ttl.unsigned_abs()).min(MAX_FIELD_EXPIRY_MS))
                }
                _ => None,
            };
            Some(HashField { name, value, expiry_ms })
        });
        *value = Value::ExpiringHash(fields.collect()).simplified();
        if value.n_elements() == 0 {
            *self = Self::Missing;
        }
    }

    /// Skips to the last part of a collection, to find out whether all of it fits, and its size.
    pub(crate) async fn read_to_end(mut self, source: &mut Source) -> Result<(Self, usize), Error> {
        let mut n_bytes = self.n_bytes();
        while let Self::Part(Part { is_last: false, .. }, parts) = self {
            self = parts.next(source).await?;
            n_bytes = n_bytes.saturating_add(self.n_bytes());
        }
        Ok((self, n_bytes))
    }
}

impl From<SkipReason> for Found {
    fn from(reason: SkipReason) -> Self {
        Self::Unsupported(reason.to_string())
    }
}

/// What is known about a key before its value is read.
#[derive(Debug)]
pub(crate) enum Probe {
    /// There is no value to read.
    Done(Found),
    /// A string of this length, which is within the limit.
    String(usize),
    /// A collection of the type of this empty one, with its MEMORY USAGE if the source allows that.
    Collection(Value, Option<usize>),
    /// A JSON document, likewise with its MEMORY USAGE.
    Document(Option<usize>),
}

impl Probe {
    /// The largest size that the value is expected to have in a reply.
    const fn max_bytes(&self) -> usize {
        match self {
            Self::Done(_) => 0,
            Self::Collection(_, None) | Self::Document(None) => usize::MAX,
            Self::Collection(Value::List(_) | Value::Stream(_), Some(bytes))
            | Self::Document(Some(bytes)) => bytes.saturating_mul(MAX_COMPRESSION_RATIO),
            Self::String(bytes) | Self::Collection(_, Some(bytes)) => *bytes,
        }
    }

    fn of_type(name: &[u8], database: u32, key: &[u8], settings: &Settings) -> Self {
        let limits = settings.limits;
        let unsupported = |reason| Self::Done(Found::Unsupported(reason));
        match DataType::parse(name) {
            None if name == b"none" => Self::Done(Found::Missing),
            _ if settings.target(database).is_none() => unsupported(NO_SUCH_DATABASE.to_owned()),
            _ if key.len() > limits.key_bytes => {
                Self::Done(SkipReason::KeyTooLarge { limit: limits.key_bytes }.into())
            }
            Some(DataType::String) => Self::String(0),
            Some(DataType::Json) => Self::Document(None),
            Some(collection) => Self::Collection(Value::empty(collection), None),
            None => unsupported(format!("the type {} is not supported", name.escape_ascii())),
        }
    }
}

/// Reads the types and sizes of keys, and divides them into groups for [`fetch`].
pub(crate) async fn probe(
    source: &mut Source,
    database: u32,
    keys: Vec<Bytes>,
) -> Result<Groups, Error> {
    let limits = source.settings.limits;
    let commands: Vec<_> = keys.iter().map(|key| (key, command!["TYPE", key.clone()])).collect();
    let mut probes = Vec::new();
    for (key, reply) in keys.iter().zip(source.on_keys(database, &commands).await?) {
        let name = reply.text().ok_or_else(|| Error::unexpected("TYPE", &reply))?;
        probes.push(Probe::of_type(name, database, key, &source.settings));
    }
    let measure = |(key, probe): (&'_ Bytes, &Probe)| match probe {
        Probe::Done(_) => None,
        Probe::String(_) => Some(command!["STRLEN", key.clone()]),
        Probe::Collection(..) | Probe::Document(_) => {
            Some(command!["MEMORY", "USAGE", key.clone(), "SAMPLES", MAX_PAGE_ELEMENTS.to_string()])
        }
    };
    let commands: Vec<_> =
        keys.iter().zip(&probes).filter_map(|pair| Some((pair.0, measure(pair)?))).collect();
    let replies = source.on_keys(database, &commands).await?;
    let measured = probes.iter_mut().filter(|probe| !matches!(probe, Probe::Done(_)));
    for (probe, reply) in measured.zip(replies) {
        let size = |size| usize::try_from(size).unwrap_or(usize::MAX);
        *probe = match (&*probe, reply) {
            (Probe::Collection(empty, _), Reply::Integer(bytes)) => {
                Probe::Collection(empty.clone(), Some(size(bytes)))
            }
            (Probe::Document(_), Reply::Integer(bytes)) => Probe::Document(Some(size(bytes))),
            (Probe::Collection(..) | Probe::Document(_), _) => continue,
            (_, Reply::Integer(bytes)) if size(bytes) > limits.string_bytes => {
                Probe::Done(SkipReason::StringTooLarge { limit: limits.string_bytes }.into())
            }
            (_, Reply::Integer(bytes)) => Probe::String(size(bytes)),
            (_, other) => Probe::Done(replaced("STRLEN", &other)?),
        };
    }
    Ok(into_groups(keys.into_iter().zip(probes)))
}

fn into_groups(probes: impl IntoIterator<Item = (Bytes, Probe)>) -> Groups {
    let (mut groups, mut room) = (Vec::<Vec<_>>::new(), None::<usize>);
    for (key, probe) in probes {
        room = room.and_then(|room| room.checked_sub(probe.max_bytes()));
        match groups.last_mut().filter(|_| room.is_some()) {
            Some(group) => group.push((key, probe)),
            None => {
                room = MAX_GROUP_BYTES.checked_sub(probe.max_bytes());
                groups.push(vec![(key, probe)]);
            }
        }
    }
    groups.into()
}

/// A key with what the source has under it.
pub(crate) struct Fetched {
    pub(crate) key: Bytes,
    pub(crate) found: Found,
    /// In Unix milliseconds on the cluster's clock.
    pub(crate) expiry_ms: Option<u64>,
}

/// The command that returns the length of a key that has the type of `value`, if there is one.
pub(crate) fn length_command(key: &Bytes, value: &Value) -> Option<Command> {
    Some(command![value.data_type().length_command()?, key.clone()])
}

/// Takes at least one group, and reads its values and TTLs. Of a large collection, it reads the
/// first part. `now_ms` is the cluster's time.
pub(crate) async fn fetch(
    source: &mut Source,
    database: u32,
    groups: &mut Groups,
    now_ms: u64,
) -> Result<Vec<Fetched>, Error> {
    let clock = Clock { unix_ms: now_ms, read_at: Instant::now() };
    let mut all = Vec::new();
    let mut n_bytes = 0;
    while n_bytes < MIN_BATCH_BYTES
        && let Some(group) = groups.pop_front()
    {
        let fetched = fetch_group(source, database, group, clock).await?;
        n_bytes += fetched.iter().map(|it| it.found.n_bytes()).sum::<usize>();
        all.extend(fetched);
    }
    let found = all.iter_mut().map(|Fetched { key, found, .. }| (&*key, found)).collect();
    read_field_ttls(source, database, found, clock).await?;
    Ok(all)
}

async fn fetch_group(
    source: &mut Source,
    database: u32,
    group: Vec<(Bytes, Probe)>,
    clock: Clock,
) -> Result<Vec<Fetched>, Error> {
    let limits = source.settings.limits;
    let (mut commands, mut pagers) = (Vec::new(), Vec::new());
    for (key, probe) in &group {
        let mut pager = None;
        let read = match probe {
            Probe::Done(_) => None,
            // Unlike GET, this stays bounded if the string has grown since it was measured.
            Probe::String(_) => {
                Some(command!["GETRANGE", key.clone(), "0", limits.string_bytes.to_string()])
            }
            Probe::Document(_) => Some(command!["JSON.GET", key.clone()]),
            Probe::Collection(empty, memory) => {
                let entry =
                    Entry { database, key: key.clone(), expiry_ms: None, value: empty.clone() };
                pager = Some(if probe.max_bytes() <= MAX_GROUP_BYTES {
                    Pager::new(entry, MAX_PAGE_ELEMENTS, &limits)
                } else {
                    large_pager(source, entry, *memory).await?
                });
                pager.as_ref().and_then(Pager::command)
            }
        };
        pagers.push(pager);
        // PTTL comes second, so that it reveals a key that has expired before it was read.
        commands.extend(
            read.into_iter().flat_map(|it| [(key, it), (key, command!["PTTL", key.clone()])]),
        );
    }
    let mut replies = source.on_keys(database, &commands).await?.into_iter();
    let now_ms = clock.now_ms();
    let mut all = Vec::new();
    for ((key, probe), pager) in group.into_iter().zip(pagers) {
        if let Probe::Done(found) = probe {
            all.push(Fetched { key, found, expiry_ms: None });
            continue;
        }
        let [reply, ttl] = [(); 2].map(|()| replies.next().unwrap_or(Reply::Null));
        let Reply::Integer(ttl) = ttl else { return Err(Error::unexpected("PTTL", &ttl)) };
        let found = match (pager, reply) {
            _ if ttl == -2 => Found::Missing,
            (Some(pager), page) => {
                Box::new(Parts { database, pager, clock }).read(source, Some(page)).await?
            }
            (None, reply) => whole_value(&probe, reply, limits.string_bytes)?,
        };
        let expiry_ms =
            u64::try_from(ttl).ok().map(|ttl| now_ms.saturating_add(ttl).min(i64::MAX as u64));
        all.push(Fetched { key, found, expiry_ms });
    }
    Ok(all)
}

/// Interprets the reply for a string or a document, which may have `limit` bytes.
fn whole_value(probe: &Probe, reply: Reply, limit: usize) -> Result<Found, Error> {
    Ok(match (probe, reply) {
        (Probe::Document(_), Reply::Text(text)) => {
            document::normalize(&text, limit).map_or_else(Found::Unsupported, Found::Value)
        }
        (Probe::Document(_), Reply::Oversized) => SkipReason::DocumentTooLarge { limit }.into(),
        (Probe::Document(_), Reply::Null) => Found::Missing,
        (Probe::Document(_), other) => replaced("JSON.GET", &other)?,
        (_, Reply::Text(string)) if string.len() <= limit => Found::Value(Value::String(string)),
        (_, Reply::Text(_) | Reply::Oversized) => SkipReason::StringTooLarge { limit }.into(),
        (_, other) => replaced("GETRANGE", &other)?,
    })
}

/// Starts to read a collection that may be too large for one reply.
async fn large_pager(
    source: &mut Source,
    entry: Entry,
    memory: Option<usize>,
) -> Result<Pager, Error> {
    let mut pager = Pager::new(entry.clone(), 1, &source.settings.limits);
    if let Some((memory, command)) = memory.zip(length_command(&entry.key, &entry.value)) {
        let commands = [(&entry.key, command)];
        if let [Reply::Integer(length @ 1..)] = source.on_keys(entry.database, &commands).await?[..]
        {
            pager.set_mean_element_bytes(memory / usize::try_from(length).unwrap_or(usize::MAX));
        }
    }
    Ok(pager)
}

impl Parts {
    /// Reads the next part, or finds that the collection is gone or does not fit.
    pub(crate) async fn next(self: Box<Self>, source: &mut Source) -> Result<Found, Error> {
        let (database, key) = (self.database, self.pager.key().clone());
        let clock = self.clock;
        let mut found = self.read(source, None).await?;
        read_field_ttls(source, database, vec![(&key, &mut found)], clock).await?;
        Ok(found)
    }

    /// Reads pages until there is a part or a whole value. The first `page` may have been read.
    async fn read(
        mut self: Box<Self>,
        source: &mut Source,
        mut page: Option<Reply>,
    ) -> Result<Found, Error> {
        let (key, limit) = (self.pager.key().clone(), source.settings.limits.string_bytes);
        loop {
            if let Some(page) = page {
                match self.pager.on_reply(&page, self.clock.now_ms()) {
                    Ok(()) => {}
                    Err(Failure::Gone) => return Ok(Found::Missing),
                    Err(Failure::ElementTooLarge) => {
                        return Ok(SkipReason::ElementTooLarge { limit }.into());
                    }
                    Err(Failure::UnexpectedReply) => {
                        return Err(Error::unexpected("a read of a collection", &page));
                    }
                }
            }
            match self.pager.take_item() {
                Some(Item::Entry(entry)) => return Ok(Found::Value(entry.value)),
                Some(Item::Part(part)) => return Ok(Found::Part(part, self)),
                _ => {}
            }
            let Some(command) = self.pager.command() else { return Ok(Found::Missing) };
            page = source.on_keys(self.database, &[(&key, command)]).await?.pop();
        }
    }
}

/// Adds the TTLs of their fields to the hashes.
async fn read_field_ttls(
    source: &mut Source,
    database: u32,
    mut all: Vec<(&Bytes, &mut Found)>,
    clock: Clock,
) -> Result<(), Error> {
    let (mut indexes, mut commands) = (Vec::new(), Vec::new());
    for (index, (key, found)) in all.iter().enumerate() {
        let (Found::Value(Value::Hash(fields))
        | Found::Part(Part { entry: Entry { value: Value::Hash(fields), .. }, .. }, _)) = &**found
        else {
            continue;
        };
        for fields in fields.chunks(MAX_PAGE_ELEMENTS).filter(|_| source.may_have_field_ttls) {
            let mut command = command!["HPTTL", (*key).clone(), "FIELDS", fields.len().to_string()];
            command.extend(fields.iter().map(|(name, _)| name.clone()));
            indexes.push(index);
            commands.push((*key, command));
        }
    }
    let mut ttls = vec![Vec::new(); all.len()];
    for (index, reply) in indexes.into_iter().zip(source.on_keys(database, &commands).await?) {
        match reply {
            Reply::Array(replies) => ttls[index].extend(replies),
            _ if reply.is_error(ErrorKind::UnknownCommand) => source.may_have_field_ttls = false,
            _ => *all[index].1 = replaced("HPTTL", &reply)?,
        }
    }
    for ((_, found), ttls) in all.into_iter().zip(ttls) {
        found.add_field_ttls(&ttls, clock.now_ms());
    }
    Ok(())
}

/// Handles a failed read. WRONGTYPE means that the key that TYPE saw is gone.
fn replaced(command: &'static str, reply: &Reply) -> Result<Found, Error> {
    if reply.is_error(ErrorKind::WrongType) {
        Ok(Found::Missing)
    } else {
        Err(Error::unexpected(command, reply))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_ttls_count_from_the_clusters_time_and_vanished_fields_are_left_out() {
        let with_ttls = |ttls: [i64; 2]| {
            let fields = ["a", "b"].map(|name| (Bytes::from(name), Bytes::new()));
            let mut found = Found::Value(Value::Hash(fields.into()));
            found.add_field_ttls(&ttls.map(Reply::Integer), 1_000);
            if let Found::Value(value) = found { Some(value) } else { None }
        };
        let b = |expiry_ms| HashField { name: "b".into(), value: Bytes::new(), expiry_ms };
        assert_eq!(with_ttls([-2, 5]), Some(Value::ExpiringHash(vec![b(Some(1_005))])));
        assert_eq!(with_ttls([-2, -1]), Some(Value::Hash(vec![("b".into(), Bytes::new())])));
        assert_eq!(with_ttls([-2, -2]), None);
    }

    #[test]
    fn a_document_is_normalized_unless_it_is_gone_or_too_large() {
        let found = |reply| whole_value(&Probe::Document(None), reply, 3).unwrap();
        let normalized = found(Reply::Text("[ 1 ]".into()));
        assert!(matches!(normalized, Found::Value(Value::Json(text)) if text == "[1]"));
        assert!(matches!(found(Reply::Null), Found::Missing));
        assert!(matches!(found(Reply::Oversized), Found::Unsupported(_)));
    }

    #[test]
    fn groups_are_bounded_and_a_large_value_is_alone() {
        let sizes = [1, MAX_GROUP_BYTES - 1, 0, 1, MAX_GROUP_BYTES + 1, 0, 1];
        let groups = into_groups(sizes.map(|size| (Bytes::new(), Probe::String(size))));
        assert_eq!(groups.iter().map(Vec::len).collect::<Vec<_>>(), [3, 1, 1, 2]);
    }

    #[test]
    fn a_collection_is_alone_if_it_is_unmeasured_or_may_be_large_once_decompressed() {
        let n_groups = |empty: Value, memory| {
            into_groups((0..2).map(|_| (Bytes::new(), Probe::Collection(empty.clone(), memory))))
                .len()
        };
        let memory = MAX_GROUP_BYTES / MAX_COMPRESSION_RATIO;
        assert_eq!(n_groups(Value::Hash(Vec::new()), Some(memory)), 1);
        assert_eq!(n_groups(Value::Hash(Vec::new()), None), 2);
        assert_eq!(n_groups(Value::List(Vec::new()), Some(memory / 2)), 1);
        assert_eq!(n_groups(Value::List(Vec::new()), Some(memory)), 2);
        assert_eq!(n_groups(Value::Stream(Vec::new()), Some(memory)), 2);
    }
}
