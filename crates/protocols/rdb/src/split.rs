//! Pure. Cuts a collection into parts of bounded size as its elements arrive.

use crate::item::{Entry, Item, Part};
use crate::value::Value;

/// The maximum number of elements in a part. A shard serves nobody else while it stores one, and
/// each element may change another page.
pub const MAX_PART_ELEMENTS: usize = 1_024;

/// Collects the elements of one key.
#[derive(Debug)]
pub struct Splitter {
    /// The key, with the elements that are not yet in a part.
    entry: Entry,
    /// The number of elements before those.
    offset: u64,
    max_bytes: usize,
    /// How many elements are known to fit into the next part, and their size.
    n_fitting: usize,
    n_bytes: usize,
}

impl Splitter {
    /// Starts with the elements of `entry`. A part has at most `max_bytes`, unless it has only one
    /// element.
    pub const fn new(entry: Entry, max_bytes: usize) -> Self {
        Self { entry, offset: 0, max_bytes, n_fitting: 0, n_bytes: 0 }
    }

    /// The elements that are not yet in a part.
    pub const fn value(&self) -> &Value {
        &self.entry.value
    }

    /// Like [`Self::value`]. Only append to them.
    pub const fn value_mut(&mut self) -> &mut Value {
        &mut self.entry.value
    }

    /// Removes and returns the next part if it is full, and more elements follow it.
    pub fn take_part(&mut self) -> Option<Part> {
        // A hash that fits into one record stays whole, for clusters that store no collections.
        let may_be_whole = self.offset == 0 && matches!(self.entry.value, Value::Hash(_));
        loop {
            let n_bytes = self.n_bytes + self.entry.value.element_bytes(self.n_fitting)?;
            let is_full = self.n_fitting == MAX_PART_ELEMENTS && !may_be_whole;
            if is_full || self.n_fitting > 0 && n_bytes > self.max_bytes {
                break;
            }
            (self.n_fitting, self.n_bytes) = (self.n_fitting + 1, n_bytes);
        }
        let rest = self.entry.value.split_off(self.n_fitting);
        let value = std::mem::replace(&mut self.entry.value, rest);
        let entry = Entry { key: self.entry.key.clone(), value, ..self.entry };
        let part = Part { entry, offset: self.offset, is_last: false };
        self.offset += self.n_fitting as u64;
        (self.n_fitting, self.n_bytes) = (0, 0);
        Some(part)
    }

    /// Returns the last part, or the whole key if it is small, or `None` if it has no elements.
    /// Call this once [`Self::take_part`] has returned `None` for the last element.
    pub fn finish(self) -> Option<Item> {
        let Self { entry, offset, .. } = self;
        if offset > 0 || self.n_bytes > self.max_bytes {
            return Some(Item::Part(Part { entry, offset, is_last: true }));
        }
        let value = entry.value.simplified();
        (value.n_elements() > 0).then_some(Item::Entry(Entry { value, ..entry }))
    }
}
