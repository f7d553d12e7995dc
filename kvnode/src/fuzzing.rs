//! Pure. Entry points for the fuzz targets of a shard's formats. Each accepts arbitrary bytes and
//! panics if an invariant is violated.

use bytes::Bytes;
use handoff::{Decisions, invariants};

use crate::executor::Admission;
use crate::ownership::{fuzz_decisions, fuzz_range_table};
use crate::replication::fuzz_frame;
use crate::transfer::fuzz_frames;

/// Parses a decisions file, with and without a valid checksum, and checks that it round-trips.
pub fn decisions(bytes: &[u8]) {
    for decisions in fuzz_decisions(bytes) {
        let written = serde_json::to_vec(&decisions).expect("decisions are JSON");
        assert_eq!(serde_json::from_slice::<Decisions>(&written).ok().as_ref(), Some(&decisions));
        let _ = invariants::one_handoff(&decisions);
        let range_table = fuzz_range_table(&decisions, &Admission::Admitted);
        assert_eq!(range_table.ranges.ranges(), decisions.owned().ranges());
    }
}

/// Parses a replication frame and checks that it round-trips.
pub fn replication_frame(frame: &[u8]) {
    fuzz_frame(Bytes::copy_from_slice(frame));
}

/// Parses a sequence of handoff frames, in both directions.
pub fn frames(stream: &[u8]) {
    fuzz_frames(stream);
}
