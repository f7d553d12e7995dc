//! Shell. The data thread's part in deleting flushed records, and in choosing the databases that
//! get an index.

use resp::redis::DATABASES;
use ring::{ClusterVersion, DatabaseSet, PageRange};
use shard_api::view::Stored;
use store::Flushes;

use super::requests::DatabaseRequest;
use crate::executor::Admission;
use crate::executor::context::TaskContext;

/// With fewer keys in all databases, a scan is so cheap that no index is built.
const MIN_KEYS_FOR_INDEX: u64 = 1_024;
/// A database gets an index once the shard has this many times as many keys.
const BUILD_RATIO: u64 = 32;
/// It keeps the index down to this ratio. The gap keeps estimates from causing repeated builds.
const KEEP_RATIO: u64 = 8;

pub(super) fn handle(context: &mut TaskContext<'_>, request: DatabaseRequest) {
    match request {
        DatabaseRequest::AdoptFlushes { flushes, written } => {
            let _ = written.send(context.data.writer.add_flushes(&flushes));
        }
        DatabaseRequest::RetireFlushes { purged, remaining } => {
            retire_flushes(context, &purged);
            let writer = &context.data.writer;
            let _ = remaining.send((writer.flushes().clone(), writer.last_batch()));
        }
        DatabaseRequest::Nominate { pages, done } => {
            pages.into_iter().for_each(|range| nominate_flushed(context, range));
            let _ = done.send(());
        }
        DatabaseRequest::PlanIndexes { wanted } => {
            let current = context.data.writer.store().indexed_databases();
            // A colocated database is contiguous already.
            let small = small_databases(&context.data.stats.stored, current);
            let small = small - context.range_table.colocated;
            let has_format = context.range_table.version >= ClusterVersion::BASELINE;
            let _ = wanted.send(has_format.then_some(small));
        }
    }
}

/// Forgets flushes whose records have been deleted, except in ranges that are being handed off.
/// The target may have received those records, and learns of the flushes only at the end.
fn retire_flushes(context: &mut TaskContext<'_>, purged: &Flushes) {
    // After a restart, the handoffs are unknown until the first range table is published.
    if purged.is_empty() || context.range_table.admission != Admission::Admitted {
        return;
    }
    let frozen = context.range_table.ranges.ranges_where(|claim| claim.frozen);
    let moving = context.captures.iter().fold(frozen, |all, capture| all.union(&capture.ranges));
    context.data.writer.remove_flushes(&purged.restrict(&moving.complement()));
}

/// This is only a hint: the collector's full pass also finds the pages.
fn nominate_flushed(context: &mut TaskContext<'_>, pages: PageRange) {
    let point = pages.points().start();
    if context.serves(point) && !context.is_throttled(point) && !context.holds_writes() {
        commands::collection::nominate(&mut context.transaction(0), pages);
    }
}

/// The databases whose keys are so sparse that an index is worth a second write for each change.
fn small_databases(stored: &Stored, indexed: DatabaseSet) -> DatabaseSet {
    let total: u64 = stored.databases.values().map(|(n_keys, _)| n_keys).sum();
    let is_small = |database: &u8| {
        let n_keys = stored.databases.get(database).map_or(0, |(n_keys, _)| *n_keys);
        if indexed.contains(*database) {
            n_keys <= total / KEEP_RATIO
        } else {
            total >= MIN_KEYS_FOR_INDEX && n_keys <= total / BUILD_RATIO
        }
    };
    (0..DATABASES).filter(is_small).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_has_an_index_while_its_share_of_the_keys_is_small() {
        for (own, others, is_built, is_kept) in [
            (0, 0, false, true),
            (1, MIN_KEYS_FOR_INDEX - 2, false, true),
            (1, MIN_KEYS_FOR_INDEX - 1, true, true),
            (100, 100 * (BUILD_RATIO - 1), true, true),
            (101, 100 * (BUILD_RATIO - 1), false, true),
            (1_000, 1_000 * (KEEP_RATIO - 1), false, true),
            (1_001, 1_000 * (KEEP_RATIO - 1), false, false),
            (1, 0, false, false),
        ] {
            let databases = [(0, (own, 0)), (9, (others, 0))].into();
            let stored = Stored { databases, ..Stored::default() };
            let found = [DatabaseSet::EMPTY, DatabaseSet::from_iter([0])]
                .map(|indexed| small_databases(&stored, indexed).contains(0));
            assert_eq!(found, [is_built, is_kept], "{own} beside {others}");
        }
    }
}
