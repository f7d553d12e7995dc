//! Pure. The evidence on which a full or damaged replica may be deleted.
//!
//! The replica is stopped first, and the other two voters are then asked twice. Every entry that
//! was committed with its help is in one of the earlier logs. If both later logs contain both
//! earlier ones, every such entry is on a quorum without it.
//!
//! Two replicas cannot be deleted at once, because the one that stopped first cannot answer the
//! other. A deleted replica cannot vote twice, because its successor has a new id.

use crate::id::share_host;
use crate::{LastEntry, ReplicaId};

/// What a healthy replica that has caught up with a leader says about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Witness {
    /// The replica's id.
    pub id: ReplicaId,
    /// The sorted voters that it knows.
    pub voters: [ReplicaId; 3],
    /// The end of its log.
    pub last: LastEntry,
}

/// Whether the replica on the host of `own` may be deleted. Both rounds of statements must have
/// been made after it stopped.
#[must_use]
pub fn confirms_discard(own: ReplicaId, earlier: &[Witness], later: &[Witness]) -> bool {
    earlier.iter().any(|longest| {
        // Logs that end in the same term are prefixes of one leader's log.
        let agrees = |it: &&Witness| it.voters == longest.voters && it.last.0 == longest.last.0;
        let has_log = |id: &ReplicaId| {
            earlier.iter().filter(agrees).any(|it| it.id == *id && it.last <= longest.last)
                && later.iter().filter(agrees).any(|it| it.id == *id && it.last >= longest.last)
        };
        let mut others = longest.voters.iter().filter(|id| !share_host(**id, own));
        // A learner on a fourth host is kept: it may be about to form a quorum with another one.
        others.clone().count() == 2 && others.all(has_log)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica_id;

    fn on(host: u32, last: LastEntry) -> Witness {
        Witness { id: replica_id(host, 1), voters: [1, 2, 3].map(|it| replica_id(it, 1)), last }
    }

    #[test]
    fn both_other_voters_must_reach_the_end_of_the_longer_log() {
        let earlier = [on(2, (5, 70)), on(3, (5, 60))];
        let confirms = |last| confirms_discard(replica_id(1, 9), &earlier, &[on(2, (5, 90)), last]);
        let caught_up = on(3, (5, 70));
        assert!(confirms(caught_up));
        assert!(!confirms(on(3, (5, 69))), "entry 70 would be left on one replica");
        assert!(!confirms(on(3, (6, 99))), "the logs may differ");
        assert!(!confirms(on(4, (5, 70))), "a learner is no part of a quorum");
        assert!(!confirms(Witness { id: replica_id(3, 2), ..caught_up }), "it has been rebuilt");
        assert!(!confirms(Witness { voters: [1, 2, 3], ..caught_up }), "the voters are changing");
    }

    #[test]
    fn silence_confirms_nothing_and_a_learner_on_another_host_is_kept() {
        let all = [1, 2, 3].map(|host| on(host, (5, 70)));
        assert!(confirms_discard(replica_id(1, 1), &all, &all));
        assert!(!confirms_discard(replica_id(1, 1), &[], &[]));
        assert!(!confirms_discard(replica_id(1, 1), &all[..2], &all));
        assert!(!confirms_discard(replica_id(1, 1), &all, &all[..2]));
        assert!(!confirms_discard(replica_id(4, 1), &all, &all));
    }
}
