//! Pure. Decodes a stream in any revision of its encoding, one item at a time.

use std::io::Read;

use bytes::Bytes;

use super::{DELETED, SAME_FIELDS, UNKNOWN};
use crate::error::Error;
use crate::input::Input;
use crate::item::SkipReason;
use crate::packed::{Packed, Packing};
use crate::skip;
use crate::strings::{MALFORMED, Strings};
use crate::value::{ELEMENT_BYTES, StreamId, StreamItem, field_bytes};

/// What comes next in the input. The numbers count what is left of a section.
#[derive(Clone, Copy)]
enum Section {
    Nodes(u64),
    Groups,
    Pending(u64),
    Consumers,
    /// The IDs that a consumer owns.
    Owned(u64),
    /// The IDs that XNACK has released.
    Released(u64),
}

pub(crate) struct StreamDecoder {
    revision: u8,
    section: Section,
    node: Option<Node>,
    n_entries: u64,
    last_entry: StreamId,
    n_groups_left: u64,
    n_consumers_left: u64,
    /// The pending entries of the current group whose owner has not been read.
    n_unowned: u64,
    group: Bytes,
    consumer: Bytes,
}

impl StreamDecoder {
    pub(crate) fn new(revision: u8, n_nodes: u64) -> Self {
        Self {
            revision,
            section: Section::Nodes(n_nodes),
            node: None,
            n_entries: 0,
            last_entry: StreamId::default(),
            n_groups_left: 0,
            n_consumers_left: 0,
            n_unowned: 0,
            group: Bytes::new(),
            consumer: Bytes::new(),
        }
    }

    /// Returns the next item, or `None` at the end, after which it must not be called again.
    pub(crate) fn next<S: Read>(
        &mut self,
        input: &mut Input<S>,
        strings: &mut Strings,
    ) -> Result<Option<StreamItem>, Error> {
        loop {
            if let Some(entry) = self.entry(input, strings)? {
                return Ok(Some(entry));
            }
            let item = match self.section {
                Section::Nodes(0) => self.metadata(input, strings)?,
                Section::Nodes(n_left) => {
                    self.section = Section::Nodes(n_left - 1);
                    self.node = Node::read(input, strings)?;
                    continue;
                }
                Section::Groups if self.n_unowned > 0 => {
                    return Err(input.corrupt("a pending entry has no consumer"));
                }
                Section::Groups if self.n_groups_left > 0 => self.group(input, strings)?,
                Section::Groups if self.revision >= 4 => {
                    if skip::idempotent_producers(input)? {
                        strings.skip(SkipReason::IdempotentIds);
                    }
                    return Ok(None);
                }
                Section::Groups => return Ok(None),
                Section::Pending(0) => {
                    (self.n_consumers_left, self.section) = (input.length()?, Section::Consumers);
                    continue;
                }
                Section::Pending(n_left) => {
                    self.section = Section::Pending(n_left - 1);
                    let (id, delivered_ms) = (raw_id(input)?, time(input)?);
                    let (group, deliveries) = (self.group.clone(), input.length()?);
                    StreamItem::Pending { group, id, delivered_ms, deliveries }
                }
                Section::Consumers | Section::Owned(0) => match self.consumer(input, strings)? {
                    Some(consumer) => consumer,
                    None => continue,
                },
                Section::Released(0) => {
                    self.section = Section::Groups;
                    continue;
                }
                Section::Owned(n_left) => self.owner(input, Section::Owned(n_left - 1))?,
                Section::Released(n_left) => self.owner(input, Section::Released(n_left - 1))?,
            };
            return Ok(Some(item));
        }
    }

    /// Returns the next live entry of the current node.
    fn entry<S: Read>(
        &mut self,
        input: &Input<S>,
        strings: &mut Strings,
    ) -> Result<Option<StreamItem>, Error> {
        let is_wanted = strings.skipped.is_none();
        while let Some(node) = self.node.as_mut().filter(|it| is_wanted && !it.rest.is_finished()) {
            let entry = node.entry(strings).ok_or_else(|| input.corrupt(MALFORMED))?;
            let (flags, id, fields) = entry;
            if flags & DELETED != 0 && strings.skipped.is_none() {
                continue;
            }
            if id <= self.last_entry {
                return Err(input.corrupt("stream entries out of order"));
            }
            (self.last_entry, self.n_entries) = (id, self.n_entries + 1);
            return Ok(Some(StreamItem::Entry { id, fields }));
        }
        self.node = None;
        Ok(None)
    }

    fn metadata<S: Read>(
        &mut self,
        input: &mut Input<S>,
        strings: &Strings,
    ) -> Result<StreamItem, Error> {
        let (length, last_id) = (input.length()?, id(input)?);
        let (mut max_deleted_id, mut entries_added) = (StreamId::default(), length);
        if self.revision >= 2 {
            let _first_id = id(input)?;
            (max_deleted_id, entries_added) = (id(input)?, input.length()?);
        }
        if strings.skipped.is_none() && (length != self.n_entries || last_id < self.last_entry) {
            return Err(input.corrupt("the stream's metadata does not match its entries"));
        }
        (self.n_groups_left, self.section) = (input.length()?, Section::Groups);
        Ok(StreamItem::Metadata { last_id, max_deleted_id, entries_added })
    }

    fn group<S: Read>(
        &mut self,
        input: &mut Input<S>,
        strings: &mut Strings,
    ) -> Result<StreamItem, Error> {
        self.n_groups_left -= 1;
        self.group = strings.read(input)?;
        let last_id = id(input)?;
        let entries_read = if self.revision >= 2 { input.length()? } else { UNKNOWN };
        let entries_read = (entries_read != UNKNOWN).then_some(entries_read);
        self.n_unowned = input.length()?;
        self.section = Section::Pending(self.n_unowned);
        Ok(StreamItem::Group { name: self.group.clone(), last_id, entries_read })
    }

    /// Reads the group's next consumer, if it has one. ringkv has no pending entries without an
    /// owner, so those that XNACK has released go to a consumer with an empty name.
    fn consumer<S: Read>(
        &mut self,
        input: &mut Input<S>,
        strings: &mut Strings,
    ) -> Result<Option<StreamItem>, Error> {
        let mut seen_ms = 0;
        if let Some(n_left) = self.n_consumers_left.checked_sub(1) {
            (self.n_consumers_left, self.consumer) = (n_left, strings.read(input)?);
            seen_ms = time(input)?;
            if self.revision >= 3 {
                let _active_ms = time(input)?;
            }
            self.section = Section::Owned(input.length()?);
        } else {
            let n_released = if self.revision >= 5 { input.length()? } else { 0 };
            (self.consumer, self.section) = (Bytes::new(), Section::Released(n_released));
            if n_released == 0 {
                return Ok(None);
            }
        }
        let (group, name) = (self.group.clone(), self.consumer.clone());
        Ok(Some(StreamItem::Consumer { group, name, seen_ms }))
    }

    fn owner<S: Read>(&mut self, input: &mut Input<S>, next: Section) -> Result<StreamItem, Error> {
        let n_unowned = self.n_unowned.checked_sub(1);
        self.n_unowned = n_unowned.ok_or_else(|| input.corrupt("an owned entry is not pending"))?;
        self.section = next;
        let (group, consumer) = (self.group.clone(), self.consumer.clone());
        Ok(StreamItem::Owner { group, consumer, id: raw_id(input)? })
    }
}

/// A node whose entries are being read.
struct Node {
    master_id: StreamId,
    n_master_fields: u64,
    /// Positioned at the master fields.
    master_fields: Packed,
    rest: Packed,
}

type Fields = Vec<(Bytes, Bytes)>;

impl Node {
    /// Returns `None` if the node was skipped.
    fn read<S: Read>(input: &mut Input<S>, strings: &mut Strings) -> Result<Option<Self>, Error> {
        let key = input.string(size_of::<StreamId>())?;
        let master_id = key.and_then(|key| key[..].try_into().ok()).map(u128::from_be_bytes);
        let master_id = StreamId(master_id.ok_or_else(|| input.corrupt("invalid stream node"))?);
        let open = |mut rest: Packed| {
            let (_n_live, _n_deleted) = (rest.integer()?, rest.integer()?);
            let (n_master_fields, master_fields) = (rest.integer()?.try_into().ok()?, rest.clone());
            (0..n_master_fields).try_for_each(|_| rest.element().map(drop))?;
            (rest.integer()? == 0).then_some(Self {
                master_id,
                n_master_fields,
                master_fields,
                rest,
            })
        };
        let packed = strings.read_packed(input, Packing::Listpack)?;
        packed.map(|packed| open(packed).ok_or_else(|| input.corrupt(MALFORMED))).transpose()
    }

    /// Returns the flags, ID and fields of the next entry, or `None` if it is malformed. Stops
    /// within the entry if that is too large.
    fn entry(&mut self, strings: &mut Strings) -> Option<(i64, StreamId, Fields)> {
        let (rest, [ms, sequence]) = (&mut self.rest, self.master_id.halves());
        let flags = rest.integer()?;
        let ms = ms.wrapping_add_signed(rest.integer()?);
        let id = StreamId::new(ms, sequence.wrapping_add_signed(rest.integer()?));
        let (mut names, n_fields) = match flags & SAME_FIELDS {
            0 => (None, rest.integer()?.try_into().ok()?),
            _ => (Some(self.master_fields.clone()), self.n_master_fields),
        };
        let (mut fields, mut n_bytes) = (Vec::new(), 0);
        for _ in 0..n_fields {
            let field = (names.as_mut().unwrap_or(rest).element()?, rest.element()?);
            n_bytes += field_bytes(&field);
            strings.check_size(n_bytes - ELEMENT_BYTES);
            if strings.skipped.is_some() {
                return Some((flags, id, fields));
            }
            fields.push(field);
        }
        let _n_elements = rest.integer()?;
        (n_fields > 0).then_some((flags, id, fields))
    }
}

fn id<S: Read>(input: &mut Input<S>) -> Result<StreamId, Error> {
    Ok(StreamId::new(input.length()?, input.length()?))
}

fn raw_id<S: Read>(input: &mut Input<S>) -> Result<StreamId, Error> {
    input.array().map(u128::from_be_bytes).map(StreamId)
}

fn time<S: Read>(input: &mut Input<S>) -> Result<u64, Error> {
    Ok(i64::from_le_bytes(input.array()?).try_into().unwrap_or(0))
}
