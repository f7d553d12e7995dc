//! Pure. The hash ring built from a ring document, which finds the owner of any point.

use crate::{DocumentError, Point, RangeMap, RangeSet, RingDocument, RingRange};

/// Approximate number of tokens per bucket of the lookup index.
const TOKENS_PER_BUCKET: usize = 2;

/// A hash ring: sorted tokens and the members that own them.
///
/// A token owns the points from the previous token (inclusive) up to itself (exclusive), so a point
/// equal to a token belongs to the next one. A duplicate token goes to the older member.
#[derive(Clone, Debug)]
pub struct Ring {
    members: Vec<String>,
    /// Sorted, distinct and never empty.
    tokens: Vec<Point>,
    /// For each token, the index of its owner in `members`.
    owners: Vec<u32>,
    /// Indexed by the high bits of a point: the number of tokens before that bucket.
    buckets: Vec<u32>,
    /// The right shift that turns a point into its bucket index.
    shift: u32,
}

impl Ring {
    /// Validates the document and builds its ring.
    pub fn from_document(document: &RingDocument) -> Result<Self, DocumentError> {
        document.validate()?;
        let tokens = (0..).zip(&document.members).flat_map(|(number, member): (u32, _)| {
            document.tokens(member).map(move |token| (token, number))
        });
        let names = document.members.iter().map(|member| member.name.clone()).collect();
        Ok(Self::from_tokens(names, tokens))
    }

    /// Builds a ring from (token, member index) pairs. Panics if there are no tokens.
    pub(crate) fn from_tokens(
        members: Vec<String>,
        tokens: impl IntoIterator<Item = (Point, u32)>,
    ) -> Self {
        let mut sorted: Vec<(Point, u32)> = tokens.into_iter().collect();
        sorted.sort_unstable();
        sorted.dedup_by_key(|(token, _)| *token);
        let (tokens, owners): (Vec<Point>, Vec<u32>) = sorted.into_iter().unzip();
        assert!(!tokens.is_empty(), "a valid document has tokens");

        let bits = (tokens.len() / TOKENS_PER_BUCKET).max(2).ilog2();
        let shift = u128::BITS - bits;
        let before = |start: u128| tokens.partition_point(|token| token.0 < start) as u32;
        let buckets = (0..1_u128 << bits)
            .map(|bucket| before(bucket << shift))
            .chain([tokens.len() as u32])
            .collect();
        Self { members, tokens, owners, buckets, shift }
    }

    /// The member names, in the order in which they joined.
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.members
    }

    /// The owner of `point`, as an index into [`Ring::members`].
    #[must_use]
    pub fn owner_index(&self, point: Point) -> usize {
        self.owners[self.token_after(point)] as usize
    }

    /// The name of the shard that owns `point`.
    #[must_use]
    pub fn owner(&self, point: Point) -> &str {
        &self.members[self.owner_index(point)]
    }

    /// The owner of every point.
    #[must_use]
    pub fn assignment(&self) -> RangeMap<String> {
        self.owned_ranges().map(|(range, owner)| (range, self.members[owner].clone())).collect()
    }

    /// The ranges that the named shard owns. Empty if it is not a member.
    #[must_use]
    pub fn ranges_of(&self, name: &str) -> RangeSet {
        self.assignment().ranges_where(|owner| owner == name)
    }

    /// The share of the ring that each member owns, in `0.0 ..= 1.0` and in the order of
    /// [`Ring::members`].
    #[must_use]
    pub fn shares(&self) -> Vec<f64> {
        let mut shares = vec![0.0; self.members.len()];
        for (range, owner) in self.owned_ranges() {
            shares[owner] += range.share();
        }
        shares
    }

    /// Index of the first token strictly greater than the point, wrapping.
    fn token_after(&self, point: Point) -> usize {
        let bucket = (point.0 >> self.shift) as usize;
        let (from, to) = (self.buckets[bucket] as usize, self.buckets[bucket + 1] as usize);
        let after = from + self.tokens[from..to].partition_point(|token| *token <= point);
        if after == self.tokens.len() { 0 } else { after }
    }

    /// Covers the ring in point order: the range before each token, then the range after the last.
    fn owned_ranges(&self) -> impl Iterator<Item = (RingRange, usize)> {
        let starts = std::iter::once(Point::MIN).chain(self.tokens.iter().copied());
        let lasts = self.tokens.iter().map(|token| token.previous()).chain([Some(Point::MAX)]);
        let owners = self.owners.iter().chain(self.owners.first());
        starts.zip(lasts).zip(owners).filter_map(|((start, last), owner)| {
            Some((RingRange::new(start, last?)?, *owner as usize))
        })
    }
}

#[cfg(test)]
mod tests;
