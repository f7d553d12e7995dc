//! Shell. Reads all records in a slow cycle, so that damage to data that no client reads is found
//! while a backup or another replica still has that data. The engine reports the failed reads.

use std::time::Duration;

use ring::RangeSet;
use shell::drain::DrainToken;
use store::{Store, StoreError};
use tokio::time::{Instant, timeout};

const CHUNK_RECORDS: u64 = 4_096;
/// Ratio of the pause after a chunk to the chunk's duration.
const PAUSE_FACTOR: u32 = 500;
/// Minimum delay before a pass, and before a chunk that has failed is read again.
const MIN_PASS_PAUSE: Duration = Duration::from_secs(30);

/// Runs until the drain signal. It keeps retrying an unreadable chunk, so that the alert on failed
/// reads lasts as long as the damage.
pub(crate) async fn run(store: Store, drain: DrainToken) {
    let (mut scrub, mut pause) = (Scrub { store, rest: RangeSet::full() }, MIN_PASS_PAUSE);
    while timeout(pause, drain.signaled()).await.is_err() {
        let started = Instant::now();
        let chunk = shell::blocking::run(move || (scrub.read_chunk(), scrub));
        let Ok((has_more, returned)) = chunk.await else { return };
        (scrub, pause) = (returned, started.elapsed() * PAUSE_FACTOR);
        let has_more = has_more.unwrap_or_else(|error| {
            let error = error.or_fatal();
            tracing::debug!(%error, "cannot verify stored data");
            false
        });
        if !has_more {
            pause = pause.max(MIN_PASS_PAUSE);
        }
    }
}

struct Scrub {
    store: Store,
    /// The ranges that the current pass has yet to read.
    rest: RangeSet,
}

impl Scrub {
    /// Reads the next chunk. Returns `false` if it completes a pass.
    fn read_chunk(&mut self) -> Result<bool, StoreError> {
        let rest = self.store.count_chunk(&self.rest, 0, CHUNK_RECORDS)?.rest;
        let has_more = !rest.is_empty();
        self.rest = if has_more { rest } else { RangeSet::full() };
        Ok(has_more)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use engine::FaultyEngine;
    use ring::Point;
    use store::{Durability, Kind, Op, Record, RecordKey, StoreConfig};

    use super::*;

    #[test]
    fn damage_without_a_write_is_found_by_the_next_pass_and_keeps_failing() {
        let engine = Arc::new(FaultyEngine::default());
        let store = Store::without_thread(engine.clone(), StoreConfig::small(Durability::EverySec));
        let value = Some(Bytes::new());
        let record = Record { version: 1, expiry_ms: None, kind: Kind::String, value }.encode();
        let keys = (0..=CHUNK_RECORDS).map(|n| RecordKey::with_point(Point(n.into()), b"k"));
        store.commit(&keys.map(|key| Op::Put(key, record.clone())).collect::<Vec<_>>()).unwrap();
        let mut scrub = Scrub { store, rest: RangeSet::full() };
        assert!(scrub.read_chunk().unwrap());
        assert!(!scrub.read_chunk().unwrap());

        // A key that is too short to hold a point fails the scan. It sorts after the others.
        engine.corrupt(&Bytes::from_static(b"\x80"), b"").unwrap();
        assert!(scrub.read_chunk().unwrap());
        assert!(scrub.read_chunk().is_err());
        assert!(scrub.read_chunk().is_err());
    }
}
