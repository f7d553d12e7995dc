//! Shell. KEYS, SCAN, DBSIZE and RANDOMKEY across shards. They see what the shards have listed,
//! and on top of that the batch's writes. The guess for a miss is an empty database.

use std::collections::BTreeSet;

use bytes::Bytes;
use commands::{CommandError, Keyspace as _};
use resp::Command;
use resp::commands::Id;
use resp::redis::{
    Reply, ScanOptions, cursor_at, first_point_with_cursor_of, last_point_with_cursor_of,
    parse_cursor,
};
use ring::{KeyHash, Point};
use store::RecordKey;
use transactions::{Extent, Filter, Write};

use super::RequestView;

/// The least that each shard examines in one round.
const MIN_SCANNED_KEYS: usize = 128;
/// A scan that continues another examines this many times as much, so a loop takes few rounds.
const GROWTH_FACTOR: usize = 4;
/// The count that stands for the whole ring.
const ALL: usize = usize::MAX;

const NEEDS_SHARD: &str = "ERR a request that lists a colocated database must not use another \
    database; nothing was applied; send the commands for each database separately";

/// Some keys, and where the next ones start.
#[derive(Default)]
struct Page {
    keys: Vec<Reply>,
    next: Option<Point>,
}

impl RequestView<'_> {
    pub(super) fn run_listing(&mut self, id: Id, command: &Command) -> Result<Reply, CommandError> {
        let hash = self.hash;
        if hash.is_colocated() {
            // This sends the request to the database's shard, which lists atomically.
            return Err(CommandError::too_large(NEEDS_SHARD));
        }
        let filter = |options| Filter { database: hash.database, options, only_counts: false };
        match id {
            Id::DbSize => self.count(&Filter { only_counts: true, ..filter(Vec::new()) }),
            Id::RandomKey => self.random_key(&filter(Vec::new())),
            Id::Scan => {
                let start = command.arg(1).and_then(parse_cursor).ok_or("ERR invalid cursor")?;
                let (_, count) = ScanOptions::parse(command, 2)?;
                let filter = filter(ScanOptions::filter_arguments(command));
                let Page { keys, next } = self.page_of_keys(&filter, Point(start), count)?;
                let cursor = next.map_or(0, |point| cursor_at(point.0));
                Ok(Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(keys)]))
            }
            _ => {
                let filter = filter(vec!["MATCH".into(), command.arg_bytes(1).unwrap_or_default()]);
                Ok(Reply::Array(self.page_of_keys(&filter, Point::MIN, ALL)?.keys))
            }
        }
    }

    /// Whether a locked key exists, apart from the batch's writes, if that is known.
    fn is_copy_live(&self, key: &RecordKey) -> Option<bool> {
        let copied = self.copies.records.get(key)?;
        copied.is_live(if self.copies.clock.is_skewed() {
            copied.locked_at_ms
        } else {
            self.now_ms
        })
    }

    fn count(&mut self, filter: &Filter) -> Result<Reply, CommandError> {
        let mut change = 0;
        let writes = self.staging.writes_from(Point::MIN);
        for (key, write) in writes.filter(|(key, _)| key.database() == Some(filter.database)) {
            let existed = self.is_copy_live(key).unwrap_or_else(|| {
                self.misses.add_key(key, Extent::Header, None);
                false
            });
            change += i64::from(*write != Write::Remove) - i64::from(existed);
        }
        self.cover(filter, Point::MIN, ALL)?;
        let n_stored = self.copies.listings.get(filter).map_or(0, |listing| listing.n_keys);
        Ok(Reply::Integer(change.saturating_add_unsigned(n_stored).max(0)))
    }

    /// Returns the first key from a random point on, and wraps around at the end of the ring. The
    /// keys of a hash tag fill one slot, so one of them is then drawn in the same way.
    fn random_key(&mut self, filter: &Filter) -> Result<Reply, CommandError> {
        let start = Point(u128::from(self.random()) << u64::BITS);
        let found = match self.first_key(filter, start)? {
            None => self.first_key(filter, Point::MIN)?,
            found => found,
        };
        let Some(found) = found else { return Ok(Reply::Null) };
        let hash = KeyHash { database: filter.database, ..self.request.hash() };
        let Some(rest) = hash.rest_of_tag(&found, start) else { return Ok(Reply::Bulk(found)) };
        let later = self.first_key(filter, rest.start())?;
        Ok(Reply::Bulk(later.filter(|key| rest.contains(hash.point(key))).unwrap_or(found)))
    }

    fn first_key(&mut self, filter: &Filter, from: Point) -> Result<Option<Bytes>, CommandError> {
        let mut next = Some(from);
        while let Some(start) = next {
            let page = self.page_of_keys(filter, start, 1)?;
            if let Some(Reply::Bulk(key)) = page.keys.into_iter().next() {
                return Ok(Some(key));
            }
            next = page.next;
        }
        Ok(None)
    }

    /// Lists about `count` keys from `start` on. A page can end only where the cursor changes.
    fn page_of_keys(
        &mut self,
        filter: &Filter,
        start: Point,
        count: usize,
    ) -> Result<Page, CommandError> {
        let covered_to = self.cover(filter, start, count)?;
        let Some((last, listing)) = covered_to.zip(self.copies.listings.get(filter)) else {
            return Ok(Page::default());
        };
        let stored = listing.keys.range(RecordKey::with_point(start, &[])..);
        let end_of = |key: &RecordKey| Point(last_point_with_cursor_of(key.point().0));
        let last = stored.clone().nth(count - 1).map_or(last, |key| end_of(key).min(last));
        let next = last.next().map(|point| Point(first_point_with_cursor_of(point.0)));
        let is_on_page = |key: &RecordKey| next.is_none_or(|next| key.point() < next);

        let mut keys: BTreeSet<_> = stored.take_while(|key| is_on_page(key)).collect();
        keys.retain(|key| self.staging.get(key).is_some() || self.is_copy_live(key) != Some(false));
        let options = filter.scan_options()?;
        for (key, write) in self.staging.writes_from(start).take_while(|(key, _)| is_on_page(key)) {
            match write {
                Write::SetExpiry(_) => {}
                Write::Put { value, .. }
                    if key.database() == Some(filter.database)
                        && options.matches(key.key(), value.kind.name())? =>
                {
                    keys.insert(key);
                }
                Write::Put { .. } | Write::Remove => drop(keys.remove(key)),
            }
        }
        let names = keys.into_iter().map(|key| Reply::Bulk(Bytes::copy_from_slice(key.key())));
        Ok(Page { keys: names.collect(), next })
    }

    /// Returns how far the ring has been listed from `start` on, if that is enough for a page.
    fn cover(
        &mut self,
        filter: &Filter,
        start: Point,
        count: usize,
    ) -> Result<Option<Point>, CommandError> {
        let needed = if count == ALL { u128::MAX } else { last_point_with_cursor_of(start.0) };
        loop {
            let listing = self.copies.listings.get(filter);
            let last = listing.and_then(|it| it.covered.range_of(start)).map(|range| range.last());
            // Beyond the budget, the miss ends the request.
            if last >= Some(Point(needed)) && self.copies.n_bytes() <= self.budget.max_fetched_bytes
            {
                return Ok(last);
            }
            let gap = last.and_then(Point::next).unwrap_or(start);
            let continued =
                listing.filter(|it| gap.previous().is_some_and(|point| it.covered.contains(point)));
            let ahead = continued.map_or(0, |it| it.largest_scan.saturating_mul(GROWTH_FACTOR));
            let min_keys = count.max(ahead).max(MIN_SCANNED_KEYS);
            if !self.miss(|misses| misses.add_scan(filter, gap, min_keys))? {
                return Ok(None);
            }
        }
    }
}
