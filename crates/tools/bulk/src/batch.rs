//! Pure. Encodes writes as a bounded pipeline of idempotent commands, and interprets its replies.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::AddAssign;

use bytes::{Bytes, BytesMut};
use rdb::{Entry, Part, Value};
use resp::Value as Reply;
use resp::encode;
use resp::redis::{DATABASES, ErrorKind, SCRIPT_DATABASE, script_sha, store_script_command};

use crate::Error;

/// The maximum size of a batch's keys and values. A larger write gets a batch of its own.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The maximum number of writes in a batch: as many keys as a router keeps in flight for a client.
const MAX_BATCH_WRITES: usize = 4_096;
/// The maximum number of elements of collections in a batch. A shard may run all of a batch before
/// it serves another client.
const MAX_BATCH_ELEMENTS: usize = 8 * rdb::MAX_PART_ELEMENTS;
/// The maximum number of keys in one RINGKV.INSERT. A shard serves nobody else while it runs one.
const MAX_GROUP_KEYS: usize = 64;
/// Longer values are not grouped, because the cost of a command no longer matters for them.
const MAX_GROUPED_VALUE_BYTES: usize = 4 << 10;
/// A part is sent in this many arguments at most, and none but the last has fewer bytes than this.
/// A cluster's limit on values applies to each argument, and may be below the size of the part.
const MAX_PIECES: usize = 1 << 10;
/// The time within which a batch normally takes effect, if at all.
const MAX_FLIGHT_MS: u64 = 15_000;

/// What a write does to an existing key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// Leaves it as it is.
    Keep,
    /// Replaces it, or deletes it if the new value has expired.
    Replace,
    /// Replaces it, unless the new value could expire before it arrives, which would delete it.
    Reset {
        /// When the whole new value expires, in Unix milliseconds.
        end_ms: Option<u64>,
    },
}

impl OnConflict {
    fn replaces(self, now_ms: u64) -> bool {
        match self {
            Self::Keep => false,
            Self::Replace => true,
            Self::Reset { end_ms } => {
                end_ms.is_none_or(|end_ms| end_ms.saturating_sub(now_ms) > MAX_FLIGHT_MS)
            }
        }
    }
}

/// A change to a cluster. Applying it twice has the same effect as applying it once.
#[derive(Clone, Debug)]
pub enum Write {
    /// Writes the entry unless its key exists or it has expired.
    Insert(Entry),
    /// Writes the entry, or deletes its key if the entry has expired.
    Replace(Entry),
    /// Writes the entry, but [never deletes](OnConflict::Reset) its key.
    Reset(Entry),
    /// Stages a part of a collection. With its last part, the key is written in one step. The parts
    /// of a key must be written in order.
    Part {
        /// The part. Only the expiry of the last one is stored.
        part: Part,
        /// A random number that all parts of a key share, and no other copy of that key has.
        nonce: u64,
        /// What becomes of an existing key.
        on_conflict: OnConflict,
    },
    /// Deletes a key if it exists.
    Delete {
        /// The key's database.
        database: u32,
        /// The key.
        key: Bytes,
    },
    /// Stores a Lua script for EVALSHA.
    Script(Bytes),
}

/// What became of the keys of some writes. Scripts are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Keys that were inserted, replaced or deleted.
    pub written: u64,
    /// Inserts that found their key. If [`Cluster::write`](crate::Cluster::write) has repeated a
    /// request, this includes keys that the earlier attempt inserted.
    pub skipped_existing: u64,
    /// Entries that had already expired.
    pub expired: u64,
}

impl AddAssign for Written {
    fn add_assign(&mut self, other: Self) {
        self.written += other.written;
        self.skipped_existing += other.skipped_existing;
        self.expired += other.expired;
    }
}

impl Write {
    const fn entry(&self) -> Option<&Entry> {
        match self {
            Self::Insert(entry) | Self::Replace(entry) | Self::Reset(entry) => Some(entry),
            Self::Part { part, .. } => Some(&part.entry),
            Self::Delete { .. } | Self::Script(_) => None,
        }
    }

    fn database(&self) -> u32 {
        match self {
            Self::Delete { database, .. } => *database,
            _ => self.entry().map_or(SCRIPT_DATABASE.into(), |entry| entry.database),
        }
    }

    /// The key, or the source of a script.
    const fn key(&self) -> &Bytes {
        match self {
            Self::Insert(entry) | Self::Replace(entry) | Self::Reset(entry) => &entry.key,
            Self::Part { part, .. } => &part.entry.key,
            Self::Delete { key, .. } | Self::Script(key) => key,
        }
    }

    /// The size of the key and the value, and the number of elements.
    fn size(&self) -> (usize, usize) {
        let size = self.entry().map(|entry| (entry.value.n_bytes(), entry.value.n_elements()));
        let (n_bytes, n_elements) = size.unwrap_or_default();
        (self.key().len() + n_bytes, n_elements)
    }

    /// Returns the entry and its value if this write can be part of a RINGKV.INSERT.
    fn as_groupable(&self, now_ms: u64) -> Option<(&Entry, &Bytes)> {
        let Self::Insert(entry @ Entry { value: Value::String(value), .. }) = self else {
            return None;
        };
        let is_groupable = value.len() <= MAX_GROUPED_VALUE_BYTES && !is_expired(entry, now_ms);
        is_groupable.then_some((entry, value))
    }

    /// The error for this write.
    pub(crate) fn refused(&self, reason: &str) -> Error {
        let key = match self {
            Self::Script(text) => script_sha(text).into(),
            _ => self.key().clone(),
        };
        let reason = reason.strip_prefix("ERR ").unwrap_or(reason).to_owned();
        Error::WriteRefused { database: self.database(), key, reason }
    }

    /// Fails if the key lies outside the clients' databases. This cannot be left to the router,
    /// which lets a pipeline select the reserved ones.
    pub(crate) fn check_database(&self) -> Result<(), Error> {
        if matches!(self, Self::Script(_)) || self.database() < DATABASES.into() {
            return Ok(());
        }
        Err(self.refused("ringkv has databases 0 to 15; MOVE the key to one of them"))
    }
}

fn is_expired(entry: &Entry, now_ms: u64) -> bool {
    entry.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms)
}

/// One step of a batch. Every step but [`Step::Skip`] and [`Step::SkipPart`] is one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Select,
    /// An insert of an expired entry.
    Skip,
    /// A part of an expired entry, other than the last.
    SkipPart,
    /// A part of an entry, other than the last.
    Stage,
    /// A RINGKV.INSERT of this many keys.
    Group(usize),
    Insert,
    Overwrite,
    /// The deletion of a key whose replacement has expired.
    Expire,
    Script,
}

/// The request for a prefix of some writes.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) body: Bytes,
    steps: Vec<Step>,
}

/// The result of a batch, up to its first failure.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The length of the prefix of the writes that succeeded. To preserve their order, all others
    /// must be sent again, even those that succeeded after the failure.
    pub(crate) n_done: usize,
    pub(crate) written: Written,
    /// The error reply that ended the prefix.
    pub(crate) error: Option<Bytes>,
    /// Whether that error concerns a group, and so does not identify a key.
    pub(crate) is_group_error: bool,
}

impl Batch {
    /// Encodes as many of the writes as fit, and at least one. With `may_group`, consecutive
    /// inserts of short strings share a command.
    pub(crate) fn new(writes: &[Write], now_ms: u64, may_group: bool) -> Self {
        let (mut n_writes, mut n_bytes, mut n_elements) = (0, 0, 0);
        for (size, length) in writes.iter().take(MAX_BATCH_WRITES).map(Write::size) {
            n_elements += length;
            if n_writes > 0 && (n_bytes + size > MAX_BATCH_BYTES || n_elements > MAX_BATCH_ELEMENTS)
            {
                break;
            }
            (n_writes, n_bytes) = (n_writes + 1, n_bytes + size);
        }
        let mut rest = writes.get(..n_writes).unwrap_or_default();
        let mut body = BytesMut::with_capacity(n_bytes + 96 * n_writes);
        let (mut steps, mut database) = (Vec::new(), 0);
        while let Some(write) = rest.first() {
            if write.database() != database {
                database = write.database();
                encode::command(&mut body, &["SELECT", &database.to_string()]);
                steps.push(Step::Select);
            }
            let group = rest.iter().take(if may_group { MAX_GROUP_KEYS } else { 0 });
            let group = group.map_while(|write| write.as_groupable(now_ms));
            let group = group.take_while(|(entry, _)| entry.database == database);
            let n_grouped = group.clone().count();
            steps.push(if n_grouped > 1 {
                encode_group(&mut body, n_grouped, group)
            } else {
                encode_write(&mut body, write, now_ms)
            });
            rest = rest.get(n_grouped.max(1)..).unwrap_or_default();
        }
        Self { body: body.freeze(), steps }
    }

    /// Whether a delayed copy of the request could undo a later write.
    pub(crate) fn overwrites(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Overwrite | Step::Expire))
    }

    /// Interprets the replies to the batch.
    pub(crate) fn outcome(&self, replies: &[Reply]) -> Result<Outcome, Error> {
        let (mut outcome, mut replies) = (Outcome::default(), replies.iter());
        for step in &self.steps {
            let is_skipped = matches!(step, Step::Skip | Step::SkipPart);
            let reply = if is_skipped { Some(&Reply::Null) } else { replies.next() };
            let written = &mut outcome.written;
            match (*step, reply.ok_or_else(|| Error::invalid("a reply is missing"))?) {
                (Step::Insert, Reply::Bulk(None)) => written.skipped_existing += 1,
                (Step::Insert, Reply::Error(text))
                    if ErrorKind::of(text) == ErrorKind::KeyExists =>
                {
                    written.skipped_existing += 1;
                }
                (_, Reply::Error(text)) => {
                    let is_group_error = matches!(step, Step::Group(_));
                    return Ok(Outcome { error: Some(text.clone()), is_group_error, ..outcome });
                }
                (Step::Group(n_keys), Reply::Integer(n)) if (0..=n_keys as i64).contains(n) => {
                    written.written += n.unsigned_abs();
                    written.skipped_existing += n_keys as u64 - n.unsigned_abs();
                }
                (Step::Insert | Step::Overwrite, Reply::Simple(_))
                | (Step::Overwrite, Reply::Integer(_)) => written.written += 1,
                (Step::Skip, _) | (Step::Expire, Reply::Integer(_)) => written.expired += 1,
                (Step::Select | Step::Script | Step::Stage, Reply::Simple(_))
                | (Step::SkipPart, _) => {}
                _ => return Err(Error::invalid("a write got an unexpected reply")),
            }
            outcome.n_done += match step {
                Step::Select => 0,
                Step::Group(n_keys) => *n_keys,
                _ => 1,
            };
        }
        Ok(outcome)
    }
}

fn encode_group<'a>(
    out: &mut BytesMut,
    n_keys: usize,
    group: impl Iterator<Item = (&'a Entry, &'a Bytes)>,
) -> Step {
    encode::array_header(out, 1 + 3 * n_keys);
    encode::bulk(out, b"RINGKV.INSERT");
    for (entry, value) in group {
        encode::bulk(out, &entry.key);
        encode::bulk(out, value);
        match entry.expiry_ms {
            None => encode::bulk(out, b"0"),
            Some(expiry_ms) => encode::bulk(out, expiry_ms.to_string().as_bytes()),
        }
    }
    Step::Group(n_keys)
}

fn encode_write(out: &mut BytesMut, write: &Write, now_ms: u64) -> Step {
    let (entry, on_conflict, place) = match write {
        Write::Insert(entry) => (entry, OnConflict::Keep, None),
        Write::Replace(entry) => (entry, OnConflict::Replace, None),
        Write::Reset(entry) => (entry, OnConflict::Reset { end_ms: entry.end_ms() }, None),
        Write::Part { part, nonce, on_conflict } => {
            (&part.entry, *on_conflict, Some((part, *nonce)))
        }
        Write::Delete { key, .. } => {
            encode::command(out, &[&b"DEL"[..], key]);
            return Step::Overwrite;
        }
        Write::Script(text) => {
            out.extend_from_slice(store_script_command(text).raw());
            return Step::Script;
        }
    };
    let is_last = place.is_none_or(|(part, _)| part.is_last);
    // A shard drops an earlier part that does not replace, but the last one may still need it.
    let replaces =
        if is_last { on_conflict.replaces(now_ms) } else { on_conflict != OnConflict::Keep };
    match (is_expired(entry, now_ms), is_last, replaces) {
        (true, false, _) => Step::SkipPart,
        (true, true, false) => Step::Skip,
        (true, true, true) => {
            encode::command(out, &[&b"DEL"[..], &entry.key]);
            Step::Expire
        }
        (false, ..) => {
            encode_entry(out, entry, replaces, place);
            match (is_last, replaces) {
                (false, _) => Step::Stage,
                (true, false) => Step::Insert,
                (true, true) => Step::Overwrite,
            }
        }
    }
}

/// Encodes a whole entry, or that of a part with its nonce.
fn encode_entry(out: &mut BytesMut, entry: &Entry, replaces: bool, place: Option<(&Part, u64)>) {
    let expiry = entry.expiry_ms.map(|expiry_ms| expiry_ms.to_string());
    let expiry = expiry.as_ref().map(String::as_bytes);
    let (payload, numbers);
    let mut args: Vec<&[u8]> = Vec::with_capacity(8);
    // Every cluster accepts a hash of one record in this way.
    let is_small_hash = place.is_none() && matches!(entry.value, Value::Hash(_));
    if let Value::String(value) = &entry.value {
        args.extend([&b"SET"[..], &entry.key, value]);
        args.extend((!replaces).then_some(&b"NX"[..]));
        args.extend(expiry.into_iter().flat_map(|expiry| [&b"PXAT"[..], expiry]));
    } else if is_small_hash && let Ok(hash) = rdb::payload::encode(&entry.value) {
        payload = hash;
        args.extend([&b"RESTORE"[..], &entry.key, expiry.unwrap_or(b"0"), &payload, b"ABSTTL"]);
        args.extend(replaces.then_some(&b"REPLACE"[..]));
    } else {
        let (offset, is_last, nonce) =
            place.map_or((0, true, 0), |(part, nonce)| (part.offset, part.is_last, nonce));
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let id = hasher.hash_one((nonce, entry.database, &entry.key));
        (payload, numbers) = (rdb::part::encode(&entry.value), [id, offset].map(|n| n.to_string()));
        args.extend([&b"RINGKV.LOAD"[..], &entry.key]);
        args.extend(numbers.iter().map(String::as_bytes));
        args.extend(replaces.then_some(&b"REPLACE"[..]));
        args.extend(is_last.then_some([b"LAST", expiry.unwrap_or(b"0")]).into_iter().flatten());
        args.push(b"DATA");
        args.extend(payload.chunks(payload.len().div_ceil(MAX_PIECES).max(MAX_PIECES)));
    }
    encode::command(out, &args);
}

#[cfg(test)]
mod tests;
