//! Pure. Maps a failed change to an HTTP problem response.

use handoff::OwnershipError;
use shard_api::Problem;

use crate::ownership::ChangeError;

pub(super) fn problem_of(error: &ChangeError) -> Problem {
    let (status, title) = match error {
        ChangeError::Refused(refusal) => match refusal {
            OwnershipError::StaleTerm { .. } => (409, "old term"),
            OwnershipError::OtherIncarnation { .. } => (409, "other incarnation"),
            OwnershipError::NoRanges
            | OwnershipError::PeerIsSelf
            | OwnershipError::InvalidRing { .. }
            | OwnershipError::TermTooHigh { .. }
            | OwnershipError::EpochTooHigh { .. } => (400, "impossible request"),
            OwnershipError::UnknownHandoff { .. } => (404, "unknown handoff"),
            OwnershipError::TooManyHandoffs | OwnershipError::Preparing => (503, "busy"),
            // All other errors are conflicts with this shard's earlier decisions.
            _ => (409, "refused"),
        },
        ChangeError::Stopping => (503, "stopping"),
        ChangeError::Failed(_) => (500, "failed"),
    };
    Problem { status, title: title.to_owned(), detail: error.to_string() }
}
