//! Pure. How a stream is stored in one tree. The head holds the [`Metadata`], and the tree holds
//! these entries, in the order in which an RDB file lists them:
//!
//! | Key | Value |
//! |---|---|
//! | 0, ID | The fields and values of an entry; see [`encode_fields`] |
//! | 1, group | [`Progress`] |
//! | 1, group, 1, ID | [`Delivery`] |
//! | 1, group, 2, consumer | [`Activity`] |
//! | 1, group, 2, consumer, 1, ID | Nothing; indexes the pending entries of the consumer |
//!
//! Numbers are big-endian. A name ends with two zero bytes, and a zero byte within it is followed
//! by 255, so names keep their order. No count is stored: each is the difference of two ranks.

use btree::Corrupt;
use bytes::{Buf as _, BufMut as _, Bytes};

pub(crate) use super::id::StreamId;

const ENTRIES: u8 = 0;
const GROUPS: u8 = 1;
const PENDING: u8 = 1;
const CONSUMERS: u8 = 2;
const ESCAPED_ZERO: u8 = 255;
/// In place of the one-byte length of a field, announces a length of four bytes.
const LONG_FIELD: u8 = 255;

/// The common start of a range of keys. That of a group or a consumer is also its own key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Prefix(Vec<u8>);

impl Prefix {
    /// The entries of the stream, by ID.
    pub(crate) fn entries() -> Self {
        Self(vec![ENTRIES])
    }

    /// The consumer groups, by name.
    pub(crate) fn groups() -> Self {
        Self(vec![GROUPS])
    }

    /// The consumers of this group, by name.
    pub(crate) fn consumers(&self) -> Self {
        Self([&self.0[..], &[CONSUMERS]].concat())
    }

    /// The pending entries of this group or consumer, by ID.
    pub(crate) fn pending(&self) -> Self {
        Self([&self.0[..], &[PENDING]].concat())
    }

    /// Selects one of these groups or consumers.
    pub(crate) fn named(mut self, name: &[u8]) -> Self {
        for &byte in name {
            self.0.push(byte);
            self.0.extend((byte == 0).then_some(ESCAPED_ZERO));
        }
        self.0.extend([0, 0]);
        self
    }

    /// The key of one of these entries or pending entries.
    pub(crate) fn id(&self, id: StreamId) -> Vec<u8> {
        [&self.0[..], &id.to_bits().to_be_bytes()].concat()
    }

    /// The lowest key that has this prefix.
    pub(crate) fn key(&self) -> &[u8] {
        &self.0
    }

    /// The lowest key above all that have this prefix.
    pub(crate) fn end(&self) -> Vec<u8> {
        let mut key = self.0.clone();
        // A prefix ends with a tag or a zero, so this cannot overflow.
        key.last_mut().into_iter().for_each(|last| *last += 1);
        key
    }
}

/// What a key of the tree stands for. Each belongs to the group or consumer that precedes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// An entry of the stream.
    Entry(StreamId),
    /// A consumer group, with its name.
    Group(Bytes),
    /// A pending entry of a group.
    Pending(StreamId),
    /// A consumer, with its name.
    Consumer(Bytes),
    /// A pending entry of a consumer.
    Owned(StreamId),
}

impl Key {
    /// Decodes a key that was built with [`Prefix`].
    pub(crate) fn decode(key: &[u8]) -> Result<Self, Corrupt> {
        let id = |bytes: &[u8]| {
            let bits = bytes.try_into().map(u128::from_be_bytes);
            bits.map(StreamId::from_bits).map_err(|_| Corrupt)
        };
        match key {
            [ENTRIES, rest @ ..] => id(rest).map(Self::Entry),
            [GROUPS, rest @ ..] => match split_name(rest)? {
                (name, []) => Ok(Self::Group(name)),
                (_, [PENDING, rest @ ..]) => id(rest).map(Self::Pending),
                (_, [CONSUMERS, rest @ ..]) => match split_name(rest)? {
                    (name, []) => Ok(Self::Consumer(name)),
                    (_, [PENDING, rest @ ..]) => id(rest).map(Self::Owned),
                    _ => Err(Corrupt),
                },
                _ => Err(Corrupt),
            },
            _ => Err(Corrupt),
        }
    }
}

/// Returns the name of the group to which a key belongs.
pub(crate) fn group_of(key: &[u8]) -> Result<Bytes, Corrupt> {
    Ok(split_name(key.strip_prefix(&[GROUPS]).ok_or(Corrupt)?)?.0)
}

fn split_name(mut bytes: &[u8]) -> Result<(Bytes, &[u8]), Corrupt> {
    let mut name = Vec::new();
    loop {
        match bytes {
            [0, 0, rest @ ..] => return Ok((name.into(), rest)),
            [byte @ 0, ESCAPED_ZERO, rest @ ..] | [byte @ 1..=255, rest @ ..] => {
                name.push(*byte);
                bytes = rest;
            }
            _ => return Err(Corrupt),
        }
    }
}

/// Returns the ID at the end of a key that [`Prefix::id`] has built.
pub(crate) fn id_of(key: &[u8]) -> Result<StreamId, Corrupt> {
    Ok(StreamId::from_bits(u128::from_be_bytes(*key.last_chunk().ok_or(Corrupt)?)))
}

/// What a stream remembers beyond its current entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Metadata {
    /// New entries must have a higher ID. No entry has a higher one.
    pub(crate) last_id: StreamId,
    /// The highest ID that XDEL has removed.
    pub(crate) max_deleted_id: StreamId,
    /// The number of entries that have ever been added.
    pub(crate) n_added: u64,
}

impl Metadata {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(size_of::<Self>());
        bytes.put_u128(self.last_id.to_bits());
        bytes.put_u128(self.max_deleted_id.to_bits());
        bytes.put_u64(self.n_added);
        bytes.into()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self, Corrupt> {
        let (last_id, max_deleted_id) = (take_id(&mut bytes)?, take_id(&mut bytes)?);
        Ok(Self { last_id, max_deleted_id, n_added: take_u64(&mut bytes)? })
    }
}

/// How far a consumer group has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The last entry that was delivered to the group.
    pub(crate) last_id: StreamId,
    /// The position of that entry among all that were ever added, from 1, if it is known.
    pub(crate) n_read: Option<u64>,
}

impl Progress {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let n_read = self.n_read.unwrap_or(u64::MAX);
        [&self.last_id.to_bits().to_be_bytes()[..], &n_read.to_be_bytes()].concat()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self, Corrupt> {
        let (last_id, n_read) = (take_id(&mut bytes)?, take_u64(&mut bytes)?);
        Ok(Self { last_id, n_read: (n_read != u64::MAX).then_some(n_read) })
    }
}

/// The state of an entry that a group has received but not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// When the entry was last delivered, in Unix milliseconds.
    pub(crate) time_ms: u64,
    /// How often it has been delivered.
    pub(crate) count: u64,
    /// The consumer that owns it.
    pub(crate) consumer: Bytes,
}

impl Delivery {
    pub(crate) fn encode(&self) -> Vec<u8> {
        [&self.time_ms.to_be_bytes()[..], &self.count.to_be_bytes(), &self.consumer].concat()
    }

    pub(crate) fn decode(stored: &Bytes) -> Result<Self, Corrupt> {
        let mut rest = &stored[..];
        let (time_ms, count) = (take_u64(&mut rest)?, take_u64(&mut rest)?);
        Ok(Self { time_ms, count, consumer: stored.slice_ref(rest) })
    }
}

/// When a consumer has last used its group, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Activity {
    /// Its last attempt to read or claim entries.
    pub(crate) seen_ms: u64,
    /// The last attempt that gave it new entries. It is stored only if it differs from `seen_ms`.
    pub(crate) active_ms: Option<u64>,
}

impl Activity {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = encode_time(self.seen_ms).to_vec();
        if self.active_ms != Some(self.seen_ms) {
            bytes.put_u64(self.active_ms.unwrap_or(u64::MAX));
        }
        bytes
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Result<Self, Corrupt> {
        let seen_ms = take_u64(&mut bytes)?;
        let active_ms = if bytes.is_empty() { seen_ms } else { take_u64(&mut bytes)? };
        Ok(Self { seen_ms, active_ms: (active_ms != u64::MAX).then_some(active_ms) })
    }
}

/// Encodes the [`Activity`] of a consumer that was last seen and active at the same time.
pub(crate) const fn encode_time(time_ms: u64) -> [u8; 8] {
    time_ms.to_be_bytes()
}

/// Decodes only [`Activity::seen_ms`].
pub(crate) fn decode_time(mut bytes: &[u8]) -> Result<u64, Corrupt> {
    take_u64(&mut bytes)
}

/// Encodes the alternating fields and values of an entry, each preceded by its length. None may be
/// longer than a RESP string.
pub(crate) fn encode_fields(words: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for word in words {
        let word = word.as_ref();
        let short_length = u8::try_from(word.len()).unwrap_or(LONG_FIELD);
        bytes.put_u8(short_length);
        if short_length == LONG_FIELD {
            bytes.put_u32(u32::try_from(word.len()).unwrap_or(u32::MAX));
        }
        bytes.put_slice(word);
    }
    bytes
}

/// The inverse of [`encode_fields`].
pub(crate) fn decode_fields(stored: &Bytes) -> Result<Vec<Bytes>, Corrupt> {
    let (mut words, mut rest) = (Vec::new(), &stored[..]);
    while let Ok(short_length) = rest.try_get_u8() {
        let length = match short_length {
            LONG_FIELD => rest.try_get_u32().map_err(|_| Corrupt)? as usize,
            _ => short_length.into(),
        };
        let word;
        (word, rest) = rest.split_at_checked(length).ok_or(Corrupt)?;
        words.push(stored.slice_ref(word));
    }
    Ok(words)
}

fn take_u64(bytes: &mut &[u8]) -> Result<u64, Corrupt> {
    bytes.try_get_u64().map_err(|_| Corrupt)
}

fn take_id(bytes: &mut &[u8]) -> Result<StreamId, Corrupt> {
    bytes.try_get_u128().map(StreamId::from_bits).map_err(|_| Corrupt)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_by_name_and_stay_within_their_prefix() {
        let names: [&[u8]; 7] = [b"", b"\0", b"\0\0", b"\0\x01", b"a", b"a\0", b"\xff\xff"];
        let mut keys = vec![(Prefix::entries().id(StreamId::MAX), Key::Entry(StreamId::MAX))];
        for name in names {
            let group = Prefix::groups().named(name);
            assert!(keys.iter().all(|(key, _)| !key.starts_with(group.key())));
            keys.push((group.key().to_vec(), Key::Group(name.into())));
            keys.push((group.pending().id(StreamId::MAX), Key::Pending(StreamId::MAX)));
            for name in names {
                let consumer = group.consumers().named(name);
                keys.push((consumer.key().to_vec(), Key::Consumer(name.into())));
                keys.push((consumer.pending().id(StreamId::MIN), Key::Owned(StreamId::MIN)));
            }
            assert!(keys.iter().all(|(key, _)| *key < group.end()));
        }
        assert!(keys.is_sorted_by(|one, other| one.0 < other.0));
        for (key, meaning) in keys {
            assert_eq!(Key::decode(&key), Ok(meaning));
            assert_eq!(Key::decode(&key[..key.len() - 1]), Err(Corrupt));
        }
    }

    #[test]
    fn fields_of_any_length_round_trip() {
        let words = [0, 254, 255, 70_000].map(|length| Bytes::from(vec![7; length]));
        let stored = Bytes::from(encode_fields(&words));
        assert_eq!(decode_fields(&stored), Ok(words.to_vec()));
        assert_eq!(decode_fields(&stored.slice(..stored.len() - 1)), Err(Corrupt));
    }
}
