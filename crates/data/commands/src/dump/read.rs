//! Pure. Reads the elements of a tree in the order of an RDB file, from any position.

use std::ops::{ControlFlow, Range};

use btree::{Corrupt, Cursor, Direction, PageNo, PageSource};
use bytes::Bytes;
use rdb::{StreamItem, Value};
use ring::PageRange;
use store::{Kind, RecordKey};

use crate::CommandError;
use crate::collection::{Head, member_of, read_whole};
use crate::hash::tree::{decode_time, ttl_key};
use crate::sorted_set::layout::Member;
use crate::stream::layout::{self, Delivery, Key, Metadata, Prefix, Progress, StreamId};

/// The elements of a stored list, set, sorted set, stream or large hash.
#[derive(Debug)]
pub struct Elements {
    kind: Kind,
    head: Head,
    range: PageRange,
}

struct Pages<F> {
    range: PageRange,
    read: F,
}

impl<F: FnMut(&RecordKey) -> Result<Option<Bytes>, CommandError>> PageSource for Pages<F> {
    type Error = CommandError;

    fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, CommandError> {
        (self.read)(&RecordKey::page(self.range, number))
    }
}

/// Elements that are being collected up to a size.
struct Output {
    value: Value,
    /// The bytes that are left, or `None` if the limit has been exceeded.
    room: Option<usize>,
}

impl Output {
    /// Counts the element that was appended last, and removes it if it does not fit.
    fn count_last(&mut self) -> ControlFlow<()> {
        let index = self.value.n_elements().saturating_sub(1);
        let n_bytes = self.value.element_bytes(index).unwrap_or(0);
        self.room = self.room.and_then(|room| room.checked_sub(n_bytes));
        if self.room.is_some() {
            return ControlFlow::Continue(());
        }
        self.value.split_off(index.max(1));
        ControlFlow::Break(())
    }
}

impl Elements {
    /// Decodes the value of the record at `key`, whose kind must be a tree.
    pub fn new(key: &RecordKey, kind: Kind, stored: &Bytes) -> Result<Self, CommandError> {
        let head = Head::decode(stored)?;
        Ok(Self { kind, range: PageRange::new(key.point(), head.generation), head })
    }

    /// Reads a paged string, which has no elements. `read_page` returns the value of a record.
    pub fn read_string(
        &self,
        read_page: impl FnMut(&RecordKey) -> Result<Option<Bytes>, CommandError>,
    ) -> Result<Vec<u8>, CommandError> {
        read_whole(&self.head, &mut Pages { range: self.range, read: read_page })
    }

    /// The number of elements, as [`Value`] counts them. It is at least 1.
    pub fn count(&self) -> u64 {
        // The metadata of a stream is an element too.
        self.head.n_elements(self.kind).unwrap_or(self.head.tree.len().saturating_add(1))
    }

    /// Reads the elements at `indexes`, but only as many as fit into `max_bytes`, and at least one.
    /// `read_page` returns the value of a record.
    pub fn read(
        &self,
        indexes: Range<u64>,
        max_bytes: usize,
        read_page: impl FnMut(&RecordKey) -> Result<Option<Bytes>, CommandError>,
    ) -> Result<Value, CommandError> {
        let value = match self.kind {
            Kind::ExpiringHash => Value::ExpiringHash(Vec::new()),
            kind if kind.is_tree() => Value::empty(kind.data_type()),
            _ => return Err(Corrupt.into()),
        };
        let (start, end) = (indexes.start, indexes.end.min(self.count()));
        let mut output = Output { value, room: Some(max_bytes) };
        let pages = &mut Pages { range: self.range, read: read_page };
        // The metadata of a stream is in the head, and counts as the element after the entries.
        let n_before = match self.kind {
            Kind::Stream => self.head.tree.find(pages, Prefix::groups().key())?.rank,
            _ => u64::MAX,
        };
        self.append(pages, start..end.min(n_before), &mut output)?;
        if let (Value::Stream(items), Some(_)) = (&mut output.value, output.room) {
            if (start..end).contains(&n_before) {
                items.push(metadata(&self.head.metadata)?);
                let _ = output.count_last();
            }
            let ranks = start.saturating_sub(1).max(n_before)..end.saturating_sub(1);
            self.append(pages, ranks, &mut output)?;
        }
        if let Value::ExpiringHash(fields) = &mut output.value {
            let mut ttls = Cursor::new(&self.head.tree, 0);
            for field in fields {
                field.expiry_ms = decode_time(ttls.seek(pages, &ttl_key(&field.name))?)?;
            }
        }
        if output.value.n_elements() == 0 { Err(Corrupt.into()) } else { Ok(output.value) }
    }

    fn append(
        &self,
        pages: &mut impl PageSource<Error = CommandError>,
        ranks: Range<u64>,
        output: &mut Output,
    ) -> Result<(), CommandError> {
        if ranks.is_empty() || output.room.is_none() {
            return Ok(());
        }
        self.head.tree.visit(pages, ranks, Direction::Forward, |key, value| {
            match &mut output.value {
                Value::List(elements) => elements.push(value),
                Value::Set(members) => members.push(member_of(&[], &key)?),
                Value::Hash(fields) => fields.push((member_of(&[], &key)?, value)),
                Value::ExpiringHash(fields) => fields.push((member_of(&[], &key)?, value).into()),
                Value::SortedSet(members) => {
                    let Member { name, score } = Member::from_score_key(&key)?;
                    members.push((name, score));
                }
                Value::Stream(items) => items.push(stream_item(&key, &value)?),
                Value::String(_) | Value::Json(_) => return Err(Corrupt.into()),
            }
            Ok(output.count_last())
        })
    }
}

const fn id(id: StreamId) -> rdb::StreamId {
    rdb::StreamId(id.to_bits())
}

fn metadata(stored: &[u8]) -> Result<StreamItem, Corrupt> {
    let Metadata { last_id, max_deleted_id, n_added } = Metadata::decode(stored)?;
    let (last_id, max_deleted_id) = (id(last_id), id(max_deleted_id));
    Ok(StreamItem::Metadata { last_id, max_deleted_id, entries_added: n_added })
}

fn stream_item(key: &[u8], value: &Bytes) -> Result<StreamItem, Corrupt> {
    let group = || layout::group_of(key);
    Ok(match Key::decode(key)? {
        Key::Entry(entry) => {
            let mut words = layout::decode_fields(value)?.into_iter();
            let fields = std::iter::from_fn(|| words.next().zip(words.next())).collect();
            StreamItem::Entry { id: id(entry), fields }
        }
        Key::Group(name) => {
            let Progress { last_id, n_read } = Progress::decode(value)?;
            StreamItem::Group { name, last_id: id(last_id), entries_read: n_read }
        }
        Key::Pending(entry) => {
            let Delivery { time_ms: delivered_ms, count: deliveries, .. } =
                Delivery::decode(value)?;
            StreamItem::Pending { group: group()?, id: id(entry), delivered_ms, deliveries }
        }
        Key::Consumer(name) => {
            StreamItem::Consumer { group: group()?, name, seen_ms: layout::decode_time(value)? }
        }
        Key::Owned(entry) => {
            // The consumer's own key comes before a tag and the ID.
            let start =
                key.get(..key.len().saturating_sub(1 + size_of::<u128>())).ok_or(Corrupt)?;
            let Key::Consumer(consumer) = Key::decode(start)? else { return Err(Corrupt) };
            StreamItem::Owner { group: group()?, consumer, id: id(entry) }
        }
    })
}
