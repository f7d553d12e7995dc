//! Shell. Works on whole databases: scans one, deletes flushed records, and builds and drops
//! indexes. Long operations run in steps of one commit each, so that the caller can pace them.

use bytes::Bytes;
use engine::{Change, ColumnFamily};
use ring::{DatabaseSet, RangeSet, RingRange};

use super::database_index::{put_complete, put_entry};
use super::sweep::index_entry;
use super::{
    Flushes, MetaKey, Op, ReadMode, RecordHeader, RecordKey, ScannedHeader, Scope, Store,
    StoreError,
};

/// A step ends after this many entries, or this many bytes of keys. That limits how long other
/// writers wait for its commit.
pub(super) const MAX_STEP_ENTRIES: usize = 1_024;
const MAX_STEP_KEY_BYTES: usize = 256 << 10;

/// The keys and headers of committed records, in point order.
pub(super) type HeaderScan<'a> =
    Box<dyn Iterator<Item = Result<(RecordKey, ScannedHeader), StoreError>> + 'a>;

/// A key that a pass has reached, with its header if that is readable.
type Visited = (RecordKey, Option<RecordHeader>);

/// The position of a pass over the keys in some ranges.
#[derive(Clone, Debug)]
pub struct Pass {
    scope: Scope,
    /// A stack of the unfinished ranges.
    ranges: Vec<RingRange>,
    after: Option<RecordKey>,
}

impl Pass {
    /// Starts a pass that visits at least the keys of `scope` in `ranges`.
    pub fn new(scope: Scope, ranges: &RangeSet) -> Self {
        Self { scope, ranges: ranges.iter().rev().collect(), after: None }
    }

    /// Whether the pass has visited all its keys.
    pub fn is_finished(&self) -> bool {
        self.ranges.is_empty()
    }
}

/// The progress of a change to the set of indexed databases. Only one may run at a time. After an
/// error or a crash, start a new one.
#[derive(Debug)]
pub struct Reindexing {
    wanted: DatabaseSet,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Drop,
    /// Deletes the entries of dropped and unfinished indexes, which are outdated.
    Clear {
        after: Bytes,
    },
    Build(Pass),
    Finished,
}

impl Reindexing {
    /// Starts a change after which exactly these databases have an index.
    pub const fn new(wanted: DatabaseSet) -> Self {
        Self { wanted, phase: Phase::Drop }
    }

    /// Whether the change is complete.
    pub const fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Finished)
    }
}

impl Store {
    /// Returns the committed flushes. Reads and scans of a [`Store`] do not apply them, unlike
    /// those of its writer and its snapshots.
    pub fn flushes(&self) -> Result<Flushes, StoreError> {
        Flushes::from_stored(self.get_meta(MetaKey::Flushes)?.as_deref())
    }

    /// Returns the databases that have a complete index.
    pub fn indexed_databases(&self) -> DatabaseSet {
        *self.records.indexes.complete.read()
    }

    /// Deletes the next records that `flushes` hide. These must be durable: a handoff would
    /// otherwise skip records that a crash brings back. `visit` sees the records beforehand,
    /// though it can miss some under concurrent writes. After an error, start a new pass.
    pub fn purge_step(
        &self,
        pass: &mut Pass,
        flushes: &Flushes,
        mut visit: impl FnMut(&RecordKey, RecordHeader),
    ) -> Result<(), StoreError> {
        let is_flushed = |(key, header): &Visited| flushes.hides_header(key, *header);
        let preview = self.preview(pass, is_flushed)?;
        if preview.is_empty() {
            return Ok(());
        }
        for (key, header) in preview {
            header.into_iter().for_each(|header| visit(&key, header));
        }
        self.commit_with(|records| {
            let mut changes = Vec::new();
            let mut removals = Vec::new();
            for (key, header) in self.advance(pass)?.into_iter().filter(is_flushed) {
                if let Some(expiry_ms) = header.and_then(|header| header.expiry_ms) {
                    changes
                        .push(Change::Remove(ColumnFamily::Expiry, index_entry(expiry_ms, &key).0));
                }
                removals.push(Op::Remove(key));
            }
            changes.extend(records.changes(&removals));
            Ok(changes)
        })
    }

    /// Runs the next step of a change to the indexes. Releases before store format 13 do not
    /// update an index, so they must be unable to open the store.
    pub fn reindex_step(&self, reindexing: &mut Reindexing) -> Result<(), StoreError> {
        let wanted = reindexing.wanted;
        let missing = wanted - self.indexed_databases();
        match &mut reindexing.phase {
            Phase::Drop => {
                if self.records.indexes.maintained() != wanted - missing {
                    self.set_complete(wanted - missing)?;
                    self.set_maintained(wanted - missing)?;
                }
                reindexing.phase = Phase::Clear { after: Bytes::new() };
            }
            Phase::Clear { after } => match self.clear_leftovers(after)? {
                Some(last) => *after = last,
                None if missing.is_empty() => reindexing.phase = Phase::Finished,
                None => {
                    self.set_maintained(wanted)?;
                    reindexing.phase = Phase::Build(Pass::new(Scope::All, &RangeSet::full()));
                }
            },
            Phase::Build(pass) if pass.is_finished() => {
                self.set_complete(wanted)?;
                reindexing.phase = Phase::Finished;
            }
            Phase::Build(pass) => self.build_step(pass, missing)?,
            Phase::Finished => {}
        }
        Ok(())
    }

    /// Narrows `range` down to the parts that may hold keys of `database` or their pages, by
    /// reading at most `limit` entries of its index. The result holds only beyond the key `after`.
    pub fn ranges_of_database(
        &self,
        database: u8,
        range: RingRange,
        after: Option<&RecordKey>,
        limit: usize,
    ) -> Result<Vec<RingRange>, StoreError> {
        let Some(index) = self.records.indexes.scan(database, range, after) else {
            return Ok(vec![range]);
        };
        let mut ranges = Vec::from_iter(after.map(|key| key.point().slot()));
        for (n_read, entry) in (1..).zip(index) {
            let (key, header) = entry?;
            let slot = key.point().slot();
            ranges.extend((header != Some(RecordHeader::REMOVED)).then_some(slot));
            if n_read == limit {
                ranges.extend(RingRange::new(slot.start(), range.last()));
                break;
            }
        }
        Ok(ranges)
    }

    /// Like [`Store::scan_headers`], but reads the index of `scope` if there is one, and includes
    /// [removed](RecordHeader::REMOVED) keys.
    pub fn scan_scope(
        &self,
        scope: Scope,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> HeaderScan<'_> {
        let index = match scope {
            Scope::Database(database) => self.records.indexes.scan(database, range, after),
            Scope::All => None,
        };
        let Some(index) = index else {
            return Box::new(self.scan_raw(range, after).map(|entry| {
                let (key, record) = entry?;
                Ok((key, record.map_or(Ok(RecordHeader::REMOVED), |record| record.header())))
            }));
        };
        Box::new(index.filter_map(|entry| match entry {
            Ok((key, Some(header))) => Some(Ok((key, Ok(header)))),
            Ok((key, None)) => {
                let header = self.records.header(key.as_bytes(), ReadMode::Blocking).transpose()?;
                Some(Ok((key, header)))
            }
            Err(error) => Some(Err(error)),
        }))
    }

    /// Returns the next keys of a pass.
    fn advance(&self, pass: &mut Pass) -> Result<Vec<Visited>, StoreError> {
        let mut found = Vec::new();
        let mut n_seen = 0;
        let mut n_bytes = 0;
        while let Some(range) = pass.ranges.last().copied() {
            for entry in self.scan_scope(pass.scope, range, pass.after.take().as_ref()) {
                let (key, header) = entry?;
                n_bytes += key.as_bytes().len();
                n_seen += 1;
                if !matches!(header, Ok(RecordHeader::REMOVED)) {
                    found.push((key.clone(), header.ok()));
                }
                if n_seen >= MAX_STEP_ENTRIES || n_bytes >= MAX_STEP_KEY_BYTES {
                    let last_page =
                        key.as_page().map(|(pages, _)| RecordKey::page(pages, u64::MAX));
                    pass.after = last_page.or(Some(key));
                    return Ok(found);
                }
            }
            pass.ranges.pop();
        }
        Ok(found)
    }

    /// Returns the selected keys of the next step, and skips the step if there are none. This waits
    /// for the disk without the commit lock, under which the caller then has to repeat the scan.
    fn preview(
        &self,
        pass: &mut Pass,
        is_selected: impl Fn(&Visited) -> bool,
    ) -> Result<Vec<Visited>, StoreError> {
        let mut ahead = pass.clone();
        let mut found = self.advance(&mut ahead)?;
        found.retain(is_selected);
        if found.is_empty() {
            *pass = ahead;
        }
        Ok(found)
    }

    /// Adds the next keys of `databases` to their indexes.
    fn build_step(&self, pass: &mut Pass, databases: DatabaseSet) -> Result<(), StoreError> {
        let database_of = |key: &RecordKey| key.database().filter(|it| databases.contains(*it));
        if self.preview(pass, |(key, _)| database_of(key).is_some())?.is_empty() {
            return Ok(());
        }
        let entry = |(key, header): Visited| Some(put_entry(database_of(&key)?, &key, header));
        self.commit_with(|_| Ok(self.advance(pass)?.into_iter().filter_map(entry).collect()))
    }

    /// Deletes the next entries of unmaintained indexes. Returns the last, unless there was none.
    fn clear_leftovers(&self, after: &Bytes) -> Result<Option<Bytes>, StoreError> {
        let mut keys = Vec::new();
        let mut n_bytes = 0;
        for entry in self.records.indexes.leftovers(after).take(MAX_STEP_ENTRIES) {
            let key = entry?.0;
            n_bytes += key.len();
            keys.push(key);
            if n_bytes >= MAX_STEP_KEY_BYTES {
                break;
            }
        }
        let Some(last) = keys.last().cloned() else { return Ok(None) };
        let removals = keys.into_iter().map(|key| Change::Remove(ColumnFamily::Meta, key));
        self.commit_with(|_| Ok(removals.collect()))?;
        Ok(Some(last))
    }

    fn set_complete(&self, databases: DatabaseSet) -> Result<(), StoreError> {
        self.commit_with(|_| Ok(vec![put_complete(databases)]))?;
        *self.records.indexes.complete.write() = databases;
        Ok(())
    }

    /// Takes the commit lock, so that each commit either is visible or updates the new indexes.
    fn set_maintained(&self, databases: DatabaseSet) -> Result<(), StoreError> {
        self.commit_with(|records| {
            records.indexes.set_maintained(databases);
            Ok(Vec::new())
        })
    }
}
