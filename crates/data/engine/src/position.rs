//! Pure. Positions in the log.

/// The position of a commit in the log. Commits in WAL format 1 have the default position, which
/// sorts before all others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The index of the entry in the log.
    pub index: u64,
    /// The term of the leader that created the entry, or 0 in an unreplicated shard.
    pub term: u64,
}

impl Position {
    pub(crate) const BYTES: usize = 16;

    /// Returns the next position in the same term.
    pub const fn next(self) -> Self {
        Self { term: self.term, index: self.index + 1 }
    }

    pub(crate) fn encode(self) -> [u8; Self::BYTES] {
        (u128::from(self.term) << 64 | u128::from(self.index)).to_be_bytes()
    }

    pub(crate) fn decode(bytes: [u8; Self::BYTES]) -> Self {
        let both = u128::from_be_bytes(bytes);
        Self { term: (both >> 64) as u64, index: both as u64 }
    }
}
