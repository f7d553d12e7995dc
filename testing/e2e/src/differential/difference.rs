//! Pure. The intentional differences from Redis, and the comparisons that several commands share.

use crate::resp::Reply;

/// Tolerance for time-dependent replies. It covers the delay between the two servers executing the
/// same command on a busy machine.
const MAX_CLOCK_SKEW_MS: i64 = 10_000;

/// An intentional difference from Redis, explained by [`Difference::reason`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    Clock,
    Order,
    Random,
    StreamInfo,
    LongDouble,
    ScoreText,
    LongerError,
    NonText,
    Cursor,
    Expired,
    Strict,
    Identity,
    Validation,
}

impl Difference {
    /// Names the affected commands and explains the difference.
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::Order => "KEYS, RANDOMKEY, scans, sets, large hashes, geo: no order is defined",
            Self::Clock => "the TTLs of keys and fields, TIME: the two clocks differ",
            Self::Random => "SPOP, SRANDMEMBER, HRANDFIELD, ZRANDMEMBER: the picks are random",
            Self::StreamInfo => {
                "XINFO, XPENDING: the clocks differ, ringkv has no radix tree, and Redis 7.0 \
                 miscounts the lag and does not say when a consumer was active"
            }
            Self::LongDouble => {
                "INCRBYFLOAT: ringkv adds decimal numbers exactly; Redis adds them with the long \
                 doubles of the platform, whose last digits differ between platforms"
            }
            Self::ScoreText => "scores: Redis 7.0 prints the same number with 17 digits",
            Self::LongerError => "over-long strings: ringkv appends a remedy to the error",
            Self::NonText => {
                "errors that echo the input: ringkv substitutes non-text bytes; Redis \
                 echoes them unchanged, up to the first NUL"
            }
            Self::Cursor => {
                "SCAN: ringkv accepts only digits as a cursor; Redis also accepts empty and \
                 negative cursors"
            }
            Self::Expired => "DBSIZE: Redis counts expired keys until it removes them",
            Self::Strict => {
                "frames: ringkv requires CRLF after a length or an argument; Redis skips any two \
                 bytes there"
            }
            Self::Validation => "BITCOUNT, BITPOS, ZRANK, COMMAND: checked as in Redis 7.4",
            Self::Identity => "HELLO: each server has its own connection IDs, version and modules",
        }
    }
}

/// Accepts two times of at least `min` that differ only by clock skew.
pub(super) fn clock(ours: &Reply, theirs: &Reply, unit_ms: i64, min: i64) -> Option<Difference> {
    let (Reply::Integer(ours), Reply::Integer(theirs)) = (ours, theirs) else { return None };
    let skew = ours.abs_diff(*theirs);
    let near = skew <= u64::try_from(MAX_CLOCK_SKEW_MS / unit_ms).unwrap_or(0);
    (*ours >= min && *theirs >= min && near).then_some(Difference::Clock)
}

/// Whether both are aggregates of one type with the same groups of `width` elements, in any order.
pub(super) fn same_groups(ours: &Reply, theirs: &Reply, width: usize) -> bool {
    let groups = |reply: &Reply| {
        let mut groups: Vec<_> = reply.items().chunks(width).map(|it| format!("{it:?}")).collect();
        groups.sort_unstable();
        groups
    };
    aggregate_type(ours).is_some_and(|kind| aggregate_type(theirs) == Some(kind))
        && groups(ours) == groups(theirs)
}

pub(super) const fn aggregate_type(reply: &Reply) -> Option<char> {
    match reply {
        Reply::Array(_) => Some('*'),
        Reply::Other(kind, _) => Some(*kind),
        _ => None,
    }
}

/// Whether both are bulk strings, doubles, or aggregates with the same structure.
pub(super) fn same_shape(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Bulk(Some(_)), Reply::Bulk(Some(_))) => true,
        (Reply::Simple(ours), Reply::Simple(theirs)) => {
            ours.starts_with(',') && theirs.starts_with(',')
        }
        _ => {
            aggregate_type(ours).is_some_and(|kind| aggregate_type(theirs) == Some(kind))
                && ours.items().len() == theirs.items().len()
                && ours.items().iter().zip(theirs.items()).all(|(a, b)| same_shape(a, b))
        }
    }
}
