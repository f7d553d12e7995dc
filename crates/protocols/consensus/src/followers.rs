//! Pure. Tracks how far followers lag behind the leader. Lag is measured in time, not in entries:
//! under load every follower lacks the latest entries, and when idle even a dead one lacks none.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{Raft, Storage};

use crate::ReplicaId;
use crate::timing::MAX_LAG;

/// A follower or learner, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// The follower's id.
    pub id: ReplicaId,
    /// Whether it is a voter rather than a learner.
    pub is_voter: bool,
    /// The follower is known to have every entry that was committed this long ago.
    pub lag: Duration,
    /// How long the follower has been continuously in sync; `None` if it is lagging.
    pub in_sync_for: Option<Duration>,
}

/// The lag of each follower during the leader's current term.
#[derive(Debug, Default)]
pub(crate) struct Followers(BTreeMap<ReplicaId, LagTracker>);

#[derive(Debug)]
struct LagTracker {
    /// The commit index that the follower must reach next, and when it was sampled.
    goal: (u64, Duration),
    /// When the last goal that the follower reached was sampled.
    caught_up_at: Duration,
    in_sync_since: Option<Duration>,
}

impl Followers {
    /// Updates the lag of follower `id` after a response from it.
    pub(crate) fn on_response<L: Storage>(&mut self, id: ReplicaId, raft: &Raft<L>, now: Duration) {
        if let (Some(tracker), Some(progress)) = (self.0.get_mut(&id), raft.prs().get(id))
            && progress.matched >= tracker.goal.0
        {
            tracker.caught_up_at = tracker.goal.1;
            tracker.goal = (raft.raft_log.committed, now);
            if now <= tracker.caught_up_at + MAX_LAG {
                tracker.in_sync_since.get_or_insert(now);
            }
        }
    }

    /// Follows membership changes, and marks followers as lagging after [`MAX_LAG`].
    pub(crate) fn tick<L: Storage>(&mut self, raft: &Raft<L>, now: Duration) {
        self.0.retain(|id, _| raft.prs().get(*id).is_some());
        for (id, _) in raft.prs().iter().filter(|(id, _)| **id != raft.id) {
            let goal = (raft.raft_log.committed, now);
            let new = LagTracker { goal, caught_up_at: now, in_sync_since: None };
            let tracker = self.0.entry(*id).or_insert(new);
            if now > tracker.caught_up_at + MAX_LAG {
                tracker.in_sync_since = None;
            }
        }
    }

    pub(crate) fn is_in_sync(&self, id: ReplicaId) -> bool {
        self.0.get(&id).is_some_and(|tracker| tracker.in_sync_since.is_some())
    }

    pub(crate) fn states(&self, voters: &[ReplicaId], now: Duration) -> Vec<Follower> {
        let followers = self.0.iter().map(|(id, tracker)| Follower {
            id: *id,
            is_voter: voters.contains(id),
            lag: now.saturating_sub(tracker.caught_up_at),
            in_sync_for: tracker.in_sync_since.map(|since| now.saturating_sub(since)),
        });
        followers.collect()
    }
}
