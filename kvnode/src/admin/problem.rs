//! Pure. Maps a failed change to an HTTP problem response.

use handoff::Refusal;
use shard_api::Problem;

use crate::ownership::ChangeError;

pub(super) fn problem_of(error: &ChangeError) -> Problem {
    let (status, title) = match error {
        ChangeError::Refused(refusal) => match refusal {
            Refusal::OldTerm { .. } => (409, "old term"),
            Refusal::OtherIncarnation { .. } => (409, "other incarnation"),
            Refusal::NoRanges
            | Refusal::OwnPeer
            | Refusal::InvalidRing { .. }
            | Refusal::ImpossibleTerm { .. }
            | Refusal::ImpossibleEpoch { .. } => (400, "impossible request"),
            Refusal::UnknownHandoff { .. } => (404, "unknown handoff"),
            Refusal::TooManyHandoffs | Refusal::Preparing => (503, "busy"),
            // All other errors are conflicts with this shard's earlier decisions.
            _ => (409, "refused"),
        },
        ChangeError::Stopping => (503, "stopping"),
        ChangeError::Failed(_) => (500, "failed"),
    };
    Problem { status, title: title.to_owned(), detail: error.to_string() }
}
