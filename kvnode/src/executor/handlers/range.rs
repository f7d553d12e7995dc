//! Shell. Runs one chunk of a cluster-wide command: bounded work within a single served range.

use bytes::Bytes;
use commands::{Chunk, ChunkKind, CommandError, Keyspace as _, ShardSession};
use resp::redis::SCRIPT_DATABASE;
use ring::{Point, RingRange};
use store::{BatchNo, RecordHeader, RecordKey, ScannedHeader, Scope, StoreError};

use super::flush::flush;
use crate::executor::check::check_unblocked;
use crate::executor::keys::check_captures;
use crate::executor::{Listings, NotRun, ShardState, Transaction};

/// Maximum records examined per chunk, whatever limit was requested: a few milliseconds of work.
pub(crate) const MAX_CHUNK_RECORDS: usize = 2_048;
/// A chunk also ends after examining this many bytes of records.
const MAX_CHUNK_BYTES: usize = 16 << 20;
/// And after passing this many removed keys, which take less time than records.
const MAX_CHUNK_REMOVED: usize = 4 * MAX_CHUNK_RECORDS;
/// Seeking past the pages of a collection takes about as long as examining this many records.
pub(super) const SEEK_RECORDS: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChunkResult {
    /// Where to continue, or `None` if the requested range is finished.
    pub(crate) next: Option<Point>,
    /// How many live keys were counted, found or removed. A flush in one step counts none.
    pub(crate) n_keys: u64,
    /// The work that was done, as a number of examined records.
    pub(super) n_records: usize,
    /// How many of those were live keys of the database, whether or not they match.
    pub(super) n_live: usize,
    /// The matching keys, if the chunk lists keys.
    pub(crate) keys: Vec<Bytes>,
    /// The newest batch that the reply depends on.
    pub(crate) depends_on: BatchNo,
    /// Whether that batch must be durable before the reply, in any durability mode.
    pub(super) awaits_sync: bool,
}

/// Runs the part of a chunk that lies in the served range containing its start.
pub(super) fn try_chunk(
    state: &mut ShardState,
    listings: &mut Listings,
    session: &ShardSession,
    database: u8,
    chunk: &Chunk,
) -> Result<ChunkResult, NotRun> {
    state.check_admission(session)?;
    let start = chunk.range.start();
    let served_range = check_unblocked(&state.range_table, session.blocked_ranges(), start)
        .map_err(NotRun::Refused)?;
    let scope = scope_of(chunk, database);
    if let ChunkKind::Flush { more, .. } = &chunk.kind {
        state.check_backlog()?;
        // Hiding the other reserved databases would break renames and collections.
        if database <= SCRIPT_DATABASE {
            let depends_on = flush(state, session, scope, &more.union(&chunk.range.into()))?;
            return Ok(ChunkResult { depends_on, awaits_sync: true, ..ChunkResult::default() });
        }
        check_captures(&state.captures, |ranges| {
            ranges.intersection(&served_range.into()).iter().next()
        })?;
    }
    // Stop at the end of the served range, or before the next range blocked for this router.
    let blocked_ranges = session.blocked_ranges().iter();
    let blocked_range = blocked_ranges
        .map(|blocked_range| blocked_range.start())
        .find(|blocked_range| *blocked_range > start);
    let last =
        served_range.last().min(blocked_range.and_then(Point::previous).unwrap_or(Point::MAX));
    let range = RingRange::new(start, chunk.range.last().min(last)).unwrap_or(served_range);
    // A colocated database has no keys outside its slot.
    let slot = state.range_table.slot_of(scope);
    let mut done = match range.intersection(&slot.unwrap_or(range)) {
        Some(range) => scan_until_intent(state, listings, database, range, chunk)?,
        None => ChunkResult::default(),
    };
    if done.next.is_some() {
        return Ok(done);
    }
    if chunk.range.last() > last {
        done.next = last.next();
    } else if let ChunkKind::Flush { more, .. } = &chunk.kind {
        done.next = more.iter().next().map(|range| range.start());
    }
    Ok(done)
}

/// Stops before the first key that has an intent, whose client may have its reply already.
fn scan_until_intent(
    state: &mut ShardState,
    listings: &mut Listings,
    database: u8,
    mut range: RingRange,
    chunk: &Chunk,
) -> Result<ChunkResult, NotRun> {
    state.locks.check_readable(range)?;
    if state.locks.participant.locks_database(Some(database), false) {
        return Err(NotRun::Locked(range.start()));
    }
    let keys = state.locks.participant.intent_keys();
    let keys = keys.filter(|key| range.contains(key.point()) && key.database() == Some(database));
    let mut stop = None;
    if let Some(point) = keys.map(RecordKey::point).min() {
        stop = Some(Point(point.0 >> 64 << 64));
        let before =
            stop.and_then(Point::previous).and_then(|last| RingRange::new(range.start(), last));
        range = before.ok_or(NotRun::Locked(point))?;
    }
    let now_ms = state.now_ms();
    let done = match listings.take_scanned(&mut state.data, database, range, chunk, now_ms) {
        Some(done) => done,
        None => scan_chunk(&mut state.transaction(now_ms), database, range, chunk)?,
    };
    Ok(ChunkResult { next: done.next.or(stop), ..done })
}

const fn scope_of(chunk: &Chunk, selected: u8) -> Scope {
    match chunk.kind {
        ChunkKind::Flush { all_databases: true, .. } => Scope::All,
        _ => Scope::Database(selected),
    }
}

/// The keys and headers of a range, as a chunk reads them.
pub(super) type Entries<'a> =
    Box<dyn Iterator<Item = Result<(RecordKey, ScannedHeader), StoreError>> + 'a>;

/// The records on which a chunk runs.
pub(super) trait ChunkSource {
    /// Iterates over `range` after the key `after`. Keys that no client can see appear as
    /// tombstones, unless they have merely expired.
    fn entries(
        &mut self,
        scope: Scope,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> Result<Entries<'_>, StoreError>;
}

impl ChunkSource for Transaction<'_> {
    fn entries(
        &mut self,
        scope: Scope,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> Result<Entries<'_>, StoreError> {
        Ok(Box::new(self.scan(scope, range, after)?))
    }
}

/// Runs a chunk on the keys that the `selected` database has in `range`, which must be served.
pub(super) fn scan_chunk(
    transaction: &mut Transaction<'_>,
    selected: u8,
    range: RingRange,
    chunk: &Chunk,
) -> Result<ChunkResult, CommandError> {
    let now_ms = transaction.now_ms();
    let (done, removals) = examine(transaction, selected, range, chunk, now_ms)?;
    removals.iter().for_each(|key| transaction.remove(key));
    Ok(ChunkResult { depends_on: transaction.depends_on(), ..done })
}

/// Reads the records of a chunk. Also returns the keys that it has to remove.
pub(super) fn examine(
    source: &mut impl ChunkSource,
    selected: u8,
    range: RingRange,
    chunk: &Chunk,
    now_ms: u64,
) -> Result<(ChunkResult, Vec<RecordKey>), CommandError> {
    let scope = scope_of(chunk, selected);
    let mut done = ChunkResult::default();
    let mut removals = Vec::new();
    let (mut n_seen, mut n_skipped, mut last_upper_half) = (0, 0, None);
    let mut n_bytes = 0;
    let mut n_removed = 0;
    let mut scan = source.entries(scope, range, None)?;
    while let Some(entry) = scan.next() {
        let (key, header) = entry?;
        // A SCAN cursor omits a point's lower half, so stop only when the upper half changes.
        let upper_half = key.point().0 >> 64;
        let is_chunk_full = n_seen - n_skipped >= chunk.limit
            || n_seen >= MAX_CHUNK_RECORDS
            || n_removed >= MAX_CHUNK_REMOVED
            || n_bytes >= MAX_CHUNK_BYTES;
        if is_chunk_full && last_upper_half != Some(upper_half) {
            done.next = Some(Point(upper_half << 64).max(range.start()));
            break;
        }
        last_upper_half = Some(upper_half);
        if matches!(header, Ok(RecordHeader::REMOVED)) {
            n_removed += 1;
            // Seeking pays only within a large collection.
            if n_removed < MAX_CHUNK_REMOVED || key.as_page().is_none() {
                continue;
            }
        }
        n_seen += 1;
        // Until the references of formats 11 and 12 are migrated, a header costs its whole value.
        n_bytes += key.key().len() + header.as_ref().map_or(0, |it| it.value_bytes);
        // A collection's pages share their upper half, so a chunk could not end among them.
        if let Some((pages, _)) = key.as_page() {
            drop(scan);
            scan = source.entries(scope, range, Some(&RecordKey::page(pages, u64::MAX)))?;
            n_skipped += SEEK_RECORDS;
            n_seen += SEEK_RECORDS - 1;
            continue;
        }
        // A damaged record counts as a key, so that it can be listed and flushed.
        let header = header.ok();
        if header.is_some_and(|header| !header.is_live(now_ms))
            || !key.database().is_some_and(|database| scope.includes(database, key.key()))
        {
            n_skipped += 1;
            continue;
        }
        let kind = header.map(|header| header.kind).unwrap_or_default();
        match &chunk.kind {
            ChunkKind::Count => {}
            ChunkKind::Flush { .. } => removals.push(key),
            ChunkKind::Keys(options) if options.matches(key.key(), kind.name())? => {
                done.keys.push(Bytes::copy_from_slice(key.key()));
            }
            ChunkKind::Keys(_) => continue,
        }
        done.n_keys += 1;
    }
    done.n_records = n_seen + n_removed * MAX_CHUNK_RECORDS / MAX_CHUNK_REMOVED;
    Ok((ChunkResult { n_live: n_seen - n_skipped, ..done }, removals))
}
