//! Pure. Unions, intersections and differences of trees. They hold one leaf of each input, so their
//! memory does not depend on the sizes of the inputs.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use btree::Corrupt;
use bytes::Bytes;

use super::Collection;
use crate::{CommandError, Context};

/// Inputs without pages take time although no record is read, so the time is also checked after
/// this many keys.
const KEYS_PER_TIME_CHECK: u64 = 64;

/// Selects the keys of a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Those in any input.
    Union,
    /// Those in all inputs. It is fastest if the smallest comes first.
    Intersection,
    /// Those in the first input only.
    Difference,
}

/// The index of an input that has a key, and its value for that key.
pub(crate) type Occurrence = (usize, Bytes);

/// Moves forward through the entries of a collection.
pub(crate) struct Cursor<'a> {
    collection: &'a Collection,
    position: btree::Cursor<'a>,
    prefix: &'static [u8],
    /// The size of the largest leaf so far, which has been counted as work.
    n_held_bytes: usize,
}

impl<'a> Cursor<'a> {
    /// Starts at `rank`. All keys from there on must have `prefix`, which the cursor hides.
    pub(crate) fn new(collection: &'a Collection, rank: u64, prefix: &'static [u8]) -> Self {
        let position = btree::Cursor::new(&collection.head.tree, rank);
        Self { collection, position, prefix, n_held_bytes: 0 }
    }

    /// Returns the key and the value of the next entry.
    pub(crate) fn advance(
        &mut self,
        ctx: &mut Context<'_>,
    ) -> Result<Option<(Bytes, Bytes)>, CommandError> {
        let entry = self.position.advance(&mut self.collection.pages(ctx.keyspace))?;
        self.hold_leaf(ctx)?;
        let Some((key, value)) = entry else { return Ok(None) };
        Ok(Some((key.slice_ref(key.strip_prefix(self.prefix).ok_or(Corrupt)?), value)))
    }

    fn seek(&mut self, ctx: &mut Context<'_>, key: &[u8]) -> Result<Option<Bytes>, CommandError> {
        let key = [self.prefix, key].concat();
        let value = self.position.seek(&mut self.collection.pages(ctx.keyspace), &key)?;
        self.hold_leaf(ctx)?;
        Ok(value)
    }

    fn hold_leaf(&mut self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        let n_more = self.position.n_bytes().saturating_sub(self.n_held_bytes);
        self.n_held_bytes += n_more;
        if n_more > 0 { ctx.work.hold_head(n_more) } else { Ok(()) }
    }
}

/// Calls `emit` with each key of the result in ascending order, until it breaks. The occurrences of
/// a key are in the order of the inputs.
pub(crate) fn combine(
    ctx: &mut Context<'_>,
    operation: Operation,
    mut inputs: Vec<Cursor<'_>>,
    mut emit: impl FnMut(
        &mut Context<'_>,
        Bytes,
        &[Occurrence],
    ) -> Result<ControlFlow<()>, CommandError>,
) -> Result<(), CommandError> {
    let n_merged = if operation == Operation::Union { inputs.len() } else { inputs.len().min(1) };
    let (merged, filters) = inputs.split_at_mut(n_merged);
    let mut merge = Merge::new(ctx, merged)?;
    let mut occurrences = Vec::new();
    let mut n_keys = 0_u64;
    let mut first_miss = None;
    'keys: while let Some(key) = merge.advance(ctx, &mut occurrences)? {
        n_keys += 1;
        if n_keys.is_multiple_of(KEYS_PER_TIME_CHECK) {
            ctx.keyspace.check_time()?;
        }
        for (index, input) in (n_merged..).zip(filters.iter_mut()) {
            let value = match input.seek(ctx, &key) {
                // Go on, so that the pages of all keys are fetched together.
                Err(miss) if ctx.keyspace.is_listing_reads() => {
                    first_miss.get_or_insert(miss);
                    continue 'keys;
                }
                value => value?,
            };
            if value.is_some() != (operation == Operation::Intersection) {
                continue 'keys;
            }
            occurrences.extend(value.map(|value| (index, value)));
        }
        if emit(ctx, key, &occurrences)?.is_break() {
            break;
        }
    }
    first_miss.map_or(Ok(()), Err)
}

/// Counts the keys that all inputs have, up to `limit` unless that is 0.
pub(crate) fn count_shared(
    ctx: &mut Context<'_>,
    inputs: Vec<Cursor<'_>>,
    limit: u64,
) -> Result<u64, CommandError> {
    let mut count = 0;
    combine(ctx, Operation::Intersection, inputs, |_, _, _| {
        count += 1;
        Ok(if count == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(count)
}

/// Yields the distinct keys of several inputs in ascending order.
struct Merge<'a, 'tree> {
    inputs: &'a mut [Cursor<'tree>],
    /// The next key of each input that has one.
    heap: BinaryHeap<Reverse<(Bytes, Occurrence)>>,
}

impl<'a, 'tree> Merge<'a, 'tree> {
    fn new(ctx: &mut Context<'_>, inputs: &'a mut [Cursor<'tree>]) -> Result<Self, CommandError> {
        let mut merge = Self { inputs, heap: BinaryHeap::new() };
        (0..merge.inputs.len()).try_for_each(|index| merge.refill(ctx, index))?;
        Ok(merge)
    }

    /// Returns the next key, and replaces `occurrences` with those of that key.
    fn advance(
        &mut self,
        ctx: &mut Context<'_>,
        occurrences: &mut Vec<Occurrence>,
    ) -> Result<Option<Bytes>, CommandError> {
        occurrences.clear();
        while let Some(Reverse((key, (index, value)))) = self.heap.pop() {
            occurrences.push((index, value));
            let is_last = self.heap.peek().is_none_or(|Reverse((next, _))| *next != key);
            self.refill(ctx, index)?;
            if is_last {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    fn refill(&mut self, ctx: &mut Context<'_>, index: usize) -> Result<(), CommandError> {
        if let Some((key, value)) = self.inputs[index].advance(ctx)? {
            self.heap.push(Reverse((key, (index, value))));
        }
        Ok(())
    }
}
