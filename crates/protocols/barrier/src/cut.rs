//! Pure. The router's side of the barrier: when to release the shards, and whether their snapshots
//! together are a state of the whole cluster.

use planted::Bug;
use ring::RangeSet;

/// The progress of one barrier. Shards are identified by their index.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cut {
    shards: Vec<Progress>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Progress {
    Requested,
    Holding,
    Confirmed(RangeSet),
    Failed,
}

/// What to do next with a shard that is holding commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Another shard has yet to answer.
    Wait,
    /// Release the shard, and ask it to confirm.
    Release,
    /// The barrier has failed, so release the shard and discard its snapshot.
    Abort,
}

/// Why the snapshots are not a state of the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// A shard has not confirmed.
    #[error("a shard has not confirmed its snapshot")]
    Unconfirmed,
    /// No shard claims some range.
    #[error("a range is being handed off, or has no owner")]
    Gap,
    /// Two shards claim the same range.
    #[error("two shards claim the same range")]
    Overlap,
}

impl Cut {
    /// Starts a barrier in which this many shards have been asked to hold.
    #[must_use]
    pub fn new(n_shards: usize) -> Self {
        Self { shards: vec![Progress::Requested; n_shards] }
    }

    /// Records that a shard is holding commands.
    pub fn on_held(&mut self, shard: usize) {
        if let Some(progress @ Progress::Requested) = self.shards.get_mut(shard) {
            *progress = Progress::Holding;
        }
    }

    /// Records that a released shard has confirmed its snapshot for these ranges.
    pub fn on_confirmed(&mut self, shard: usize, ranges: RangeSet) {
        if let Some(progress @ Progress::Holding) = self.shards.get_mut(shard) {
            *progress = Progress::Confirmed(ranges);
        }
    }

    /// Records that a request to a shard was refused or got no response.
    pub fn on_failed(&mut self, shard: usize) {
        if let Some(progress) = self.shards.get_mut(shard) {
            *progress = Progress::Failed;
        }
    }

    /// Returns what to do with the shards that are holding commands.
    #[must_use]
    pub fn step(&self) -> Step {
        if self.shards.contains(&Progress::Failed) {
            Step::Abort
        } else if self.shards.contains(&Progress::Requested) && !planted::is(Bug::EarlyRelease) {
            Step::Wait
        } else {
            Step::Release
        }
    }

    /// Decides whether the snapshots may be used.
    ///
    /// # Errors
    /// Fails unless all shards have confirmed, and their ranges cover the ring exactly once.
    pub fn accept(&self) -> Result<(), Rejection> {
        let mut covered = RangeSet::default();
        for progress in &self.shards {
            let Progress::Confirmed(ranges) = progress else { return Err(Rejection::Unconfirmed) };
            if covered.overlaps(ranges) && !planted::is(Bug::OverlapAccepted) {
                return Err(Rejection::Overlap);
            }
            covered = covered.union(ranges);
        }
        if covered != RangeSet::full() && !planted::is(Bug::GapAccepted) {
            return Err(Rejection::Gap);
        }
        Ok(())
    }
}
