//! Shell. Migrates from store formats 11 and 12, by adding summaries to bare references.
//!
//! The new references go into a new SST, as if they had been flushed. No value changes, so each
//! replica migrates by itself, without the log, and a crash at any point is harmless.

use std::ops::Bound;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::Tables;
use super::flush::{entry, write_tables};
use crate::format::Generation;
use crate::merge::Entry;
use crate::packing::{BlobId, reference};
use crate::{ColumnFamily, ReadFailures, StoreError, Summary};

/// With a limit on the bytes of blobs, this bounds how long a step keeps its thread from
/// compacting.
const MAX_ENTRIES_PER_STEP: usize = 65_536;

/// The summaries that one step has read.
#[derive(Default)]
pub(in super::super) struct Summaries {
    found: Vec<(Bytes, BlobId, Summary)>,
    /// The key after which the next step continues, or `None` if this is the last step.
    last_key: Option<Bytes>,
}

impl Tables {
    /// Whether there may be bare references although the format allows summaries.
    pub(in super::super) fn needs_migration(&self) -> bool {
        self.has_bare_references.load(Ordering::Relaxed)
            && self.generation() >= Generation::Summaries
    }

    /// Reads the blobs of the bare references that follow the key `after`. A damaged blob is
    /// skipped, and so keeps its bare reference.
    pub(in super::super) fn read_summaries(
        &self,
        after: Option<&[u8]>,
        failures: &ReadFailures,
    ) -> Result<Summaries, StoreError> {
        if after.is_none() {
            // Wait for a flush that started in the previous format.
            drop(self.writing.write());
        }
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let no_memtables = None::<std::iter::Empty<Entry>>;
        let entries = self.records().scan(no_memtables, from, Bound::Unbounded, failures);
        let mut summaries = Summaries::default();
        let mut n_bytes = 0;
        for (n_entries, entry) in (1..).zip(entries) {
            let (key, value) = entry?;
            if let Some(value) = value
                && let Some(id) = value.bare_reference()
                && let Ok(summary) = value.summary()
            {
                n_bytes += summary.n_bytes as u64;
                summaries.found.push((key.clone(), id, summary));
            }
            if n_entries == MAX_ENTRIES_PER_STEP || n_bytes >= self.target_table_bytes {
                summaries.last_key = Some(key);
                break;
            }
        }
        Ok(summaries)
    }

    /// Stores the summaries of the records that have not changed since they were read. Returns the
    /// key after which to continue, or `None` if the migration is complete.
    pub(in super::super) fn store_summaries(
        &self,
        summaries: Summaries,
    ) -> Result<Option<Bytes>, StoreError> {
        let tree = &self.trees[ColumnFamily::Records as usize];
        // No flush may run between the check and the write, or its records would be shadowed.
        self.compact_exclusively(tree, || {
            let list = self.records();
            let number = self.seqnos.next();
            let entries = summaries
                .found
                .iter()
                .filter(|(key, id, _)| list.blob_of(key).is_ok_and(|newest| newest == Some(*id)))
                .map(|(key, id, summary)| entry(key, Some(reference(*id, summary)), number));
            self.register(ColumnFamily::Records, &write_tables(&tree.lsm(), entries)?)?;
            if summaries.last_key.is_none() {
                self.mark_blobs(Generation::Summaries, number)?;
            }
            Ok(())
        })?;
        Ok(summaries.last_key)
    }
}
