//! Pure. Derives the data thread's and the coordinator's views from a shard's decisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use handoff::{Decisions, HandoffId};
use parking_lot::Mutex;
use ring::{ClusterVersion, RingDocument};
use shard_api::{Peers, RangeClaim, ShardState};

use super::Progress;
use crate::executor::{Admission, RangeTable};

/// Builds the range table against which the data thread checks commands.
pub(crate) fn range_table(decisions: &Decisions, admission: &Admission) -> RangeTable {
    let frozen = decisions.frozen();
    let mut claims = Vec::new();
    for (part, frozen) in [(&frozen.complement(), false), (&frozen, true)] {
        let owned = decisions.owned().restrict(part);
        claims.extend(
            owned.iter().map(|(range, epoch)| (range, RangeClaim { epoch: *epoch, frozen })),
        );
    }
    claims.sort_unstable_by_key(|(range, _)| *range);
    let version = decisions.ring().map(RingDocument::version).unwrap_or_default();
    let is_migrating = *admission == Admission::Admitted && version < ClusterVersion::BASELINE;
    RangeTable {
        admission: if is_migrating { Admission::Migrating } else { admission.clone() },
        ring_epoch: decisions.ring_epoch(),
        version,
        hash_tags: decisions.ring().map(RingDocument::hash_tags).unwrap_or_default(),
        colocated: decisions.ring().map(|ring| ring.colocated_databases).unwrap_or_default(),
        closed: decisions.ring().map(|ring| ring.closed_databases).unwrap_or_default(),
        ranges: claims.into_iter().collect(),
        given: decisions.given().clone(),
    }
}

/// Builds the state reported to the coordinator, except for the disk fields.
pub(crate) fn state(
    decisions: &Decisions,
    admission: &Admission,
    progress: &BTreeMap<HandoffId, Arc<Mutex<Progress>>>,
    peers: &Peers,
) -> ShardState {
    let mut state = ShardState::of(decisions, *admission == Admission::Admitted);
    if let Admission::Waiting(why) = admission {
        state.admission_error = Some(why.clone());
    }
    for status in &mut state.handoffs {
        let Some(progress) = progress.get(&status.id).map(|progress| progress.lock()) else {
            continue;
        };
        // Recorded counts are final, so live progress is used only until they exist.
        if status.keys_moved == 0 && status.bytes_moved == 0 {
            (status.keys_moved, status.bytes_moved) = (progress.moved.keys, progress.moved.bytes);
        }
        status.keys_total = progress.total.keys.max(status.keys_moved);
        status.bytes_total = progress.total.bytes.max(status.bytes_moved);
        status.error.clone_from(&progress.error);
    }
    let Peers { addresses, max_bytes_per_second } = peers.clone();
    ShardState { peers: addresses, max_bytes_per_second, ..state }
}
