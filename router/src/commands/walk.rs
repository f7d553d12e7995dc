//! Pure. Commands that cover the whole ring: SCAN, KEYS, DBSIZE, FLUSHALL and RANDOMKEY. They run
//! in rounds, which ask many shards at once. A request is a chunk: some ranges of one shard. From
//! cluster version 0.6, those that must be atomic lock their databases instead.
//!
//! Exactly one executed chunk covers each point, even if ranges change owner during the walk. A
//! shard may stop early or refuse, which leaves a gap. A page of SCAN ends at the first gap.

mod window;

use std::collections::BTreeMap;

use bytes::Bytes;
use resp::redis::{Refusal, ScanOptions, cursor_at, parse_cursor};
use resp::{Command, Value};
use ring::{KeyHash, Point, RangeSet, RingRange};
use router_protocol::MAX_FLUSH_RANGES;
use router_protocol::listing::{ListReply, ListRequest, MAX_RANGES};
use tokio::time::Instant;

use crate::commands::spanning::DatabaseRequest;
use crate::error_replies::{UNEXPECTED_REPLY, error_with_note, merge_error};
use crate::routing::table::ShardIndex;
use window::{Extent, Sample, Window, width};

/// The chunks in a round of a flush. A long KEYS or DBSIZE has at least as many, so that a few
/// shards are not idle for most of each round trip.
const CHUNKS_PER_ROUND: usize = 16;
/// Keys listed per chunk of KEYS.
const KEYS_CHUNK: usize = 1_000;
/// Keys counted per chunk of DBSIZE.
const COUNT_CHUNK: usize = 10_000;
/// Keys removed per chunk of FLUSHALL, by a shard that cannot flush in one step.
const FLUSH_CHUNK: usize = 1_000;

/// A ring-wide command in progress.
#[derive(Debug)]
pub(crate) struct Walk {
    kind: WalkKind,
    /// Where the walk starts. Only RANDOMKEY wraps around to the points before it.
    origin: Point,
    /// The ranges that are neither done nor in flight, by their first points.
    todo: BTreeMap<Point, RingRange>,
    /// The greatest [`Self::distance`] at which a chunk has begun a range.
    reached: u128,
    /// The ranges of the chunks in flight, by number.
    chunks: BTreeMap<u32, Vec<RingRange>>,
    next_chunk_number: u32,
    n_completed: usize,
    /// The keys of each finished range that has any, by its last point.
    keys: BTreeMap<Point, Vec<Bytes>>,
    keys_bytes: usize,
    /// The keys that were found, counted or removed.
    count: usize,
    error: Option<Bytes>,
}

#[derive(Debug)]
enum WalkKind {
    Scan {
        window: Window,
        options: Vec<Bytes>,
    },
    Keys {
        options: [Bytes; 2],
        max_bytes: usize,
    },
    Count,
    Flush {
        all_databases: bool,
    },
    /// `first_of_tag` is set once the walk has found a hash tag, and looks only in its slot.
    RandomKey {
        window: Window,
        hash: KeyHash,
        first_of_tag: Option<Bytes>,
    },
}

impl Walk {
    fn new(kind: WalkKind, origin: Point) -> Self {
        let todo = RingRange::new(origin, Point::MAX).map(|range| (origin, range));
        Self {
            kind,
            origin,
            todo: todo.into_iter().collect(),
            reached: 0,
            chunks: BTreeMap::new(),
            next_chunk_number: 0,
            n_completed: 0,
            keys: BTreeMap::new(),
            keys_bytes: 0,
            count: 0,
            error: None,
        }
    }

    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
    pub(crate) fn scan(command: &Command) -> Result<Self, &'static str> {
        let start = command.arg(1).and_then(parse_cursor).ok_or("ERR invalid cursor")?;
        let (_, count) = ScanOptions::parse(command, 2)?;
        let options = ScanOptions::filter_arguments(command);
        Ok(Self::new(WalkKind::Scan { window: Window::new(count), options }, Point(start)))
    }

    /// `KEYS pattern`, which fails if the matching keys exceed `max_bytes`.
    pub(crate) fn keys(pattern: Bytes, max_bytes: usize) -> Self {
        let options = [Bytes::from_static(b"MATCH"), pattern];
        Self::new(WalkKind::Keys { options, max_bytes }, Point::MIN)
    }

    pub(crate) fn count() -> Self {
        Self::new(WalkKind::Count, Point::MIN)
    }

    /// `FLUSHALL` if `all_databases` is set, and otherwise `FLUSHDB`.
    pub(crate) fn flush(all_databases: bool) -> Self {
        Self::new(WalkKind::Flush { all_databases }, Point::MIN)
    }

    /// `RANDOMKEY`: finds the first key at or after `from`, wrapping around the ring.
    pub(crate) fn random_key(from: Point, hash: KeyHash) -> Self {
        let kind = WalkKind::RandomKey { window: Window::new(1), hash, first_of_tag: None };
        let mut walk = Self::new(kind, from);
        walk.add_todo(from.previous().and_then(|last| RingRange::new(Point::MIN, last)));
        walk
    }

    /// The client's command, without the options that have no effect.
    pub(crate) fn command(&self) -> Command {
        Command::new(&Vec::from_iter([self.name().as_bytes()].into_iter().chain(self.pattern())))
    }

    /// The atomic request that can replace this walk, unless the walk has begun.
    pub(crate) fn atomic(&self) -> Option<DatabaseRequest> {
        match &self.kind {
            _ if self.n_completed > 0 || !self.chunks.is_empty() || self.error.is_some() => None,
            WalkKind::Scan { .. } | WalkKind::RandomKey { .. } => None,
            WalkKind::Keys { options: [_, pattern], .. } => {
                Some(DatabaseRequest::Keys(pattern.clone()))
            }
            WalkKind::Count => Some(DatabaseRequest::Count),
            &WalkKind::Flush { all_databases } => Some(DatabaseRequest::Flush { all_databases }),
        }
    }

    /// The argument of KEYS.
    fn pattern(&self) -> Option<&[u8]> {
        if let WalkKind::Keys { options: [_, pattern], .. } = &self.kind {
            Some(pattern)
        } else {
            None
        }
    }

    /// The name of the client's command.
    const fn name(&self) -> &'static str {
        match self.kind {
            WalkKind::Scan { .. } => "SCAN",
            WalkKind::Keys { .. } => "KEYS",
            WalkKind::Count => "DBSIZE",
            WalkKind::Flush { all_databases: true } => "FLUSHALL",
            WalkKind::Flush { all_databases: false } => "FLUSHDB",
            WalkKind::RandomKey { .. } => "RANDOMKEY",
        }
    }

    pub(crate) fn writes(&self) -> bool {
        matches!(self.kind, WalkKind::Flush { .. })
    }

    /// The first point of the next chunk, or `None` if no chunk may be sent now.
    pub(crate) fn next_start(&self) -> Option<Point> {
        let max_in_flight = if self.writes() { CHUNKS_PER_ROUND } else { 1 };
        self.first_todo().filter(|_| self.chunks.len() < max_in_flight && !self.can_stop_early())
    }

    fn first_todo(&self) -> Option<Point> {
        self.todo.range(self.origin..).chain(&self.todo).next().map(|(start, _)| *start)
    }

    fn add_todo(&mut self, ranges: impl IntoIterator<Item = RingRange>) {
        self.todo.extend(ranges.into_iter().map(|range| (range.start(), range)));
    }

    /// How far a point lies from the start of the walk.
    const fn distance(&self, point: Point) -> u128 {
        point.0.wrapping_sub(self.origin.0)
    }

    /// Whether an unfinished point lies before a range that has been asked for.
    fn is_gap(&self, point: Point) -> bool {
        self.distance(point) < self.reached
    }

    /// Takes the next round of a walk that reads. Returns the shard, the number and the encoded
    /// command of each chunk.
    ///
    /// `locate` returns whom to ask for a point, and the last point of its range. The round ends
    /// where that fails, which is an error only at the round's first point.
    pub(crate) fn take_round<E>(
        &mut self,
        now: Instant,
        locate: impl FnMut(Point) -> Result<(ShardIndex, Point), E>,
    ) -> Result<Vec<(ShardIndex, u32, Bytes)>, E> {
        let Some(first) = self.next_start() else { return Ok(Vec::new()) };
        let n_found = self.count;
        let extent = self.window().map_or(Extent::ALL, |window| window.next_round(n_found, now));
        let shares = self.take_ranges(first, extent, locate)?;
        let is_long = self.window().is_none() && self.n_completed > 0;
        let mut chunks = Vec::new();
        for (shard, ranges) in &shares {
            let n_chunks = if is_long { CHUNKS_PER_ROUND.div_ceil(shares.len()) } else { 1 };
            let size = ranges.len().div_ceil(n_chunks);
            chunks.extend(ranges.chunks(size).map(|ranges| (*shard, ranges)));
        }
        let round = chunks.iter().map(|&(shard, ranges)| {
            let frame = self.frame(ranges, extent.keys_per_chunk(chunks.len()));
            (shard, self.start_chunk(ranges.to_vec()), frame)
        });
        Ok(round.collect())
    }

    fn window(&mut self) -> Option<&mut Window> {
        match &mut self.kind {
            WalkKind::Scan { window, .. } | WalkKind::RandomKey { window, .. } => Some(window),
            WalkKind::Keys { .. } | WalkKind::Count | WalkKind::Flush { .. } => None,
        }
    }

    /// Takes the ranges of a round, and divides them among the shards.
    fn take_ranges<E>(
        &mut self,
        first: Point,
        extent: Extent,
        mut locate: impl FnMut(Point) -> Result<(ShardIndex, Point), E>,
    ) -> Result<BTreeMap<ShardIndex, Vec<RingRange>>, E> {
        let closes_gaps = self.window().is_some() && self.is_gap(first);
        let mut shares: BTreeMap<ShardIndex, Vec<RingRange>> = BTreeMap::new();
        let mut covered = 0;
        for _ in 0..extent.max_ranges {
            let Some((&start, &todo)) = self.todo.range(first..).next() else { break };
            if closes_gaps && self.distance(start) > self.reached {
                break;
            }
            let (shard, last) = match locate(start) {
                Ok(found) => found,
                Err(error) if start == first => return Err(error),
                Err(_) => break,
            };
            let share = shares.entry(shard).or_default();
            if share.len() >= MAX_RANGES {
                break;
            }
            let (range, rest) = split_before(todo, last.next());
            self.todo.remove(&start);
            self.add_todo(rest);
            self.reached = self.reached.max(self.distance(start));
            share.extend(range);
            covered += range.map_or(0, width);
            if covered >= extent.width {
                break;
            }
        }
        Ok(shares)
    }

    /// Encodes a chunk of a walk that reads. `share` is its part of a window, in keys.
    fn frame(&self, ranges: &[RingRange], share: usize) -> Bytes {
        let (max_examined, max_found, options) = match &self.kind {
            WalkKind::Scan { window, options } => {
                let earlier = self.keys.range(..ranges[0].start()).map(|(_, keys)| keys.len());
                let n_earlier: usize = earlier.sum();
                let n_missing = window.count.saturating_sub(n_earlier).max(1);
                // A full page only needs the few keys that share its cursor.
                let may_skip = !options.is_empty() && n_earlier < window.count;
                (if may_skip { share } else { share.min(n_missing) }, n_missing, &options[..])
            }
            WalkKind::Keys { options, .. } => (KEYS_CHUNK, KEYS_CHUNK, &options[..]),
            WalkKind::RandomKey { .. } => (1, 1, &[][..]),
            WalkKind::Count | WalkKind::Flush { .. } => (COUNT_CHUNK, 0, &[][..]),
        };
        let request = ListRequest { ranges: ranges.to_vec(), max_examined, max_found };
        request.command(options).into_raw()
    }

    /// Takes the next chunk of a flush: what is left of the ranges that one shard owns. Returns its
    /// number and its encoded command.
    pub(crate) fn take_flush(&mut self, owned: &RangeSet) -> Option<(u32, Bytes)> {
        let WalkKind::Flush { all_databases } = self.kind else { return None };
        let todo: RangeSet = std::mem::take(&mut self.todo).into_values().collect();
        let chunk: RangeSet = todo.intersection(owned).iter().take(MAX_FLUSH_RANGES).collect();
        self.add_todo(todo.subtract(&chunk).iter());
        let more = chunk.iter().skip(1).collect();
        let flush = router_protocol::flush(chunk.iter().next()?, FLUSH_CHUNK, all_databases, &more);
        Some((self.start_chunk(chunk.iter().collect()), flush.into_raw()))
    }

    fn start_chunk(&mut self, ranges: Vec<RingRange>) -> u32 {
        let number = self.next_chunk_number;
        self.next_chunk_number += 1;
        self.chunks.insert(number, ranges);
        number
    }

    /// Restarts a flush after the hash function changed, since keys may have moved into the part of
    /// the ring that is already flushed.
    pub(crate) fn rehash(&mut self) {
        if self.writes() {
            self.todo = [(Point::MIN, RingRange::FULL)].into();
        }
    }

    /// Requeues a chunk that was not executed.
    pub(crate) fn requeue(&mut self, number: u32) {
        let ranges = self.chunks.remove(&number).unwrap_or_default();
        self.add_todo(ranges);
    }

    /// Records a shard's reply to a chunk.
    pub(crate) fn on_reply(&mut self, number: u32, reply: &Bytes) {
        let Some(ranges) = self.chunks.remove(&number) else { return };
        let reply = match Value::parse(reply) {
            Ok(Value::Error(error)) => return self.fail(error),
            parsed => parsed.ok().and_then(ListReply::parse),
        };
        let advances = |reply: &ListReply| reply.next.is_none_or(|next| next > ranges[0].start());
        let Some(ListReply { next, keys, n_examined }) = reply.filter(advances) else {
            return self.fail(UNEXPECTED_REPLY);
        };
        self.n_completed += 1;
        let mut sample = Sample { n_examined, is_partial: next.is_some(), ..Sample::default() };
        for (range, keys) in ranges.iter().zip(keys.into_iter().chain(std::iter::repeat(vec![]))) {
            let (done, rest) = split_before(*range, next);
            self.add_todo(rest);
            let Some(done) = done else { continue };
            sample.n_ranges += 1;
            sample.width += width(done);
            sample.n_found += keys.len();
            self.keys_bytes += keys.iter().map(Bytes::len).sum::<usize>();
            self.keys.extend((!keys.is_empty()).then_some((done.last(), keys)));
        }
        self.count += sample.n_found;
        match &mut self.kind {
            WalkKind::Scan { window, .. } | WalkKind::RandomKey { window, .. } => {
                window.record(sample);
            }
            WalkKind::Count | WalkKind::Flush { .. } => {
                self.count = self.count.saturating_add(n_examined);
            }
            WalkKind::Keys { max_bytes, .. } if self.keys_bytes > *max_bytes => {
                let limit = format!("over the limit of {max_bytes} bytes");
                let refusal = Refusal(format!("ERR the matching keys are {limit}; use SCAN"));
                self.fail(refusal.to_string().into());
            }
            WalkKind::Keys { .. } => {}
        }
        self.search_within_tag();
    }

    /// The keys of a hash tag fill one slot, so RANDOMKEY would always find the first of them. It
    /// therefore searches again, from a random point of that slot.
    fn search_within_tag(&mut self) {
        if let WalkKind::RandomKey { hash, first_of_tag: None, .. } = self.kind
            && self.chunks.is_empty()
            && self.error.is_none()
            && let Some(key) = self.keys.values().flatten().next()
            && let Some(rest) = hash.rest_of_tag(key, self.origin)
        {
            let first_of_tag = Some(key.clone());
            let kind = WalkKind::RandomKey { window: Window::new(1), hash, first_of_tag };
            self.todo = [(rest.start(), rest)].into();
            (self.kind, self.origin, self.reached, self.count) = (kind, rest.start(), 0, 0);
            self.keys.clear();
        }
    }

    pub(crate) fn fail(&mut self, error: Bytes) {
        merge_error(&mut self.error, error);
    }

    /// A value that changes whenever the first outstanding chunk completes.
    pub(crate) fn progress(&self) -> u128 {
        let sent = self.chunks.values().filter_map(|ranges| ranges.first()).map(RingRange::start);
        sent.chain(self.first_todo()).map(|point| self.distance(point)).min().unwrap_or(u128::MAX)
    }

    /// Whether no chunk is in flight or remains to be sent.
    pub(crate) fn is_done(&self) -> bool {
        self.chunks.is_empty() && (self.todo.is_empty() || self.can_stop_early())
    }

    pub(crate) fn finish(mut self) -> Value {
        if let Some(error) = self.error {
            let note = match self.kind {
                WalkKind::Flush { .. } if self.count > 0 => {
                    format!(" ({} keys were already removed)", self.count)
                }
                WalkKind::Flush { .. } if self.n_completed > 0 => {
                    " (a part of the ring was already flushed)".to_owned()
                }
                _ => String::new(),
            };
            return error_with_note(&error, &note);
        }
        let next = self.end_of_full_page().or(self.first_todo());
        if let (WalkKind::Scan { .. }, Some(next)) = (&self.kind, next) {
            self.keys.retain(|last, _| *last < next);
        }
        let mut keys = self.keys.into_values().flatten().map(|key| Value::Bulk(Some(key)));
        match self.kind {
            WalkKind::Scan { .. } => {
                let cursor = next.map_or(0, |next| cursor_at(next.0));
                let cursor = Value::Bulk(Some(cursor.to_string().into()));
                Value::Array(Some(vec![cursor, Value::Array(Some(keys.collect()))]))
            }
            WalkKind::Keys { .. } => Value::Array(Some(keys.collect())),
            WalkKind::Count => Value::Integer(i64::try_from(self.count).unwrap_or(i64::MAX)),
            WalkKind::Flush { .. } => Value::Simple("OK".into()),
            WalkKind::RandomKey { first_of_tag, .. } => keys
                .next()
                .or(first_of_tag.map(|key| Value::Bulk(Some(key))))
                .unwrap_or(Value::Null),
        }
    }

    /// Where the next page of a SCAN starts, if this one has enough keys before its first gap.
    fn end_of_full_page(&self) -> Option<Point> {
        let WalkKind::Scan { window, .. } = &self.kind else { return None };
        let gap = self.first_todo();
        let mut n_keys = 0;
        for (last, keys) in self.keys.range(..gap.unwrap_or(Point::MAX)) {
            n_keys += keys.len();
            let next = if n_keys == self.count { gap } else { last.next() };
            if n_keys >= window.count && next.is_some_and(|next| self.advances_cursor(next)) {
                return next;
            }
        }
        None
    }

    /// A chunk may end between keys that share a cursor, but a page must get past its first cursor.
    const fn advances_cursor(&self, next: Point) -> bool {
        cursor_at(next.0) > cursor_at(self.origin.0)
    }

    /// Whether the walk can stop before it has covered the whole ring.
    fn can_stop_early(&self) -> bool {
        if self.error.is_some() {
            return true;
        }
        match &self.kind {
            WalkKind::RandomKey { .. } => !self.keys.is_empty(),
            WalkKind::Scan { window, .. } => {
                let may_end = |at| self.advances_cursor(at) && window.is_spent(self.is_gap(at));
                self.first_todo().is_some_and(may_end) || self.end_of_full_page().is_some()
            }
            WalkKind::Keys { .. } | WalkKind::Count | WalkKind::Flush { .. } => false,
        }
    }
}

/// Divides a range into the points before `at` and the others. `None` is the end of the ring.
fn split_before(range: RingRange, at: Option<Point>) -> (Option<RingRange>, Option<RingRange>) {
    let Some(at) = at else { return (Some(range), None) };
    let before =
        at.previous().and_then(|last| RingRange::new(range.start(), last.min(range.last())));
    (before, RingRange::new(at.max(range.start()), range.last()))
}

#[cfg(test)]
mod tests;
