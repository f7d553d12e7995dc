//! Pure. The router's side of the protocol: chooses the next step from each reply, and determines
//! the result for the client. An attempt never sends the same step twice.

use bytes::Bytes;
use planted::Bug;

use crate::{Part, Rename, Request, Step, StepReply};

/// The failure of a step, with the text of the error reply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StepError {
    /// The step was not applied, and never will be.
    Refused(Bytes),
    /// The step may have been applied, or may still be.
    Unknown(Bytes),
}

/// The result of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RenameOutcome {
    /// The key was renamed.
    Renamed,
    /// The source does not exist; nothing changed.
    NoSuchKey,
    /// Nothing changed, and another attempt may succeed.
    Aborted,
    /// A step failed. If it was refused, nothing changed. Otherwise the key may have either name.
    Failed(StepError),
}

/// One attempt to rename a key, or to recover another router's attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attempt {
    rename: Rename,
    state: State,
}

/// The state of an attempt, which determines its next step.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum State {
    Trying,
    Opening,
    Locking,
    /// Holds the offset of the part.
    Reading(u64),
    /// Also holds the offset of the next part.
    Staging(Part, u64),
    /// Holds the step that commits.
    Committing(Step),
    /// The attempt may have committed. Holds the outcome to report if that stays unknown.
    Resolving(RenameOutcome),
    /// The target has no commit record: either the attempt was aborted, or another router completed
    /// it and dropped the record. If the source is still locked, it was aborted.
    UnlockingInDoubt(RenameOutcome),
    Deleting,
    /// The attempt can no longer commit, because its only COMMIT was refused or will never be sent.
    Unlocking(RenameOutcome),
    /// The outcome is final, and this step removes the remaining intent at the target.
    CleaningUp(RenameOutcome, Step),
    Done(RenameOutcome),
}

impl Attempt {
    /// Starts an attempt on behalf of a client.
    pub const fn new(rename: Rename) -> Self {
        Self { rename, state: State::Trying }
    }

    /// Recovers an abandoned rename: completes it if it has committed, and aborts it otherwise.
    pub const fn recover(rename: Rename) -> Self {
        let unknown = RenameOutcome::Failed(StepError::Unknown(Bytes::new()));
        Self { rename, state: State::Resolving(unknown) }
    }

    /// The next request to send, or `None` if the attempt has finished.
    pub fn request(&self) -> Option<Request> {
        let step = match &self.state {
            State::Trying => Step::Try,
            State::Opening => Step::Open,
            State::Locking => Step::Lock,
            State::Reading(offset) => Step::Read(*offset),
            State::Staging(part, _) => Step::Stage(part.clone()),
            State::Resolving(_) => Step::Resolve,
            State::UnlockingInDoubt(_) | State::Unlocking(_) => Step::Unlock,
            State::Deleting => Step::Delete,
            State::Committing(step) | State::CleaningUp(_, step) => step.clone(),
            State::Done(_) => return None,
        };
        Some(Request { rename: self.rename.clone(), step })
    }

    /// The outcome, as soon as it can be reported to the client. One cleanup request may remain.
    pub const fn outcome(&self) -> Option<&RenameOutcome> {
        match &self.state {
            State::CleaningUp(outcome, _) | State::Done(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Advances the attempt with the result of [`Self::request`]. Intents that a failed step leaves
    /// behind are detected by their age and cleaned up by [`Self::recover`].
    #[must_use]
    pub fn advance(self, result: Result<StepReply, StepError>) -> Self {
        use RenameOutcome::{Aborted, Failed, NoSuchKey, Renamed};
        use StepError::{Refused, Unknown};
        let close = |outcome| State::CleaningUp(outcome, Step::Resolve);
        let state = match (self.state, result) {
            (State::Trying, Ok(StepReply::Yes)) => State::Done(Renamed),
            (State::Trying, Ok(StepReply::Missing)) => State::Done(NoSuchKey),
            (State::Trying, Ok(_)) => State::Opening,
            (State::Trying, Err(failure)) => State::Done(Failed(failure)),

            (State::Opening, Ok(StepReply::Yes)) => State::Locking,
            (State::Opening, Err(failure @ Refused(_))) => State::Done(Failed(failure)),
            (State::Opening, _) => close(Aborted),

            (State::Locking, Ok(StepReply::Locked(record))) => {
                State::Committing(Step::Commit(record))
            }
            (State::Locking, Ok(StepReply::LockedLarge)) => State::Reading(0),
            (State::Locking, Ok(StepReply::Missing)) => close(NoSuchKey),
            (State::Locking, Err(failure @ Refused(_))) => close(Failed(failure)),
            (State::Locking, _) => State::Unlocking(Aborted),

            (State::Reading(offset), Ok(StepReply::Part { record, next })) => match next {
                Some(next) => State::Staging(Part { offset, record }, next),
                None => State::Committing(Step::Install(Part { offset, record })),
            },
            (State::Staging(_, next), Ok(StepReply::Yes)) => State::Reading(next),
            (State::Reading(_) | State::Staging(..), Err(failure @ Refused(_))) => {
                State::Unlocking(Failed(failure))
            }
            (State::Reading(_) | State::Staging(..), _) => State::Unlocking(Aborted),

            (State::Committing(_) | State::Resolving(_), Ok(StepReply::Yes)) => State::Deleting,
            (State::Committing(_), Ok(_)) => State::Unlocking(Aborted),
            (State::Committing(_), Err(failure @ Refused(_))) => State::Unlocking(Failed(failure)),
            (State::Committing(_), Err(failure @ Unknown(_))) => State::Resolving(Failed(failure)),

            (State::Resolving(unknown), Ok(_)) => State::UnlockingInDoubt(unknown),
            (State::UnlockingInDoubt(_), Ok(StepReply::Yes)) => State::Done(Aborted),
            (State::Resolving(unknown) | State::UnlockingInDoubt(unknown), _) => {
                State::Done(unknown)
            }

            // The source stays locked, and therefore invisible, until recovery deletes it.
            (State::Deleting, Err(_)) if !planted::is(Bug::CommitForgottenEarly) => {
                State::Done(Renamed)
            }
            (State::Deleting, _) => State::CleaningUp(Renamed, Step::Forget),
            (State::Unlocking(outcome), _) => close(outcome),
            (State::CleaningUp(outcome, _) | State::Done(outcome), _) => State::Done(outcome),
        };
        Self { state, ..self }
    }
}
