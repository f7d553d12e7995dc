//! Pure. The router's side of the protocol: which step follows which answer, and what the client
//! may be told. No step is ever sent twice by one attempt.

use bytes::Bytes;
use planted::Bug;

use crate::{Answer, Rename, Request, Step};

/// Why a step has no [`Answer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Failure {
    /// It was not applied, and never will be. The text of the error reply.
    Refused(Bytes),
    /// It may have been applied, or may still be. The text of the error reply.
    Unknown(Bytes),
}

/// How an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The value has the new name.
    Renamed,
    /// The source does not exist; nothing changed.
    NoSuchKey,
    /// Nothing changed, and another attempt may succeed.
    Aborted,
    /// Nothing changed if the failure is a refusal. Otherwise the value has one of the two names.
    Failed(Failure),
}

/// One attempt to rename a key, or to finish the attempt of another router.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attempt {
    rename: Rename,
    state: State,
}

/// The step that is due.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum State {
    Trying,
    Opening,
    Locking,
    Committing(Bytes),
    /// It is not known whether the attempt has committed; this is the outcome if that stays so.
    Resolving(Outcome),
    /// The target knows of no commit. That is either an abort, or a commit that another router has
    /// finished and forgotten. If the source is still locked, it is an abort.
    UnlockingInDoubt(Outcome),
    Deleting,
    /// The attempt cannot commit any more, because its only commit was refused or is never sent.
    Unlocking(Outcome),
    /// The outcome is final, and this step removes what is left at the target.
    CleaningUp(Outcome, Step),
    Done(Outcome),
}

impl Attempt {
    /// An attempt for a client.
    pub const fn new(rename: Rename) -> Self {
        Self { rename, state: State::Trying }
    }

    /// Finishes an abandoned rename: completes it if it has committed, and aborts it otherwise.
    pub const fn recover(rename: Rename) -> Self {
        let unknown = Outcome::Failed(Failure::Unknown(Bytes::new()));
        Self { rename, state: State::Resolving(unknown) }
    }

    /// What to send next; `None` when the attempt is over.
    pub fn request(&self) -> Option<Request> {
        let step = match &self.state {
            State::Trying => Step::Try,
            State::Opening => Step::Open,
            State::Locking => Step::Lock,
            State::Committing(record) => Step::Commit(record.clone()),
            State::Resolving(_) => Step::Resolve,
            State::UnlockingInDoubt(_) | State::Unlocking(_) => Step::Unlock,
            State::Deleting => Step::Delete,
            State::CleaningUp(_, step) => step.clone(),
            State::Done(_) => return None,
        };
        Some(Request { rename: self.rename.clone(), step })
    }

    /// The outcome, as soon as the client may have it. One more request may follow.
    pub const fn outcome(&self) -> Option<&Outcome> {
        match &self.state {
            State::CleaningUp(outcome, _) | State::Done(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Takes the result of [`Self::request`]. Whatever a failed step leaves behind is found by its
    /// age, and finished with [`Self::recover`].
    #[must_use]
    pub fn advance(self, result: Result<Answer, Failure>) -> Self {
        use Failure::{Refused, Unknown};
        use Outcome::{Aborted, Failed, NoSuchKey, Renamed};
        let close = |outcome| State::CleaningUp(outcome, Step::Resolve);
        let state = match (self.state, result) {
            (State::Trying, Ok(Answer::Yes)) => State::Done(Renamed),
            (State::Trying, Ok(Answer::Missing)) => State::Done(NoSuchKey),
            (State::Trying, Ok(_)) => State::Opening,
            (State::Trying, Err(failure)) => State::Done(Failed(failure)),

            (State::Opening, Ok(Answer::Yes)) => State::Locking,
            (State::Opening, Err(failure @ Refused(_))) => State::Done(Failed(failure)),
            (State::Opening, _) => close(Aborted),

            (State::Locking, Ok(Answer::Locked(record))) => State::Committing(record),
            (State::Locking, Ok(Answer::Missing)) => close(NoSuchKey),
            (State::Locking, Err(failure @ Refused(_))) => close(Failed(failure)),
            (State::Locking, _) => State::Unlocking(Aborted),

            (State::Committing(_) | State::Resolving(_), Ok(Answer::Yes)) => State::Deleting,
            (State::Committing(_), Ok(_)) => State::Unlocking(Aborted),
            (State::Committing(_), Err(failure @ Refused(_))) => State::Unlocking(Failed(failure)),
            (State::Committing(_), Err(failure @ Unknown(_))) => State::Resolving(Failed(failure)),

            (State::Resolving(unknown), Ok(_)) => State::UnlockingInDoubt(unknown),
            (State::UnlockingInDoubt(_), Ok(Answer::Yes)) => State::Done(Aborted),
            (State::Resolving(unknown) | State::UnlockingInDoubt(unknown), _) => {
                State::Done(unknown)
            }

            // The source is still locked, so nobody can see it until recovery has deleted it.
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
