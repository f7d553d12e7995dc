//! Pure. What holds of this server's formats for any bytes at all. The fuzz targets ask it; a
//! breach is a panic.

use bytes::Bytes;
use handoff::{Decisions, invariants};

use crate::executor::Admission;
use crate::ownership::{fuzz_decisions, fuzz_segments};
use crate::replication::fuzz_frame;
use crate::transfer::fuzz_frames;

/// A file of decisions, with and without a checksum that fits. What is read is written so that it
/// is read alike.
pub fn decisions(bytes: &[u8]) {
    for decisions in fuzz_decisions(bytes) {
        let written = serde_json::to_vec(&decisions).expect("decisions are JSON");
        assert_eq!(serde_json::from_slice::<Decisions>(&written).ok().as_ref(), Some(&decisions));
        let _ = invariants::one_handoff(&decisions);
        let segments = fuzz_segments(&decisions, &Admission::Admitted);
        assert_eq!(segments.ranges.ranges(), decisions.owned().ranges());
    }
}

/// A frame between copies of a server. What is read is written so that it is read alike.
pub fn copies_frame(frame: &[u8]) {
    fuzz_frame(Bytes::copy_from_slice(frame));
}

/// The frames of a handoff's stream, from both sides, one after the other.
pub fn frames(stream: &[u8]) {
    fuzz_frames(stream);
}
