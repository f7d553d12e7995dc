//! Pure. A blocking command in progress: decides when to send which attempt, and when to give up.

use std::time::Duration;

use bytes::Bytes;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, Rights};
use resp::redis::{ErrorKind, latest_id_arguments};
use ring::{KeyHash, Point};
use router_protocol::alone;
use router_protocol::attempt::{Mode, POLL_INTERVAL, Unfinished};
use shell::backoff::Backoff;
use tokio::time::Instant;

use crate::routing::wait_reason::WaitReason;

/// The delay after an attempt that was not executed.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(100));
/// After this many refusals for a lock, an attempt queues for it as a transaction.
const MAX_LOCK_REFUSALS: u32 = 3;
/// For this long, the first attempt is made even if its client has stopped sending.
const FIRST_ATTEMPT_GRACE: Duration = Duration::from_millis(100);

/// Where an attempt runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// On the shard that owns all keys, which registers the waiter if it finds nothing.
    Shard,
    /// As a transaction. It registers no waiter, so peeks must follow if it finds nothing.
    Transaction,
    /// As a peek on each shard, for the keys that it owns.
    Peeks,
}

/// A reason to send an attempt before the next poll, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hint {
    /// The waiter may no longer be registered where its key is.
    Rerouted,
    /// The shard says that there is something to take.
    Woken,
}

/// What the client must do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Send(Mode),
    /// Nothing, until this time or a [`Hint`].
    Sleep(Instant),
    /// Reply with a null.
    TimeOut,
    /// Reply with this error, because no attempt was ever executed.
    Fail(String),
}

#[derive(Debug)]
enum Phase {
    /// No attempt has been sent, or the result of the last one is yet to come.
    Attempting,
    FoundNothing,
    NotExecuted,
    Sleeping(Instant),
}

/// A blocking command that has no reply yet.
#[derive(Debug)]
pub(crate) struct BlockingCommand {
    spec: &'static CommandSpec,
    pub(crate) command: Command,
    database: u8,
    /// The point of each key.
    pub(crate) points: Vec<Point>,
    pub(crate) spans_slots: bool,
    /// The path of the latest attempt.
    pub(crate) path: Path,
    /// Whether a shard has declined an attempt on several slots.
    was_declined: bool,
    started_at: Instant,
    /// `None` waits forever.
    deadline: Option<Instant>,
    phase: Phase,
    hint: Option<Hint>,
    /// Whether an attempt has found nothing.
    has_waited: bool,
    /// Why the latest attempts were not executed, and their number.
    failures: Option<(WaitReason, u32)>,
}

impl BlockingCommand {
    pub(crate) fn new(
        spec: &'static CommandSpec,
        command: &Command,
        hash: KeyHash,
        timeout: Option<Duration>,
        now: Instant,
    ) -> Self {
        let mut blocking = Self {
            spec,
            command: command.detached(),
            database: hash.database,
            points: Vec::new(),
            spans_slots: false,
            path: Path::Shard,
            was_declined: false,
            started_at: now,
            deadline: timeout.and_then(|timeout| now.checked_add(timeout)),
            phase: Phase::Attempting,
            hint: None,
            has_waited: false,
            failures: None,
        };
        blocking.rehash(hash);
        blocking
    }

    /// Computes the points of the keys.
    pub(crate) fn rehash(&mut self, hash: KeyHash) {
        let keys = self.spec.key_positions(&self.command).filter_map(|it| self.command.arg(it));
        self.points = keys.map(|key| hash.point(key)).collect();
        let mut pairs = self.points.iter().zip(self.points.iter().skip(1));
        self.spans_slots = !pairs.all(|(one, next)| hash.are_colocated(*one, *next));
    }

    /// Whether the owner of all keys would probably not execute the next attempt.
    pub(crate) const fn avoids_shard(&self) -> bool {
        self.was_declined
            || matches!(self.failures, Some((WaitReason::Locked, MAX_LOCK_REFUSALS..)))
    }

    /// The points of the keys that can end the wait, which a destination cannot.
    pub(crate) fn awaited_points(&self) -> impl Iterator<Item = Point> {
        let has_destination = matches!(self.spec.id, Id::BLMove | Id::BRPopLPush);
        self.points.iter().copied().take(if has_destination { 1 } else { usize::MAX })
    }

    /// Builds a command that waits for the same thing, but only on the keys with these indexes.
    pub(crate) fn restricted_to(&self, indexes: &[usize]) -> Command {
        let first = self.spec.key_positions(&self.command).next().unwrap_or(1);
        let select =
            |start: usize| indexes.iter().filter_map(move |it| self.command.arg(start + it));
        let pop = |name: &'static [u8]| [name].into_iter().chain(select(first)).chain([&b"0"[..]]);
        let n_keys = indexes.len().to_string();
        let args: Vec<&[u8]> = match self.spec.id {
            Id::XRead | Id::XReadGroup => {
                let options = self.command.args().take(first);
                options.chain(select(first)).chain(select(first + self.points.len())).collect()
            }
            // A shard wakes as many waiters as their counts need.
            Id::BLMPop | Id::BZMPop => {
                let options = self.command.args().skip(first + self.points.len());
                let start = [self.command.name(), b"0", n_keys.as_bytes()];
                start.into_iter().chain(select(first)).chain(options).collect()
            }
            Id::BZPopMin | Id::BZPopMax => pop(b"BZPOPMIN").collect(),
            _ => pop(b"BLPOP").collect(),
        };
        Command::new(&args)
    }

    /// Whether the attempt in flight should be withdrawn if its client has stopped sending.
    pub(crate) fn may_be_withdrawn(&self, now: Instant) -> bool {
        !self.is_new() || self.started_at + FIRST_ATTEMPT_GRACE <= now
    }

    /// Ends the backoff after an attempt that has met a lock.
    pub(crate) fn on_unlocked(&mut self) {
        if let Some((WaitReason::Locked, _)) = self.failures {
            self.hint(Hint::Woken);
        }
    }

    /// Whether an attempt in this mode may modify data, and so must never be repeated blindly.
    pub(crate) fn writes(&self, mode: Mode) -> bool {
        self.spec.kind == Kind::Write && mode != Mode::Peek
    }

    /// Checks the user's rights again, because they may have changed during the wait.
    pub(crate) fn check_rights(&self, rights: &Rights) -> Result<(), String> {
        let checked = rights.check(self.spec, &self.command, self.database);
        checked.map_err(|denial| rights.error_for(self.spec, denial))
    }

    /// Whether a shard has found nothing for the command.
    pub(crate) const fn has_waited(&self) -> bool {
        self.has_waited
    }

    /// Whether the first attempt is still to be made.
    pub(crate) const fn is_new(&self) -> bool {
        !self.has_waited && self.failures.is_none()
    }

    pub(crate) fn hint(&mut self, hint: Hint) {
        self.hint = self.hint.max(Some(hint));
    }

    /// Records the reply to an attempt. Returns it if it is the client's reply.
    pub(crate) fn on_reply(&mut self, reply: Bytes) -> Option<Bytes> {
        match Unfinished::parse(&reply) {
            Some(Unfinished::Waiting(ids)) => {
                self.fix_ids(&ids);
                self.has_waited = true;
                // The peek on another shard may have failed already.
                if let Phase::Attempting = self.phase {
                    self.phase = Phase::FoundNothing;
                }
                if self.path == Path::Transaction {
                    self.was_declined = false;
                    self.hint(Hint::Rerouted);
                }
            }
            Some(Unfinished::Ready) => self.hint(Hint::Woken),
            None if alone::is_declined(&reply) && self.path == Path::Shard => {
                self.was_declined = true;
                self.hint(Hint::Woken);
            }
            None if alone::is_declined(&reply) => self.on_failure(WaitReason::Moved),
            None if ErrorKind::of_frame(&reply) == Some(ErrorKind::TryAgain) => {
                self.on_failure(WaitReason::ConnectionLost);
            }
            None => return Some(reply),
        }
        None
    }

    /// Records that an attempt was refused, or could not be sent.
    pub(crate) fn on_failure(&mut self, reason: WaitReason) {
        let count = self.failures.as_ref().map_or(0, |(_, count)| *count);
        (self.phase, self.failures) = (Phase::NotExecuted, Some((reason, count.saturating_add(1))));
    }

    /// Decides the next step. It must not be called while an attempt is in flight, so a timeout
    /// never hides a pop. `retry_timeout` is how long other commands wait for their shard.
    pub(crate) fn next_step(&mut self, now: Instant, retry_timeout: Duration) -> Step {
        if let Phase::FoundNothing = self.phase {
            self.failures = None;
        }
        let mut deadline = self.deadline;
        if !self.has_waited {
            // A null would claim that the keys are empty, which no shard has said yet.
            deadline = deadline.map(|deadline| deadline.max(self.started_at + retry_timeout));
        }
        if deadline.is_some_and(|deadline| deadline <= now) {
            match &self.failures {
                _ if self.has_waited => return Step::TimeOut,
                Some((reason, _)) => return Step::Fail(reason.error(now - self.started_at)),
                None => {}
            }
        }
        let due_at = match self.phase {
            Phase::Attempting => now,
            Phase::FoundNothing => now + POLL_INTERVAL,
            Phase::NotExecuted => now + self.backoff(),
            Phase::Sleeping(until) => until,
        };
        let hint = self.hint.take();
        if hint.is_none() && now < due_at {
            self.phase = Phase::Sleeping(due_at);
            return Step::Sleep(deadline.map_or(due_at, |deadline| deadline.min(due_at)));
        }
        self.phase = Phase::Attempting;
        Step::Send(match hint {
            _ if !self.has_waited => Mode::First,
            Some(Hint::Woken) => Mode::Retry,
            // If the shard fails during a peek, no outcome is in doubt.
            _ if self.spec.kind == Kind::Write || self.path != Path::Shard => Mode::Peek,
            _ => Mode::Retry,
        })
    }

    fn backoff(&self) -> Duration {
        let retries = self.failures.as_ref().map_or(0, |(_, count)| count - 1);
        BACKOFF.delay(retries)
    }

    /// Replaces each `$` with an ID, so that later attempts find what was added since this one.
    fn fix_ids(&mut self, ids: &[String]) {
        if ids.is_empty() {
            return;
        }
        let mut args: Vec<&[u8]> = self.command.args().collect();
        for ((_, position), id) in latest_id_arguments(self.spec, &self.command).iter().zip(ids) {
            if let Some(arg) = args.get_mut(*position) {
                *arg = id.as_bytes();
            }
        }
        self.command = Command::new(&args);
    }
}

#[cfg(test)]
mod tests;
