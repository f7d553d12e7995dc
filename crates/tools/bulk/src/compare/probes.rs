//! Pure. The read commands that compare a key with its source, and the replies that they expect.
//!
//! Each command asks only for what the source has, so a key that has grown costs no more.

use std::ops::RangeInclusive;

use bytes::Bytes;
use rdb::{Entry, StreamItem, Value};
use resp::{Command, Value as Reply};

use super::difference::{Difference, EXPIRY_MARGIN_MS, Lifetime, classify, fields_of};

/// A shard serves nobody else while it looks up the elements of one command.
const MAX_PROBED_ELEMENTS: usize = 256;
/// A longer string is read in several ranges.
const MAX_PROBED_STRING_BYTES: usize = 4 << 20;

/// A key of a source, or a part of one.
#[derive(Clone, Debug)]
pub struct Piece<'a> {
    /// The key, with its database in the cluster.
    pub entry: &'a Entry,
    /// The number of elements in the earlier parts, or `None` for a whole key.
    pub offset: Option<u64>,
    /// Whether the key ends with this piece.
    pub is_last: bool,
    /// The lengths that the whole key may have, if they are known. There are several if fields of a
    /// hash are about to expire.
    pub lengths: Option<RangeInclusive<u64>>,
}

/// What the reply to a probe has if the key equals its source.
pub(super) enum Expected {
    Length(RangeInclusive<u64>),
    /// All strings in the reply, however it nests them.
    Strings(Vec<Bytes>),
    Scores(Vec<f64>),
    AllMembers,
    FieldExpiries(Vec<Lifetime>),
    /// Some of the fields of a map, which is the reply or one of its elements.
    Fields(Vec<(&'static str, Reply)>),
}

impl<'a> Piece<'a> {
    /// A whole key, as of a Unix time in milliseconds.
    pub fn whole(entry: &'a Entry, now_ms: u64) -> Self {
        Self { entry, offset: None, is_last: true, lengths: Some(lengths(&entry.value, now_ms)) }
    }

    pub(super) fn command(&self, name: &str, args: &[Bytes]) -> Command {
        let words = name.split(' ').map(str::as_bytes).chain([&self.entry.key[..]]);
        Command::new(&Vec::from_iter(words.chain(args.iter().map(|it| &it[..]))))
    }

    /// The commands that compare the value. Of a JSON document, they compare only the type.
    pub(super) fn probes(&self, now_ms: u64) -> Vec<(Command, Expected)> {
        let mut probes = Vec::new();
        let mut ask = |name, args: Vec<Bytes>, expected| {
            probes.push((self.command(name, &args), expected));
        };
        let (value, mut start) = (&self.entry.value, self.offset.unwrap_or(0));
        let mut next_range = |n_elements: usize| {
            let first = start;
            start = start.saturating_add(n_elements as u64);
            vec![text(first), text(start - 1)]
        };
        match value {
            Value::String(string) => {
                for bytes in string.chunks(MAX_PROBED_STRING_BYTES) {
                    let expected = Expected::Strings(vec![string.slice_ref(bytes)]);
                    ask("GETRANGE", next_range(bytes.len()), expected);
                }
            }
            Value::Hash(_) | Value::ExpiringHash(_) => {
                let fields = Vec::from_iter(fields_of(Some(value)).into_values());
                for fields in fields.chunks(MAX_PROBED_ELEMENTS) {
                    let soon_ms = now_ms.saturating_add(EXPIRY_MARGIN_MS);
                    let lasting = fields.iter().filter(|it| outlasts(it.expiry_ms, soon_ms));
                    let (names, values): (Vec<_>, _) =
                        lasting.map(|it| (it.name.clone(), it.value.clone())).unzip();
                    if !names.is_empty() {
                        ask("HMGET", names, Expected::Strings(values));
                    }
                    let names = fields.iter().map(|it| it.name.clone());
                    let args = [text("FIELDS"), text(fields.len())].into_iter().chain(names);
                    let expiries = fields.iter().map(|it| it.expiry_ms.into()).collect();
                    ask("HPEXPIRETIME", args.collect(), Expected::FieldExpiries(expiries));
                }
            }
            Value::List(elements) => {
                for elements in elements.chunks(MAX_PROBED_ELEMENTS) {
                    ask("LRANGE", next_range(elements.len()), Expected::Strings(elements.to_vec()));
                }
            }
            Value::Set(members) => {
                for members in members.chunks(MAX_PROBED_ELEMENTS) {
                    ask("SMISMEMBER", members.to_vec(), Expected::AllMembers);
                }
            }
            Value::SortedSet(members) => {
                for members in members.chunks(MAX_PROBED_ELEMENTS) {
                    let (names, scores) = members.iter().cloned().unzip();
                    ask("ZMSCORE", names, Expected::Scores(scores));
                }
            }
            Value::Stream(items) => probe_stream(items, self.is_last, &mut ask),
            Value::Json(_) => {
                ask("TYPE", Vec::new(), Expected::Strings(vec![text(value.data_type().name())]));
            }
        }
        if let Some((name, lengths)) = value.data_type().length_command().zip(self.lengths.clone())
        {
            ask(name, Vec::new(), Expected::Length(lengths));
        }
        probes
    }
}

/// Asks for the entries, the last ID, and how far each group has read and acknowledged.
fn probe_stream(
    items: &[StreamItem],
    is_last: bool,
    ask: &mut impl FnMut(&'static str, Vec<Bytes>, Expected),
) {
    for items in items.chunks(MAX_PROBED_ELEMENTS) {
        let (mut ids, mut strings) = (Vec::new(), Vec::new());
        for item in items {
            if let StreamItem::Entry { id, fields } = item {
                ids.push(text(id));
                strings.push(text(id));
                strings.extend(fields.iter().cloned().flat_map(<[Bytes; 2]>::from));
            }
        }
        if let Some((first, last)) = ids.first().cloned().zip(ids.last().cloned()) {
            let range = vec![first, last, text("COUNT"), text(ids.len())];
            ask("XRANGE", range, Expected::Strings(strings));
        }
    }
    let string = |bytes| Reply::Bulk(Some(bytes));
    for item in items {
        if let StreamItem::Metadata { last_id, .. } = item {
            let fields = vec![("last-generated-id", string(text(last_id)))];
            ask("XINFO STREAM", Vec::new(), Expected::Fields(fields));
        } else if let StreamItem::Group { name, last_id, .. } = item {
            let mut fields =
                vec![("name", string(name.clone())), ("last-delivered-id", string(text(last_id)))];
            // The pending entries follow their group, and may continue in the next part.
            let is_pending =
                |it: &&StreamItem| matches!(it, StreamItem::Pending { group, .. } if group == name);
            let n_pending = is_last.then(|| items.iter().filter(is_pending).count());
            fields.extend(n_pending.map(|count| ("pending", Reply::Integer(count as i64))));
            ask("XINFO GROUPS", Vec::new(), Expected::Fields(fields));
        }
    }
}

/// What the type's length command may say of a value around a Unix time in milliseconds.
pub(crate) fn lengths(value: &Value, now_ms: u64) -> RangeInclusive<u64> {
    let length_at = |unix_ms| match value {
        Value::String(text) | Value::Json(text) => text.len(),
        Value::ExpiringHash(fields) => {
            fields.iter().filter(|it| outlasts(it.expiry_ms, unix_ms)).count()
        }
        Value::Stream(items) => {
            items.iter().filter(|it| matches!(it, StreamItem::Entry { .. })).count()
        }
        _ => value.n_elements(),
    } as u64;
    length_at(now_ms.saturating_add(EXPIRY_MARGIN_MS))
        ..=length_at(now_ms.saturating_sub(EXPIRY_MARGIN_MS))
}

/// Whether what has this expiry time is still alive at a Unix time in milliseconds.
pub(crate) fn outlasts(expiry_ms: Option<u64>, unix_ms: u64) -> bool {
    expiry_ms.is_none_or(|expiry_ms| expiry_ms > unix_ms)
}

fn text(value: impl std::fmt::Display) -> Bytes {
    Bytes::from(value.to_string())
}

impl Expected {
    /// How a reply differs from this at a Unix time in milliseconds.
    pub(super) fn compare(&self, reply: &Reply, now_ms: u64) -> Option<Difference> {
        let elements = reply.as_slice().unwrap_or_default();
        let is_same = match self {
            Self::Length(lengths) => {
                reply.as_integer().is_some_and(|length| lengths.contains(&length.unsigned_abs()))
            }
            Self::Strings(strings) => leaves(reply).into_iter().eq(strings.iter().map(Some)),
            Self::Scores(scores) => {
                let parse = |score: Option<&Bytes>| str::from_utf8(score?).ok()?.parse().ok();
                leaves(reply).into_iter().map(parse).eq(scores.iter().copied().map(Some))
            }
            Self::AllMembers => {
                !elements.is_empty() && elements.iter().all(|it| it.as_integer() == Some(1))
            }
            Self::FieldExpiries(expiries) if expiries.len() == elements.len() => {
                let compare = |(own, reply)| classify(own, lifetime(reply)?, true, now_ms);
                let worst = expiries.iter().copied().zip(elements).filter_map(compare).max();
                return worst.map(|it| if it > Difference::Ttl { Difference::Value } else { it });
            }
            Self::FieldExpiries(_) => false,
            Self::Fields(fields) => elements.iter().chain([reply]).any(|map| {
                let (pairs, _) = map.as_slice().unwrap_or_default().as_chunks();
                fields.iter().all(|(name, value)| {
                    let is_named = |key: &Reply| key.as_bytes().is_some_and(|key| key == name);
                    pairs.iter().any(|[key, found]| is_named(key) && found == value)
                })
            }),
        };
        (!is_same).then_some(Difference::Value)
    }
}

/// Interprets the expiry time of a key or a field.
pub(super) fn lifetime(reply: &Reply) -> Option<Lifetime> {
    Some(match reply.as_integer()? {
        unix_ms @ -1.. => u64::try_from(unix_ms).ok().into(),
        _ => Lifetime::Absent,
    })
}

/// The strings of a reply in order, with `None` for anything else, such as an error.
fn leaves(reply: &Reply) -> Vec<Option<&Bytes>> {
    match reply.as_slice() {
        Some(elements) => elements.iter().flat_map(leaves).collect(),
        None => vec![reply.as_bytes()],
    }
}
