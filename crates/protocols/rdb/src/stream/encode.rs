//! Pure. Encodes a stream as Redis 7.0 does, in one pass over its items.
//!
//! Each section starts with a count that is known only at its end. The encoder leaves room for it,
//! and its caller fills it in.

use bytes::{BufMut as _, Bytes};

use super::{SAME_FIELDS, UNKNOWN};
use crate::error::ErrorKind;
use crate::output::{put_length, put_string};
use crate::packed::Listpack;
use crate::value::{StreamId, StreamItem, field_bytes};

/// The defaults of `stream-node-max-entries` and `stream-node-max-bytes`.
const MAX_NODE_ENTRIES: usize = 100;
const MAX_NODE_BYTES: usize = 4_096;
const OUT_OF_ORDER: ErrorKind = ErrorKind::Corrupt("stream items out of order");

/// A count that belongs at a position of the output, as 8 big-endian bytes that are zero so far.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Count {
    pub(crate) position: u64,
    pub(crate) value: u64,
}

impl Count {
    /// Leaves room for a count in `out`, which starts at the position `base`.
    pub(crate) fn reserve(out: &mut Vec<u8>, base: u64) -> Self {
        out.push(0x81);
        let position = base + out.len() as u64;
        out.put_u64(0);
        Self { position, value: 0 }
    }

    /// Writes the count to `out`, which starts at the position `base`. Returns false if its place
    /// is not there.
    pub(crate) fn fill_in(self, out: &mut [u8], base: u64) -> bool {
        let start = self.position.checked_sub(base).and_then(|start| usize::try_from(start).ok());
        let place = start.and_then(|start| out.get_mut(start..)?.first_chunk_mut());
        place.map(|place| *place = self.value.to_be_bytes()).is_some()
    }
}

/// The innermost open section.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Section {
    Nodes,
    Groups,
    Pending,
    Owned,
}

#[derive(Debug)]
pub(crate) struct StreamEncoder {
    section: Section,
    /// The counts of the open sections, the innermost last.
    open: Vec<Count>,
    /// The counts that are final, for the caller to take.
    pub(crate) closed: Vec<Count>,
    n_entries: u64,
    first_id: Option<StreamId>,
}

impl StreamEncoder {
    /// Starts a stream. In all methods, `out` starts at the position `base` of the whole output.
    pub(crate) fn start(out: &mut Vec<u8>, base: u64) -> Self {
        let open = vec![Count::reserve(out, base)];
        Self { section: Section::Nodes, open, closed: Vec::new(), n_entries: 0, first_id: None }
    }

    /// Appends items, and fails if they are not in the order of a file.
    pub(crate) fn put(
        &mut self,
        out: &mut Vec<u8>,
        base: u64,
        mut items: &[StreamItem],
    ) -> Result<(), ErrorKind> {
        while let Some(item) = items.first() {
            let n_items = match self.section {
                Section::Nodes => self.put_node(out, items),
                _ => 0,
            };
            if n_items == 0 {
                self.put_item(out, base, item)?;
            }
            items = items.get(n_items.max(1)..).unwrap_or_default();
        }
        Ok(())
    }

    /// Closes all sections, and fails if the metadata is missing.
    pub(crate) fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), ErrorKind> {
        self.close_group(out)?;
        self.closed.append(&mut self.open);
        Ok(())
    }

    /// Like [`Self::finish`], but also fills in the counts. `out` must be the whole output.
    pub(crate) fn finish_in_place(mut self, out: &mut Vec<u8>) -> Result<(), ErrorKind> {
        self.finish(out)?;
        for count in self.closed {
            count.fill_in(out, 0);
        }
        Ok(())
    }

    /// Appends one node with the leading entries of `items`, and returns their number.
    fn put_node(&mut self, out: &mut Vec<u8>, items: &[StreamItem]) -> usize {
        let mut n_bytes = 0;
        let entries = items.iter().take(MAX_NODE_ENTRIES).map_while(|item| {
            let StreamItem::Entry { id, fields } = item else { return None };
            let is_first = n_bytes == 0;
            n_bytes += fields.iter().map(field_bytes).sum::<usize>();
            (is_first || n_bytes <= MAX_NODE_BYTES).then_some((*id, &fields[..]))
        });
        let entries: Vec<_> = entries.collect();
        let Some(&(master_id, master_fields)) = entries.first() else { return 0 };
        put_string(out, &master_id.0.to_be_bytes());
        put_string(out, &listpack(master_id, master_fields, &entries));
        self.count();
        self.first_id.get_or_insert(master_id);
        self.n_entries += entries.len() as u64;
        entries.len()
    }

    fn put_item(
        &mut self,
        out: &mut Vec<u8>,
        base: u64,
        item: &StreamItem,
    ) -> Result<(), ErrorKind> {
        match (item, self.section) {
            (StreamItem::Metadata { last_id, max_deleted_id, entries_added }, Section::Nodes) => {
                put_length(out, self.n_entries);
                let ids = [*last_id, self.first_id.unwrap_or_default(), *max_deleted_id];
                ids.into_iter().flat_map(StreamId::halves).for_each(|half| put_length(out, half));
                put_length(out, *entries_added);
                self.close();
                self.open(out, base, Section::Groups);
            }
            (StreamItem::Group { name, last_id, entries_read }, _) => {
                self.close_group(out)?;
                self.count();
                put_string(out, name);
                last_id.halves().into_iter().for_each(|half| put_length(out, half));
                put_length(out, entries_read.unwrap_or(UNKNOWN));
                self.open(out, base, Section::Pending);
            }
            (StreamItem::Pending { id, delivered_ms, deliveries, .. }, Section::Pending) => {
                self.count();
                out.put_u128(id.0);
                out.put_u64_le(*delivered_ms);
                put_length(out, *deliveries);
            }
            (StreamItem::Consumer { name, seen_ms, .. }, Section::Pending | Section::Owned) => {
                self.close();
                if self.section == Section::Pending {
                    self.open.push(Count::reserve(out, base));
                }
                self.count();
                put_string(out, name);
                out.put_u64_le(*seen_ms);
                self.open(out, base, Section::Owned);
            }
            (StreamItem::Owner { id, .. }, Section::Owned) => {
                self.count();
                out.put_u128(id.0);
            }
            _ => return Err(OUT_OF_ORDER),
        }
        Ok(())
    }

    fn close_group(&mut self, out: &mut Vec<u8>) -> Result<(), ErrorKind> {
        match self.section {
            Section::Nodes => return Err(OUT_OF_ORDER),
            Section::Groups => {}
            Section::Pending => {
                self.close();
                // The number of consumers.
                put_length(out, 0);
            }
            Section::Owned => (0..2).for_each(|_| self.close()),
        }
        Ok(())
    }

    fn open(&mut self, out: &mut Vec<u8>, base: u64, section: Section) {
        self.open.push(Count::reserve(out, base));
        self.section = section;
    }

    fn close(&mut self) {
        self.closed.extend(self.open.pop());
    }

    /// Counts one more element of the innermost section.
    fn count(&mut self) {
        self.open.last_mut().into_iter().for_each(|count| count.value += 1);
    }
}

type Fields<'a> = &'a [(Bytes, Bytes)];

fn listpack(
    master_id: StreamId,
    master: Fields<'_>,
    entries: &[(StreamId, Fields<'_>)],
) -> Vec<u8> {
    let mut pack = Listpack::new();
    [entries.len() as i64, 0, master.len() as i64].into_iter().for_each(|n| pack.integer(n));
    master.iter().for_each(|(name, _)| pack.string(name));
    pack.integer(0);
    for (id, fields) in entries {
        let is_same = fields.iter().map(|(name, _)| name).eq(master.iter().map(|(name, _)| name));
        let n_fields = fields.len() as i64;
        pack.integer(if is_same { SAME_FIELDS } else { 0 });
        for (half, master_half) in id.halves().into_iter().zip(master_id.halves()) {
            pack.integer(half.wrapping_sub(master_half).cast_signed());
        }
        if !is_same {
            pack.integer(n_fields);
        }
        for (name, value) in *fields {
            if !is_same {
                pack.string(name);
            }
            pack.string(value);
        }
        pack.integer(if is_same { 3 + n_fields } else { 4 + 2 * n_fields });
    }
    pack.finish()
}
