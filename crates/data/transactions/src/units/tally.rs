//! Pure. Derives the outcome of a unit from its shards' answers.

use planted::Bug;

use super::Standing;
use crate::message::Outcome;

/// What has become of a unit, as its own router sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No shard can come to another conclusion.
    Decided(Outcome),
    /// Recovery has finished the unit so long ago that no shard remembers how.
    Unknown,
}

/// What a unit's own router has heard from each shard.
#[derive(Clone, Debug)]
pub struct Tally {
    n_members: usize,
    n_votes: usize,
    has_refusal: bool,
    /// The answers to RETRACT. It is empty until that is sent.
    standings: Vec<Option<Standing>>,
}

impl Tally {
    /// Starts the tally of a unit whose parts have been sent.
    pub const fn new(n_members: usize) -> Self {
        Self { n_members, n_votes: 0, has_refusal: false, standings: Vec::new() }
    }

    /// Counts a shard's vote.
    pub const fn on_vote(&mut self) {
        self.n_votes += 1;
    }

    /// Notes that a part has not voted, and never will.
    pub const fn on_refusal(&mut self) {
        self.has_refusal = true;
    }

    /// Must precede the first RETRACT. From then on votes do not count, since it may delete them.
    pub fn start_retracting(&mut self) {
        self.standings.resize(self.n_members, None);
    }

    /// Notes the answer to RETRACT of the member with this index.
    pub fn on_standing(&mut self, member: usize, standing: Standing) {
        if let Some(known) = self.standings.get_mut(member) {
            *known = Some(standing);
        }
    }

    /// Returns `None` while more answers are needed.
    pub fn verdict(&self) -> Option<Verdict> {
        let has = |standing| self.standings.contains(&Some(standing));
        let has_all_votes = if self.standings.is_empty() {
            self.n_votes == self.n_members
        } else {
            self.standings.iter().all(|it| *it == Some(Standing::Pinned))
        };
        if self.has_refusal || has(Standing::Missing) {
            let is_ignored = planted::is(Bug::UnitIgnoresDecline) && self.n_votes > 0;
            Some(Verdict::Decided(if is_ignored { Outcome::Committed } else { Outcome::Aborted }))
        } else if has_all_votes || has(Standing::Committed) {
            Some(Verdict::Decided(Outcome::Committed))
        } else {
            (has(Standing::Forgotten) && !self.standings.contains(&None))
                .then_some(Verdict::Unknown)
        }
    }
}

/// The outcome that the answers to QUERY prove, if any. A shard that has not answered is `None`.
///
/// A marker outlives all votes of its unit. If a shard has forgotten one, no vote is left that an
/// abort could delete.
pub fn recovered_outcome(standings: &[Option<Standing>]) -> Option<Outcome> {
    let has = |standing| standings.contains(&Some(standing));
    if has(Standing::Committed) || standings.iter().all(|it| *it == Some(Standing::Pinned)) {
        Some(Outcome::Committed)
    } else {
        (has(Standing::Missing) || has(Standing::Forgotten)).then_some(Outcome::Aborted)
    }
}

#[cfg(test)]
mod tests {
    use Outcome::Aborted;
    use Standing::{Committed, Forgotten, Missing, Pinned};

    use super::*;

    const COMMITTED: Option<Verdict> = Some(Verdict::Decided(Outcome::Committed));
    const ABORTED: Option<Verdict> = Some(Verdict::Decided(Aborted));

    #[test]
    fn a_unit_commits_only_with_all_its_votes() {
        let mut tally = Tally::new(2);
        tally.on_vote();
        assert_eq!(tally.verdict(), None);
        let [mut voted, mut declined, mut retracting] = [(); 3].map(|()| tally.clone());
        voted.on_vote();
        declined.on_refusal();
        retracting.start_retracting();
        retracting.on_vote();
        assert_eq!(
            [voted, declined, retracting].map(|it| it.verdict()),
            [COMMITTED, ABORTED, None]
        );
    }

    #[test]
    fn the_router_and_recovery_draw_the_same_conclusions() {
        for (standings, verdict, recovered) in [
            ([Some(Missing), None], ABORTED, Some(Aborted)),
            ([Some(Pinned), None], None, None),
            ([Some(Pinned), Some(Missing)], ABORTED, Some(Aborted)),
            ([Some(Pinned), Some(Pinned)], COMMITTED, Some(Outcome::Committed)),
            ([None, Some(Committed)], COMMITTED, Some(Outcome::Committed)),
            ([Some(Forgotten), Some(Committed)], COMMITTED, Some(Outcome::Committed)),
            ([Some(Forgotten), None], None, Some(Aborted)),
            ([Some(Forgotten), Some(Pinned)], Some(Verdict::Unknown), Some(Aborted)),
        ] {
            let mut tally = Tally::new(2);
            tally.start_retracting();
            for (member, standing) in standings.into_iter().enumerate() {
                standing.inspect(|it| tally.on_standing(member, *it));
            }
            assert_eq!(tally.verdict(), verdict, "{standings:?}");
            assert_eq!(recovered_outcome(&standings), recovered, "{standings:?}");
        }
    }
}
