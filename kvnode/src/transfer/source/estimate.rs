//! Shell. Estimates how much data a handoff has to move.
//!
//! A single sample is enough for evenly spread keys, but a large collection or a colocated database
//! lies at one point of the ring. So the count goes on, and replaces the extrapolation bit by bit.

use std::sync::Arc;

use parking_lot::Mutex;
use ring::RangeSet;
use shard_api::{Count, CountResponse, SAMPLED_RECORDS};
use shell::clock::thread_time;
use store::Task;

use crate::ownership::Progress;
use crate::store_work;
use crate::transfer::Context;

/// Limits the count to about a million records, apart from those of crowded points.
const MAX_SAMPLES: usize = 500;
/// The count pauses for this fraction of the scan's pauses, so that it stays well ahead.
const PAUSE_DIVISOR: u32 = 4;

/// Keeps `progress.total` up to date until the count ends.
pub(super) async fn run(context: Arc<Context>, mut rest: RangeSet, progress: Arc<Mutex<Progress>>) {
    let mut counted = Count::default();
    let mut reported_bytes = 0;
    for _ in 0..MAX_SAMPLES {
        let store = context.store.clone();
        let ranges = rest.clone();
        let now_ms = context.clock.expiry_now();
        let work = store_work::run(move || {
            let before = thread_time();
            let sample = store.count_chunk(&ranges, now_ms, SAMPLED_RECORDS)?;
            Ok((sample, thread_time().saturating_sub(before)))
        });
        let (sample, cpu_time) = match work.await {
            Ok(sampled) => sampled,
            Err(error) => return tracing::warn!(%error, "cannot estimate the handoff's size"),
        };
        let expected = expected_in(&rest, &sample);
        {
            let total = &mut progress.lock().total;
            let captured_bytes = total.bytes.saturating_sub(reported_bytes);
            reported_bytes = counted.bytes + expected.bytes;
            total.bytes = reported_bytes + captured_bytes;
            total.keys = counted.keys + expected.keys;
        }
        counted += sample.count;
        rest = sample.rest;
        if rest.is_empty() {
            return;
        }
        let pause = context.throttle.pause_after(Task::Handoff, cpu_time);
        tokio::time::sleep(pause / PAUSE_DIVISOR).await;
    }
}

/// A sample ends only between points. One that has run far beyond its size has met a crowded point,
/// and says nothing about the rest of the ranges.
fn expected_in(ranges: &RangeSet, sample: &CountResponse) -> Count {
    if sample.count.records > 2 * SAMPLED_RECORDS {
        sample.count
    } else {
        sample.extrapolated(ranges)
    }
}

#[cfg(test)]
mod tests {
    use ring::{Point, RingRange};

    use super::*;

    #[test]
    fn a_crowded_point_is_not_extrapolated() {
        let middle = store::RecordKey::new(b"key").point();
        let bytes = |records| {
            let rest = RingRange::new(middle, Point::MAX).into_iter().collect();
            let sample = CountResponse { count: Count { keys: 1, bytes: 1_000, records }, rest };
            expected_in(&RingRange::FULL.into(), &sample).bytes
        };
        assert!(bytes(SAMPLED_RECORDS) > 1_000);
        assert_eq!(bytes(10 * SAMPLED_RECORDS), 1_000);
    }
}
