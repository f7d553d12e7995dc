//! Pure. Plans the membership changes that move a group to its desired replicas. A new replica
//! joins as a learner, because it cannot contribute to a quorum until it has caught up.

use std::collections::BTreeSet;

use planted::Bug;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2};
use raft::{Raft, Storage};

use crate::ReplicaId;
use crate::followers::Followers;

/// Size of one encoded change: type (1 byte) and replica id (8 bytes, big-endian).
const CHANGE_BYTES: usize = 9;

/// Returns the leader's next change towards the desired replicas, or `None` if it must wait or is
/// done. All voters change in one step, by joint consensus, because an intermediate group of two
/// would tolerate no failure. Unless `is_full_list` is set, only learners are added.
pub(crate) fn next_step<L: Storage>(
    raft: &Raft<L>,
    followers: &Followers,
    replicas: &[ReplicaId],
    is_full_list: bool,
) -> Option<ConfChangeV2> {
    use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
    if raft.has_pending_conf() {
        return None;
    }
    let members = raft.prs().conf().to_conf_state();
    if !members.voters_outgoing.is_empty() {
        // An earlier leader entered the joint configuration and did not leave it.
        return Some(ConfChangeV2::default());
    }
    let difference = |all: &[ReplicaId], some: &[ReplicaId]| -> BTreeSet<ReplicaId> {
        all.iter().copied().filter(|id| !some.contains(id)).collect()
    };
    if let Some(removed) = difference(&members.learners, replicas).first().filter(|_| is_full_list)
    {
        return Some(change([(RemoveNode, *removed)]));
    }
    let (new, removed) =
        (difference(replicas, &members.voters), difference(&members.voters, replicas));
    if let Some(unknown) = new.iter().find(|id| !members.learners.contains(id)) {
        return Some(change([(AddLearnerNode, *unknown)]));
    }
    let are_in_sync =
        new.iter().all(|id| followers.is_in_sync(*id)) || planted::is(Bug::PromoteBeforeCatchUp);
    let is_in_sync = |id: &ReplicaId| *id == raft.id || followers.is_in_sync(*id);
    // Do not remove an in-sync voter until every desired replica is in sync.
    let reduces_redundancy = removed.iter().any(is_in_sync) && !replicas.iter().all(is_in_sync);
    // A leader must transfer leadership before it is removed.
    let may_remove = !reduces_redundancy && !removed.contains(&raft.id);
    let may_change_voters =
        is_full_list && are_in_sync && may_remove && new.len() + removed.len() > 0;
    let added = new.into_iter().map(|id| (AddNode, id));
    may_change_voters.then(|| change(added.chain(removed.into_iter().map(|id| (RemoveNode, id)))))
}

fn change(changes: impl IntoIterator<Item = (ConfChangeType, ReplicaId)>) -> ConfChangeV2 {
    let singles = changes.into_iter().map(|(kind, node_id)| {
        let mut single = ConfChangeSingle { node_id, ..ConfChangeSingle::default() };
        single.set_change_type(kind);
        single
    });
    ConfChangeV2 { changes: singles.collect::<Vec<_>>().into(), ..ConfChangeV2::default() }
}

/// Encodes a change for an entry's context. raft-rs's protobuf encoding is not safe to parse.
pub(crate) fn encode(change: &ConfChangeV2) -> Vec<u8> {
    let singles = change.changes.iter();
    let encoded = singles.flat_map(|single| {
        let kind = [single.get_change_type() as u8];
        kind.into_iter().chain(single.node_id.to_be_bytes())
    });
    encoded.collect()
}

/// Decodes the output of [`encode`]. Returns `None` if `bytes` is malformed.
pub(crate) fn decode(bytes: &[u8]) -> Option<ConfChangeV2> {
    let (singles, rest) = bytes.as_chunks::<CHANGE_BYTES>();
    let singles = singles.iter().map(|[kind, id @ ..]| {
        let kinds =
            [ConfChangeType::AddNode, ConfChangeType::RemoveNode, ConfChangeType::AddLearnerNode];
        let kind = kinds.into_iter().find(|it| *it as u8 == *kind)?;
        Some((kind, ReplicaId::from_be_bytes(*id)))
    });
    let singles = singles.collect::<Option<Vec<_>>>()?;
    rest.is_empty().then(|| change(singles))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_round_trips_and_malformed_input_is_rejected() {
        let whole = change([(ConfChangeType::AddNode, 7), (ConfChangeType::RemoveNode, 1 << 60)]);
        let bytes = encode(&whole);
        assert_eq!(decode(&bytes), Some(whole));
        assert_eq!(decode(&[]), Some(ConfChangeV2::default()));
        assert_eq!(decode(&bytes[1..]), None);
        assert_eq!(decode(&[3; CHANGE_BYTES]), None);
    }
}
