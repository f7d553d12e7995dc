//! Pure. Tracks how far followers lag behind the leader. Lag is measured in time, not in entries:
//! under load every follower lacks the latest entries, and when idle even a dead one lacks none.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{Raft, Storage};

use crate::CopyId;
use crate::timing::MAX_LAG;

/// A follower or learner, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// The follower's id.
    pub id: CopyId,
    /// Whether it is a voter rather than a learner.
    pub votes: bool,
    /// The age of the latest commit index that the follower is known to have reached.
    pub lag: Duration,
    /// How long the follower has been continuously in sync; `None` if it is lagging.
    pub complete_for: Option<Duration>,
}

/// The lag of each follower during the leader's current term.
#[derive(Debug, Default)]
pub(crate) struct Followers(BTreeMap<CopyId, Pursuit>);

#[derive(Debug)]
struct Pursuit {
    /// The commit index that the follower must reach next, and when it was sampled.
    goal: (u64, Duration),
    /// When the last goal that the follower reached was sampled.
    reached: Duration,
    complete_since: Option<Duration>,
}

impl Followers {
    /// Updates the lag of follower `id` after a response from it.
    pub(crate) fn heard<L: Storage>(&mut self, id: CopyId, raft: &Raft<L>, now: Duration) {
        if let (Some(pursuit), Some(progress)) = (self.0.get_mut(&id), raft.prs().get(id))
            && progress.matched >= pursuit.goal.0
        {
            pursuit.reached = pursuit.goal.1;
            pursuit.goal = (raft.raft_log.committed, now);
            if now <= pursuit.reached + MAX_LAG {
                pursuit.complete_since.get_or_insert(now);
            }
        }
    }

    /// Follows membership changes, and marks followers as lagging after [`MAX_LAG`].
    pub(crate) fn tick<L: Storage>(&mut self, raft: &Raft<L>, now: Duration) {
        self.0.retain(|id, _| raft.prs().get(*id).is_some());
        for (id, _) in raft.prs().iter().filter(|(id, _)| **id != raft.id) {
            let goal = (raft.raft_log.committed, now);
            let new = Pursuit { goal, reached: now, complete_since: None };
            let pursuit = self.0.entry(*id).or_insert(new);
            if now > pursuit.reached + MAX_LAG {
                pursuit.complete_since = None;
            }
        }
    }

    pub(crate) fn is_complete(&self, id: CopyId) -> bool {
        self.0.get(&id).is_some_and(|pursuit| pursuit.complete_since.is_some())
    }

    pub(crate) fn all(&self, voters: &[CopyId], now: Duration) -> Vec<Follower> {
        let followers = self.0.iter().map(|(id, pursuit)| Follower {
            id: *id,
            votes: voters.contains(id),
            lag: now.saturating_sub(pursuit.reached),
            complete_for: pursuit.complete_since.map(|since| now.saturating_sub(since)),
        });
        followers.collect()
    }
}
