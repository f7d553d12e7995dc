//! Pure. The IDs of stream entries, and the forms in which commands accept them.

use std::fmt;

use crate::{CommandError, Reply};

const INVALID_ID: &str = "ERR Invalid stream ID specified as stream command argument";
/// Redis rejects a longer ID, even if it is only padded with zeros.
const MAX_ID_TEXT_BYTES: usize = 127;

/// The ID of an entry. IDs ascend within a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId {
    /// By default, the time at which the entry was added, in Unix milliseconds.
    pub(crate) ms: u64,
    /// Distinguishes the entries of one millisecond.
    pub(crate) sequence: u64,
}

impl StreamId {
    /// `0-0`, which no entry can have.
    pub(crate) const MIN: Self = Self { ms: 0, sequence: 0 };
    /// The highest possible ID.
    pub(crate) const MAX: Self = Self { ms: u64::MAX, sequence: u64::MAX };

    /// Converts from the number that has the same order.
    pub(crate) const fn from_bits(bits: u128) -> Self {
        Self { ms: (bits >> 64) as u64, sequence: bits as u64 }
    }

    /// The inverse of [`Self::from_bits`].
    pub(crate) const fn to_bits(self) -> u128 {
        (self.ms as u128) << 64 | self.sequence as u128
    }

    pub(super) fn previous(self) -> Option<Self> {
        self.to_bits().checked_sub(1).map(Self::from_bits)
    }

    pub(super) fn next(self) -> Option<Self> {
        self.to_bits().checked_add(1).map(Self::from_bits)
    }

    /// Parses `ms-sequence`, or `ms` alone for the first ID of that millisecond.
    pub(super) fn parse(word: &[u8]) -> Result<Self, CommandError> {
        Self::parse_or(word, 0)
    }

    fn parse_or(word: &[u8], default_sequence: u64) -> Result<Self, CommandError> {
        let text = std::str::from_utf8(word).ok().filter(|_| word.len() <= MAX_ID_TEXT_BYTES);
        let number = |text: &str| text.trim_ascii_start().parse().map_err(|_| INVALID_ID);
        let text = text.ok_or(INVALID_ID)?;
        Ok(match text.split_once('-') {
            Some((ms, sequence)) => Self { ms: number(ms)?, sequence: number(sequence)? },
            None => Self { ms: number(text)?, sequence: default_sequence },
        })
    }

    /// Also accepts `-` and `+`, for the lowest and the highest ID.
    pub(super) fn parse_bound(word: &[u8], default_sequence: u64) -> Result<Self, CommandError> {
        match word {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_or(word, default_sequence),
        }
    }

    /// Returns the first ID of an interval. A leading `(` excludes the given ID.
    pub(super) fn parse_start(word: &[u8]) -> Result<Self, CommandError> {
        let Some(excluded) = word.strip_prefix(b"(") else { return Self::parse_bound(word, 0) };
        Ok(Self::parse(excluded)?.next().ok_or("ERR invalid start ID for the interval")?)
    }

    /// Returns the last ID of an interval. A leading `(` excludes the given ID.
    pub(super) fn parse_end(word: &[u8]) -> Result<Self, CommandError> {
        let Some(excluded) = word.strip_prefix(b"(") else {
            return Self::parse_bound(word, u64::MAX);
        };
        let previous = Self::parse_or(excluded, u64::MAX)?.previous();
        Ok(previous.ok_or("ERR invalid end ID for the interval")?)
    }

    pub(super) fn reply(self) -> Reply {
        Reply::text(self.to_string())
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.sequence)
    }
}
