//! Pure. How a sorted set is stored. One tree holds two entries for each member:
//!
//! | Index | Key | Value |
//! |---|---|---|
//! | by score | 0, the score, the name | empty |
//! | by name | 1, the CRC-32 of the name, the name | the score |
//!
//! The index by score comes first, so a member's rank in the tree is its rank in the set. A score
//! takes 8 bytes, which sort in numeric order. As in a small set of Redis, -0 is stored as 0.

use btree::Corrupt;
use bytes::Bytes;

use crate::collection::{Collection, member_key};

/// The prefix of the index by score.
const BY_SCORE: &[u8] = &[0];
/// The prefix of the index by name, for [`member_key`].
pub(crate) const BY_NAME: &[u8] = &[1];

const SIGN: u64 = 1 << 63;

/// A member of a sorted set.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Member {
    /// Identifies the member within its set.
    pub(crate) name: Bytes,
    /// Never NaN.
    pub(crate) score: f64,
}

impl Member {
    /// Decodes a key of the index by score.
    pub(crate) fn from_score_key(key: &Bytes) -> Result<Self, Corrupt> {
        let rest = key.strip_prefix(BY_SCORE).ok_or(Corrupt)?;
        let (score, name) = rest.split_at_checked(size_of::<f64>()).ok_or(Corrupt)?;
        Ok(Self { name: key.slice_ref(name), score: decode_score(score)? })
    }
}

/// The number of members. Their ranks in the index by score are those below this number.
pub(crate) const fn n_members(set: &Collection) -> u64 {
    set.len() / 2
}

/// Encodes a score so that the order of the bytes is the order of the numbers.
pub(crate) fn encode_score(score: f64) -> [u8; 8] {
    let bits = if score == 0.0 { 0 } else { score.to_bits() };
    (if bits & SIGN == 0 { bits | SIGN } else { !bits }).to_be_bytes()
}

/// Decodes the output of [`encode_score`].
pub(crate) fn decode_score(bytes: &[u8]) -> Result<f64, Corrupt> {
    let bits = u64::from_be_bytes(bytes.try_into().map_err(|_| Corrupt)?);
    let score = f64::from_bits(if bits & SIGN == 0 { !bits } else { bits ^ SIGN });
    if score.is_nan() { Err(Corrupt) } else { Ok(score) }
}

/// A member's key in the index by score.
pub(crate) fn score_key(score: f64, name: &[u8]) -> Vec<u8> {
    [BY_SCORE, &encode_score(score), name].concat()
}

/// The smallest key that follows those of all members with `score`.
pub(super) fn key_after_score(score: f64) -> Vec<u8> {
    let next = u64::from_be_bytes(encode_score(score)).saturating_add(1);
    [BY_SCORE, &next.to_be_bytes()].concat()
}

/// A member's key in the index by name.
pub(crate) fn name_key(name: &[u8]) -> Vec<u8> {
    member_key(BY_NAME, name)
}

/// The name in a key of the index by name.
pub(super) fn name_of(key: &[u8]) -> &[u8] {
    key.get(BY_NAME.len() + size_of::<u32>()..).unwrap_or_default()
}

/// Sorts members by rank.
pub(super) fn sort(members: &mut [Member]) {
    members.sort_unstable_by(|one, other| {
        let by_score = encode_score(one.score).cmp(&encode_score(other.score));
        by_score.then_with(|| one.name.cmp(&other.name))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_by_score_and_then_by_name() {
        let positive = [5e-324, f64::MIN_POSITIVE, 0.1, 1.0, 1.5, f64::MAX, f64::INFINITY];
        let scores = positive.iter().rev().map(|score| -score).chain([0.0]).chain(positive);
        let mut keys = Vec::new();
        for score in scores {
            for name in [&b""[..], b"\0", b"a", b"\xff\xff"] {
                let key = Bytes::from(score_key(score, name));
                assert_eq!(Member::from_score_key(&key), Ok(Member { name: name.into(), score }));
                keys.push(key);
            }
            keys.push(key_after_score(score).into());
        }
        keys.push(name_key(b"").into());
        assert!(keys.is_sorted());
        assert_eq!(encode_score(-0.0), encode_score(0.0));
    }

    #[test]
    fn invalid_scores_are_rejected() {
        assert!(decode_score(&[0xff; 8]).is_err() && decode_score(&[0x80; 7]).is_err());
    }
}
