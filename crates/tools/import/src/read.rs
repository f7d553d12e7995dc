//! Shell. Reads keys from the source with ordinary commands, so that its RDB version is irrelevant.
//! The exception is a compressed bitmap, of which only DUMP returns the bytes.
//!
//! Redis counts its reply buffers towards `maxmemory`, and evicts keys to make room for them. So
//! types and sizes are read first, and keys share a pipeline only if their replies are known to be
//! small. Any other collection is read alone, in pages that start with one element.

use std::collections::VecDeque;

use bytes::Bytes;
use rdb::{Entry, HashField, Item, Limits, MAX_FIELD_EXPIRY_MS, Part, SkipReason, Value};
use resp::redis::{DataType, ErrorKind};
use tokio::time::Instant;

use crate::connection::{Command, Settings, command};
use crate::document;
use crate::error::Error;
use crate::pager::{Failure, MAX_PAGE_ELEMENTS, Pager};
use crate::source::Source;
use crate::status::Info;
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

    /// Applies the replies of HPTTL for the fields of a hash, or of SPTTL for the members of a set.
    fn add_element_ttls(&mut self, ttls: &[Reply], now_ms: u64) {
        // The offsets of later parts count a field that has vanished, so it stays, as expired.
        const VANISHED_MS: u64 = 1;
        let is_whole = matches!(self, Self::Value(_));
        let (Self::Value(value) | Self::Part(Part { entry: Entry { value, .. }, .. }, _)) = self
        else {
            return;
        };
        let Value::Hash(plain) = value else {
            if ttls.iter().any(|ttl| matches!(ttl, Reply::Integer(0..))) {
                *self = SkipReason::MemberTtl.into();
            }
            return;
        };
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
    /// A compressed bitmap of about this length.
    Bitmap(usize),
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
            Self::String(bytes) | Self::Bitmap(bytes) | Self::Collection(_, Some(bytes)) => *bytes,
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
            None if name == b"bitmap" => Self::Bitmap(0),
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
    if source.status.infos().any(|info| info.may_have_marks) {
        let ask = |key: &Bytes| command!["BLESS", "GET", key.clone()];
        let commands = Vec::from_iter(keys.iter().map(|key| (key, ask(key))));
        for (probe, reply) in probes.iter_mut().zip(source.on_keys(database, &commands).await?) {
            let absences = [ErrorKind::NotFound, ErrorKind::UnknownCommand];
            match &reply {
                Reply::Array(marks) if marks.is_empty() => {}
                Reply::Array(_) => *probe = Probe::Done(SkipReason::NoEviction.into()),
                _ if absences.into_iter().any(|kind| reply.is_error(kind)) => {}
                _ => return Err(Error::unexpected("BLESS GET", &reply)),
            }
        }
    }
    let measure = |(key, probe): (&'_ Bytes, &Probe)| match probe {
        Probe::Done(_) => None,
        Probe::String(_) => Some(command!["STRLEN", key.clone()]),
        // STRLEN refuses it. The first clear bit of the last byte is in that byte, or follows it.
        Probe::Bitmap(_) => Some(command!["BITPOS", key.clone(), "0", "-1"]),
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
            (Probe::Bitmap(_), Reply::Integer(bit)) if size(bit / 8) <= limits.string_bytes => {
                Probe::Bitmap(size(bit / 8))
            }
            (_, Reply::Integer(bytes)) if size(bytes) > limits.string_bytes => {
                Probe::Done(SkipReason::StringTooLarge { limit: limits.string_bytes }.into())
            }
            (_, Reply::Integer(bytes)) => Probe::String(size(bytes)),
            (_, other) => Probe::Done(replaced("STRLEN or BITPOS", &other)?),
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
    read_element_ttls(source, database, found, clock).await?;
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
            Probe::Bitmap(_) => Some(command!["DUMP", key.clone()]),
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

/// Interprets the reply for a string, a bitmap or a document, which may have `limit` bytes.
fn whole_value(probe: &Probe, reply: Reply, limit: usize) -> Result<Found, Error> {
    Ok(match (probe, reply) {
        (Probe::Document(_), Reply::Text(text)) => {
            document::normalize(&text, limit).map_or_else(Found::Unsupported, Found::Value)
        }
        (Probe::Document(_), Reply::Oversized) => SkipReason::DocumentTooLarge { limit }.into(),
        (Probe::Document(_) | Probe::Bitmap(_), Reply::Null) => Found::Missing,
        (Probe::Document(_), other) => replaced("JSON.GET", &other)?,
        (Probe::Bitmap(_), Reply::Text(payload)) => {
            let limits = Limits { string_bytes: limit, ..Limits::default() };
            match rdb::payload::decode(&payload, &limits).map_err(|error| error.kind) {
                Ok(string @ Value::String(_)) => Found::Value(string),
                // Another key has replaced the one that TYPE saw.
                Ok(_) => Found::Missing,
                Err(rdb::ErrorKind::Unsupported(reason)) => reason.into(),
                Err(_) => Found::Unsupported("the bitmap has an unknown encoding".to_owned()),
            }
        }
        (Probe::Bitmap(_), other @ Reply::Error(_)) => replaced("DUMP", &other)?,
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
        read_element_ttls(source, database, vec![(&key, &mut found)], clock).await?;
        Ok(found)
    }

    /// Reads pages until there is a part or a whole value. The first `page` may have been read.
    async fn read(
        mut self: Box<Self>,
        source: &mut Source,
        mut page: Option<Reply>,
    ) -> Result<Found, Error> {
        let key = self.pager.key().clone();
        loop {
            if let Some(page) = page {
                match self.pager.on_reply(&page, self.clock.now_ms()) {
                    Ok(()) => {}
                    Err(Failure::Gone) => return Ok(Found::Missing),
                    Err(Failure::Unsupported(reason)) => return Ok(reason.into()),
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

/// Adds the TTLs of their fields to the hashes, and finds the sets whose members have any.
async fn read_element_ttls(
    source: &mut Source,
    database: u32,
    mut all: Vec<(&Bytes, &mut Found)>,
    clock: Clock,
) -> Result<(), Error> {
    let (mut asked, mut commands) = (Vec::new(), Vec::new());
    for (index, (key, found)) in all.iter().enumerate() {
        let (Found::Value(value) | Found::Part(Part { entry: Entry { value, .. }, .. }, _)) =
            &**found
        else {
            continue;
        };
        let (name, keyword, elements) = match value {
            Value::Hash(fields) if source.may_have_field_ttls => {
                ("HPTTL", "FIELDS", fields.iter().map(|(name, _)| name.clone()).collect())
            }
            Value::Set(members) if source.status.infos().any(Info::may_have_member_ttls) => {
                ("SPTTL", "MEMBERS", members.clone())
            }
            _ => continue,
        };
        for page in elements.chunks(MAX_PAGE_ELEMENTS) {
            let start = command![name, (*key).clone(), keyword, page.len().to_string()];
            asked.push((index, name));
            commands.push((*key, [&start, page].concat()));
        }
    }
    let mut ttls = vec![Vec::new(); all.len()];
    for ((index, name), reply) in asked.into_iter().zip(source.on_keys(database, &commands).await?)
    {
        match reply {
            Reply::Array(replies) => ttls[index].extend(replies),
            _ if reply.is_error(ErrorKind::UnknownCommand) => {
                source.may_have_field_ttls &= name != "HPTTL";
            }
            _ => *all[index].1 = replaced(name, &reply)?,
        }
    }
    for ((_, found), ttls) in all.into_iter().zip(ttls) {
        found.add_element_ttls(&ttls, clock.now_ms());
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
mod tests;
