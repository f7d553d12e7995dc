//! Pure. How far the other copies are behind the leader. That is counted in time: under load each
//! lacks the last entries at any moment, and without load a dead one lacks none.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{Raft, Storage};

use crate::CopyId;
use crate::timing::MAX_LAG;

/// Another copy, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// Which one.
    pub id: CopyId,
    /// Whether it counts in majorities.
    pub votes: bool,
    /// For so long it has not shown that it has what was committed.
    pub lag: Duration,
    /// For how long it has kept up without a break; `None` while it does not.
    pub complete_for: Option<Duration>,
}

/// What a leader has seen in its term.
#[derive(Debug, Default)]
pub(crate) struct Followers(BTreeMap<CopyId, Pursuit>);

#[derive(Debug)]
struct Pursuit {
    /// What was committed at some time, and that time.
    goal: (u64, Duration),
    /// The time of the last goal that it has reached.
    reached: Duration,
    complete_since: Option<Duration>,
}

impl Followers {
    /// This copy has answered the leader.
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

    /// Takes note of the time, and of who belongs to the group.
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
