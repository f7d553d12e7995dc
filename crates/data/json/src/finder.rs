//! Pure. Finds children by name or position, and indexes the containers that it keeps scanning.

use std::collections::BTreeMap;

use crate::budget::{Budget, Exhausted};
use crate::value::{ChildIndex, Type, Value, clamp_index};

/// The work of visiting a value, apart from scanning it, in bytes.
pub(crate) const VISIT_BYTES: usize = 16;
/// A shorter scan costs about as much as remembering it.
const MIN_COUNTED_BYTES: usize = 512;
/// A container is indexed once the scans add up to this many times its size.
const SCANS_BEFORE_INDEX: usize = 2;
/// The children that may be indexed, for each match that the budget allows.
const CHILDREN_PER_MATCH: usize = 4;
/// Remembering a container takes as much memory as indexing this many children.
const CHILDREN_PER_CONTAINER: usize = 16;

enum Known {
    /// The bytes that have been scanned.
    Scanned(usize),
    Indexed(ChildIndex),
    TooManyChildren,
}

/// What the lookups in one document have learned.
#[derive(Default)]
pub(crate) struct Finder {
    /// By the position of the container.
    known: BTreeMap<usize, Known>,
    /// The memory in use, as a number of indexed children.
    n_held: usize,
}

impl Finder {
    /// Finds the member of an object by its name in quotes.
    pub(crate) fn member<'a>(
        &mut self,
        object: Value<'a>,
        name: &[u8],
        budget: &mut dyn Budget,
    ) -> Result<Option<Value<'a>>, Exhausted> {
        budget.spend(VISIT_BYTES + name.len())?;
        if object.kind() != Type::Object {
            return Ok(None);
        }
        match self.index(object) {
            Some(index) => Ok(index.find(object, name).map(|(_, member)| member)),
            None => self.count_scan(object, object.member(name), budget),
        }
    }

    /// Finds the element of an array at an index, which counts from the end if it is negative.
    pub(crate) fn element<'a>(
        &mut self,
        array: Value<'a>,
        index: i64,
        budget: &mut dyn Budget,
    ) -> Result<Option<Value<'a>>, Exhausted> {
        budget.spend(VISIT_BYTES)?;
        if array.kind() != Type::Array {
            return Ok(None);
        }
        let position = self.resolve(array, index, budget)?;
        match self.index(array) {
            Some(index) => Ok(index.get(array, position)),
            None => self.count_scan(array, array.children().nth(position), budget),
        }
    }

    /// Converts an index to one from the start. Only a negative index needs the array's length.
    pub(crate) fn resolve(
        &mut self,
        array: Value<'_>,
        index: i64,
        budget: &mut dyn Budget,
    ) -> Result<usize, Exhausted> {
        let length = match self.index(array) {
            _ if index >= 0 => usize::MAX,
            Some(children) => children.len(),
            None => {
                self.count_scan(array, None, budget)?;
                array.children().count()
            }
        };
        Ok(clamp_index(index, length))
    }

    fn index(&self, container: Value<'_>) -> Option<&ChildIndex> {
        match self.known.get(&container.start)? {
            Known::Indexed(index) => Some(index),
            Known::Scanned(_) | Known::TooManyChildren => None,
        }
    }

    /// Counts a scan up to the child that it has `found`, or else to the end. Returns that child.
    fn count_scan<'a>(
        &mut self,
        container: Value<'a>,
        found: Option<Value<'a>>,
        budget: &mut dyn Budget,
    ) -> Result<Option<Value<'a>>, Exhausted> {
        let n_bytes = found.unwrap_or(container).end() - container.start;
        budget.spend(n_bytes)?;
        if n_bytes >= MIN_COUNTED_BYTES {
            self.remember(container, n_bytes, budget)?;
        }
        Ok(found)
    }

    fn remember(
        &mut self,
        container: Value<'_>,
        n_bytes: usize,
        budget: &mut dyn Budget,
    ) -> Result<(), Exhausted> {
        let max_held = budget.max_matches().saturating_mul(CHILDREN_PER_MATCH);
        if self.n_held >= max_held {
            return Ok(());
        }
        let known = self.known.entry(container.start).or_insert_with(|| {
            self.n_held += CHILDREN_PER_CONTAINER;
            Known::Scanned(0)
        });
        let Known::Scanned(n_scanned) = known else { return Ok(()) };
        *n_scanned += n_bytes;
        if *n_scanned / SCANS_BEFORE_INDEX >= container.text.len() {
            // One scan counts the children, and one indexes them.
            budget.spend(2 * container.text.len())?;
            let n_held = self.n_held + container.children().count();
            *known = Known::TooManyChildren;
            if n_held <= max_held {
                (self.n_held, *known) = (n_held, Known::Indexed(ChildIndex::new(container)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Allowance;

    #[test]
    fn an_index_must_fit_into_the_memory_for_matches() {
        let text = format!("[{}1]", "0,".repeat(999));
        let array = Value::root(text.as_bytes());
        let n_needed = (1_000 + CHILDREN_PER_CONTAINER) / CHILDREN_PER_MATCH;
        for max_matches in [1, n_needed - 1, n_needed] {
            let budget = &mut Allowance { max_matches, ..Allowance::UNLIMITED };
            let mut finder = Finder::default();
            for _ in 0..=SCANS_BEFORE_INDEX {
                assert_eq!(finder.element(array, -1, budget).unwrap().unwrap().text, b"1");
            }
            assert_eq!(finder.index(array).is_some(), max_matches == n_needed);
        }
    }
}
