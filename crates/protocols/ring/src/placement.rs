//! Pure. Places a member's tokens on the hash ring.
//!
//! With classic placement, token i is MD5("{name}-{i}"). With balanced placement, it is one of
//! [`CANDIDATES`] salted hashes, MD5("{name}-{i}~{salt}"), chosen in two passes on joining:
//! - Greedy: the desired width of a token's range is the share that the new member still lacks,
//!   divided by the tokens left to place. The candidate closest to that width wins. Candidates that
//!   take from a member with more than its fair share are preferred.
//! - Refinement: each token is chosen again, with all others fixed, to minimize the sum of the
//!   squared shares. This repeats until nothing changes, up to a limit.
//!
//! Only the new member's ranges move. The salts are stored, so the document determines the ring.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::{Placement, Point};

/// Number of salts that balanced placement tries for each token.
pub const CANDIDATES: u8 = 8;
/// Maximum number of refinement passes over a new member's tokens.
const MAX_REFINEMENT_PASSES: usize = 8;
/// A rejoining shard gets its old tokens back only if the largest share would then be at most this
/// many times the mean.
const MAX_REJOIN_IMBALANCE: f64 = 1.03;

/// Computes token number `index` of the named member. Classic placement ignores `salt`.
#[must_use]
pub fn token(placement: Placement, name: &str, index: u16, salt: u8) -> Point {
    match placement {
        Placement::Classic => Point::of(format!("{name}-{index}").as_bytes()),
        Placement::Balanced => Point::of(format!("{name}-{index}~{salt}").as_bytes()),
    }
}

/// Returns the fraction of the ring that `token` owns if the token before it is `previous`.
fn share_between(previous: Point, token: Point) -> f64 {
    let width = token.0.wrapping_sub(previous.0);
    if width == 0 { 1.0 } else { width as f64 / (u128::MAX as f64 + 1.0) }
}

/// The tokens and shares of the existing members, used to choose the tokens of the next one.
#[derive(Clone, Default)]
pub(crate) struct TokenLayout {
    /// Maps each token to its member's index in join order.
    tokens: BTreeMap<Point, usize>,
    /// The fraction of the ring that each member owns.
    shares: Vec<f64>,
}

impl TokenLayout {
    /// Adds a member whose tokens are known.
    pub(crate) fn add(&mut self, tokens: impl IntoIterator<Item = Point>) {
        let member = self.push_member();
        for point in tokens {
            self.insert(point, member);
        }
    }

    /// Adds a member and returns its chosen salts. `token` maps (index, salt) to a token.
    pub(crate) fn add_balanced(
        &mut self,
        virtual_nodes: u16,
        token: impl Fn(u16, u8) -> Point,
    ) -> Vec<u8> {
        let member = self.push_member();
        let candidates: Vec<Vec<Point>> = (0..virtual_nodes)
            .map(|index| (0..CANDIDATES).map(|salt| token(index, salt)).collect())
            .collect();
        let mut chosen = self.choose_greedily(member, &candidates);
        for _ in 0..MAX_REFINEMENT_PASSES {
            if !self.refine(member, &candidates, &mut chosen) {
                break;
            }
        }
        chosen.into_iter().map(|(salt, _)| salt).collect()
    }

    /// Whether the ring would stay balanced after adding a member with these tokens.
    pub(crate) fn stays_balanced_with(&self, tokens: impl IntoIterator<Item = Point>) -> bool {
        let mut next = self.clone();
        next.add(tokens);
        let largest = next.shares.iter().copied().fold(0.0, f64::max);
        largest * next.shares.len() as f64 <= MAX_REJOIN_IMBALANCE
    }

    fn push_member(&mut self) -> usize {
        self.shares.push(0.0);
        self.shares.len() - 1
    }

    /// The greedy pass: picks the candidate for each token that is closest to the desired width.
    fn choose_greedily(&mut self, member: usize, candidates: &[Vec<Point>]) -> Vec<(u8, Point)> {
        let fair_share = 1.0 / self.shares.len() as f64;
        let mut chosen = Vec::with_capacity(candidates.len());
        for (index, points) in candidates.iter().enumerate() {
            let desired_width =
                (fair_share - self.shares[member]) / (candidates.len() - index) as f64;
            let best = cheapest_candidate(points, |point| {
                self.distance(point, member, fair_share, desired_width)
            });
            self.insert(best.1, member);
            chosen.push(best);
        }
        chosen
    }

    /// One refinement pass. Returns whether any token changed.
    fn refine(
        &mut self,
        member: usize,
        candidates: &[Vec<Point>],
        chosen: &mut [(u8, Point)],
    ) -> bool {
        let mut changed = false;
        for (points, chosen) in candidates.iter().zip(chosen) {
            self.remove(chosen.1, member);
            let best = cheapest_candidate(points, |point| self.imbalance_increase(point, member));
            if self.imbalance_increase(best.1, member) < self.imbalance_increase(chosen.1, member) {
                *chosen = best;
                changed = true;
            }
            self.insert(chosen.1, member);
        }
        changed
    }

    /// Scores a candidate by how far its width is from the desired width; lower is better.
    /// Candidates that take nothing, or take from a member at or below `fair_share`, rank last.
    fn distance(&self, point: Point, member: usize, fair_share: f64, desired_width: f64) -> f64 {
        match self.share_taken_by(point) {
            None => 0.0,
            Some((_, 0.0)) => 4.0,
            Some((donor, _)) if donor == member => 3.0,
            Some((donor, width)) if self.shares[donor] <= fair_share => {
                2.0 + (width - desired_width).abs()
            }
            Some((_, width)) => (width - desired_width).abs(),
        }
    }

    /// Half the increase in the sum of squared shares if `member` gained a token at `point`.
    fn imbalance_increase(&self, point: Point, member: usize) -> f64 {
        match self.share_taken_by(point) {
            Some((donor, width)) if donor != member => {
                width * (width + self.shares[member] - self.shares[donor])
            }
            _ => 0.0,
        }
    }

    /// Returns the member that would lose a share to a token at `point`, and the size of that
    /// share. Returns `None` if the ring is empty.
    fn share_taken_by(&self, point: Point) -> Option<(usize, f64)> {
        if let Some(holder) = self.tokens.get(&point) {
            return Some((*holder, 0.0));
        }
        let after = (Bound::Excluded(point), Bound::Unbounded);
        let next = self.tokens.range(after).next().or_else(|| self.tokens.iter().next())?;
        let before =
            self.tokens.range(..point).next_back().or_else(|| self.tokens.iter().next_back())?;
        Some((*next.1, share_between(*before.0, point)))
    }

    fn insert(&mut self, point: Point, member: usize) {
        match self.share_taken_by(point) {
            None => self.shares[member] += 1.0,
            // If two members have the same token, the one that joined first keeps it.
            Some((_, 0.0)) => return,
            Some((donor, width)) => {
                self.shares[donor] -= width;
                self.shares[member] += width;
            }
        }
        self.tokens.insert(point, member);
    }

    fn remove(&mut self, point: Point, member: usize) {
        if self.tokens.get(&point) != Some(&member) {
            return;
        }
        self.tokens.remove(&point);
        match self.share_taken_by(point) {
            None => self.shares[member] -= 1.0,
            Some((successor, width)) => {
                self.shares[successor] += width;
                self.shares[member] -= width;
            }
        }
    }
}

/// Returns the salt and point of the cheapest candidate. Ties go to the lowest salt.
fn cheapest_candidate(points: &[Point], cost: impl Fn(Point) -> f64) -> (u8, Point) {
    let mut best = (f64::INFINITY, (0, Point::MIN));
    for (salt, point) in (0..CANDIDATES).zip(points.iter().copied()) {
        let cost = cost(point);
        if cost < best.0 {
            best = (cost, (salt, point));
        }
    }
    best.1
}

#[cfg(test)]
mod tests;
