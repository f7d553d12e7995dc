//! Shell. KEYS, SCAN, DBSIZE and RANDOMKEY inside a script or transaction. A shard runs them on a
//! colocated database. For any other, and outside scripts, it lists its own ranges for the router.

use bytes::Bytes;
use commands::{Chunk, ChunkKind, CommandError, Keyspace as _, ShardSession};
use resp::Command;
use resp::commands::Id;
use resp::redis::{
    Glob, LISTING_NEEDS_COLOCATION, Reply, ScanOptions, cursor_at, last_point_with_cursor_of,
    parse_cursor,
};
use ring::{KeyHash, Point, RingRange};
use router_protocol::CHUNK_OPTIONS;
use router_protocol::RequestContext;
use router_protocol::listing::{ListReply, ListRequest};
use runner::Limits;
use store::{BatchNo, RecordKey};
use transactions::{Filter, List, Listed, MAX_LISTED_BYTES};

use super::range::{ChunkResult, MAX_CHUNK_RECORDS, SEEK_RECORDS, scan_chunk, try_chunk};
use super::reach::Reach;
use super::transact::Invocation;
use crate::executor::keys::Guards;
use crate::executor::{CommandOutcome, Listings, NotRun, Prefetch, ShardState, Transaction};

/// RANDOMKEY examines this many records at a time, because the nearest may have expired.
const RANDOM_KEY_RECORDS: usize = 32;
const TOO_MANY_KEYS: &str = "ERR the matching keys do not fit into one reply; use SCAN";
const MALFORMED: &str = "ERR RINGKV.LIST takes ascending ranges, then two limits";

/// The keys that a command has found so far.
struct Listing<'a, 'data> {
    transaction: &'a mut Transaction<'data>,
    database: u8,
    /// Reused for each step, so that its pattern has one budget for the whole command.
    chunk: Chunk,
    keys: Vec<Reply>,
    n_keys: u64,
    /// The memory that is left for `keys`.
    n_free_bytes: usize,
}

/// Runs one of these commands. It sees the writes that `transaction` has staged.
pub(super) fn run(
    id: Id,
    command: &Command,
    transaction: &mut Transaction<'_>,
    guards: Guards<'_>,
    reach: Reach,
    limits: Limits,
) -> Result<Reply, NotRun> {
    let hash = guards.hash;
    let slot = hash.database_slot().ok_or_else(|| match reach {
        Reach::Slot => CommandError::limit(LISTING_NEEDS_COLOCATION).into(),
        Reach::SlotOrEscape | Reach::Shard => NotRun::Escaped,
    })?;
    // Any key stands for the whole slot.
    guards.check_served(&RecordKey::of(hash, b""), false)?;
    guards.locks.check_range(slot)?;
    if guards.locks.locks_database_of(&RecordKey::of(hash, b""), false) {
        return Err(NotRun::Locked(slot.start()));
    }
    let mut listing = Listing {
        transaction,
        database: hash.database,
        chunk: Chunk { range: slot, limit: 0, kind: ChunkKind::Keys(ScanOptions::default()) },
        keys: Vec::new(),
        n_keys: 0,
        n_free_bytes: limits.max_working_bytes,
    };
    Ok(match id {
        Id::Scan => listing.scan(slot, command)?,
        Id::RandomKey => {
            let start = hash.confine(Point(u128::from(listing.transaction.random()) << 64));
            listing.first_key(slot, start)?
        }
        Id::DbSize => {
            listing.chunk.kind = ChunkKind::Count;
            listing.visit_all(slot.start(), slot.last())?;
            Reply::Integer(i64::try_from(listing.n_keys).unwrap_or(i64::MAX))
        }
        _ => {
            let pattern = command.arg(1).filter(|pattern| *pattern != b"*").map(Glob::new);
            listing.chunk.kind = ChunkKind::Keys(ScanOptions { pattern, kind: None });
            listing.visit_all(slot.start(), slot.last())?;
            Reply::Array(listing.keys)
        }
    })
}

impl Listing<'_, '_> {
    fn scan(mut self, slot: RingRange, command: &Command) -> Result<Reply, CommandError> {
        let start = parse_cursor(command.arg(1).unwrap_or_default()).ok_or("ERR invalid cursor")?;
        let (options, count) = ScanOptions::parse(command, 2)?;
        self.chunk.kind = ChunkKind::Keys(options);
        let mut cursor = 0;
        if let Some(next) = self.visit(Point(start).max(slot.start()), slot.last(), count)? {
            // A page can end only where the cursor changes.
            let last = Point(last_point_with_cursor_of(next.0));
            self.visit_all(next, last)?;
            cursor = last.next().map_or(0, |point| cursor_at(point.0));
        }
        Ok(Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(self.keys)]))
    }

    /// Returns the first key from `start` on, and wraps around at the end of the slot.
    fn first_key(mut self, slot: RingRange, start: Point) -> Result<Reply, CommandError> {
        for mut next in [Some(start), Some(slot.start())] {
            while let Some(from) = next.filter(|_| self.keys.is_empty()) {
                next = self.visit(from, slot.last(), RANDOM_KEY_RECORDS)?;
            }
        }
        Ok(self.keys.into_iter().next().unwrap_or(Reply::Null))
    }

    fn visit_all(&mut self, mut from: Point, last: Point) -> Result<(), CommandError> {
        while let Some(next) = self.visit(from, last, MAX_CHUNK_RECORDS)? {
            from = next;
        }
        Ok(())
    }

    /// Examines about `limit` records, and returns where to continue if any are left.
    fn visit(
        &mut self,
        from: Point,
        last: Point,
        limit: usize,
    ) -> Result<Option<Point>, CommandError> {
        let Some(range) = RingRange::new(from, last) else { return Ok(None) };
        (self.chunk.range, self.chunk.limit) = (range, limit);
        let done = scan_chunk(self.transaction, self.database, range, &self.chunk)?;
        self.transaction.check_time()?;
        let n_bytes = done.keys.iter().map(|key| key.len() + size_of::<Reply>()).sum();
        let n_left = self.n_free_bytes.checked_sub(n_bytes);
        self.n_free_bytes = n_left.ok_or_else(|| CommandError::limit(TOO_MANY_KEYS))?;
        self.n_keys += done.n_keys;
        self.keys.extend(done.keys.into_iter().map(Reply::Bulk));
        Ok(done.next)
    }
}

/// Runs a router's LIST step. Also returns the batch that the response depends on.
pub(super) fn list_ranges(
    state: &mut ShardState,
    listings: &mut Listings,
    session: &ShardSession,
    List { filter, ranges, max_keys }: List,
) -> Result<(Listed, BatchNo), NotRun> {
    let hash = state.range_table.key_hash(filter.database);
    let kind = kind_of(&filter)?;
    let request = ListRequest { ranges, max_examined: max_keys, max_found: usize::MAX };
    let (found, depends_on) =
        match visit_served_ranges(state, listings, session, filter.database, &request, kind) {
            Err(NotRun::Locked(_)) => {
                let next = request.ranges.first().map(RingRange::start);
                return Ok((Listed { next, ..Listed::default() }, 0));
            }
            result => result?,
        };
    Ok((listed(hash, found), depends_on))
}

/// Runs RINGKV.LIST.
pub(super) fn list(
    state: &mut ShardState,
    listings: &mut Listings,
    session: &ShardSession,
    Invocation { context: RequestContext { database, .. }, prefetch, .. }: Invocation,
    command: &Command,
) -> Result<CommandOutcome, NotRun> {
    let (request, kind) = parse_list(command)?;
    if prefetch == Prefetch::NotStarted && listings.scans_elsewhere() {
        return Err(NotRun::Cold(Vec::new()));
    }
    let (found, depends_on) =
        visit_served_ranges(state, listings, session, database, &request, kind)?;
    Ok(CommandOutcome::Reply(found.into_reply(), depends_on))
}

fn visit_served_ranges(
    state: &mut ShardState,
    listings: &mut Listings,
    session: &ShardSession,
    database: u8,
    request: &ListRequest,
    kind: ChunkKind,
) -> Result<(ListReply, BatchNo), NotRun> {
    let hash = state.range_table.key_hash(database);
    visit_ranges(request, kind, hash, |chunk| try_chunk(state, listings, session, database, chunk))
}

pub(super) fn kind_of(filter: &Filter) -> Result<ChunkKind, NotRun> {
    Ok(if filter.only_counts { ChunkKind::Count } else { ChunkKind::Keys(filter.scan_options()?) })
}

/// The response to a LIST step that has found these keys.
pub(super) fn listed(hash: KeyHash, ListReply { keys, n_examined, next }: ListReply) -> Listed {
    let mut listed = Listed { keys: Vec::new(), n_examined, next };
    let mut n_bytes = 0;
    for key in keys.into_iter().flatten().map(|name| RecordKey::of(hash, &name)) {
        if n_bytes >= MAX_LISTED_BYTES {
            listed.n_examined = listed.keys.len();
            listed.next = Some(key.point());
            break;
        }
        n_bytes += key.as_bytes().len();
        listed.keys.push(key);
    }
    listed
}

/// Parses RINGKV.LIST.
pub(super) fn parse_list(command: &Command) -> Result<(ListRequest, ChunkKind), CommandError> {
    let request = ListRequest::parse(command).ok_or(MALFORMED)?;
    let kind = match request.max_found {
        0 => ChunkKind::Count,
        _ => ChunkKind::Keys(ScanOptions::parse(command, CHUNK_OPTIONS)?.0),
    };
    Ok((request, kind))
}

/// Does about one chunk's work on several ranges. Only the first can be refused.
pub(super) fn visit_ranges(
    request: &ListRequest,
    kind: ChunkKind,
    hash: KeyHash,
    mut run_chunk: impl FnMut(&Chunk) -> Result<ChunkResult, NotRun>,
) -> Result<(ListReply, BatchNo), NotRun> {
    let mut chunk = Chunk { range: RingRange::FULL, limit: 0, kind };
    let mut found = ListReply::default();
    let mut depends_on = 0;
    let mut n_missing = request.max_found.max(1);
    let mut n_records = 0;
    let mut n_bytes = 0;
    for range in &request.ranges {
        found.next = Some(range.start());
        chunk.range = *range;
        chunk.limit = request.max_examined.saturating_sub(found.n_examined);
        chunk.limit = chunk.limit.min(MAX_CHUNK_RECORDS.saturating_sub(n_records));
        if chunk.limit == 0 || n_missing == 0 || n_bytes >= MAX_LISTED_BYTES {
            break;
        }
        let mut done = match run_chunk(&chunk) {
            Err(NotRun::Locked(_) | NotRun::Refused(_)) if !found.keys.is_empty() => break,
            done => done?,
        };
        if let Some([last, excess, ..]) = done.keys.get(n_missing - 1..)
            && hash.point(last) < hash.point(excess)
        {
            done.next = Some(hash.point(excess));
            done.keys.truncate(n_missing);
        }
        depends_on = done.depends_on.max(depends_on);
        n_missing = n_missing.saturating_sub(done.keys.len());
        n_records += SEEK_RECORDS + done.n_records;
        n_bytes += done.keys.iter().map(Bytes::len).sum::<usize>();
        found.n_examined += done.n_live;
        found.keys.push(done.keys);
        found.next = done.next;
        if found.next.is_some() {
            break;
        }
    }
    Ok((found, depends_on))
}
