//! Shell. Limits how long one command can block other clients.
//!
//! The limit is on CPU time, since a paused process or a busy machine is not the client's fault.

use std::sync::Arc;
use std::time::Duration;

use commands::CommandError;
use scripting::Progress;
use shell::clock::thread_time;
use tokio::time::Instant;

/// Reading the CPU time takes a system call, so readings are this much wall time apart.
const GRACE: Duration = Duration::from_millis(10);
/// A single command gets this many times the limit. Unlike a script it always ends, and it may be
/// the only way to shrink a collection. Deletions can extend the limit equally far.
const MAX_FACTOR: u32 = 12;
/// The most time that anything gets, so that routers still wait for it.
const MAX_EXTENDED_TIME: Duration = Duration::from_secs(240);
/// Deleting this many keys earns the limit once more. Otherwise a script that removes a backlog
/// would be aborted on every retry, at a size that depends on the machine's speed.
const DELETIONS_PER_LIMIT: u32 = 25_000;

const PATH_KILLED: &str = "ERR the path was killed by user request; nothing was applied";

/// The CPU time that a request may use on the current thread.
pub struct TimeLimit {
    configured: Duration,
    max_time: Duration,
    state: State,
    /// Set while a command evaluates a JSON path that searches its document.
    pub(crate) path: Option<PathLimit>,
}

/// The CPU time that a JSON path may use, within that of its request.
pub(crate) struct PathLimit {
    max_time: Duration,
    progress: Arc<Progress>,
    /// The thread's CPU time at the first reading.
    since: Option<Duration>,
}

impl PathLimit {
    pub(crate) const fn new(max_time: Duration, progress: Arc<Progress>) -> Self {
        Self { max_time, progress, since: None }
    }

    fn check(&mut self, now: Duration) -> Result<(), CommandError> {
        let used = now.saturating_sub(*self.since.get_or_insert(now));
        self.progress.record(used);
        if self.progress.is_killed() {
            return Err(CommandError::limit(PATH_KILLED));
        }
        if used < self.max_time { Ok(()) } else { Err(too_long(self.max_time)) }
    }
}

enum State {
    NotStarted,
    InGrace(Instant),
    Counting {
        /// The thread's CPU time at the end of the grace period.
        since: Duration,
        read_at: Instant,
    },
}

impl TimeLimit {
    /// Creates a limit that runs from [`Self::start`]. Without that call it is the longer limit of
    /// a single command, which runs from the first [`Self::check`].
    pub const fn new(max_time: Duration) -> Self {
        Self { configured: max_time, max_time, state: State::NotStarted, path: None }
    }

    /// Starts the limit of a script or transaction.
    pub fn start(&mut self) {
        if matches!(self.state, State::NotStarted) {
            self.state = State::InGrace(Instant::now());
        }
    }

    /// The limit with its extensions so far.
    pub const fn max_time(&self) -> Duration {
        self.max_time
    }

    /// Grants more time, because a stored key has been deleted.
    pub fn extend_for_deletion(&mut self) {
        self.max_time = (self.max_time + self.configured / DELETIONS_PER_LIMIT).min(self.ceiling());
    }

    fn ceiling(&self) -> Duration {
        (self.configured * MAX_FACTOR).min(MAX_EXTENDED_TIME)
    }

    /// Fails once the time is used up.
    pub fn check(&mut self) -> Result<(), CommandError> {
        self.check_with(|| Ok(()))
    }

    /// Like [`Self::check`], and calls `check_client` every few milliseconds.
    pub fn check_with(
        &mut self,
        check_client: impl FnOnce() -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let since = match self.state {
            State::NotStarted => {
                self.max_time = self.ceiling();
                self.start();
                return Ok(());
            }
            State::InGrace(at) | State::Counting { read_at: at, .. }
                if at.elapsed() < GRACE.min(self.max_time) =>
            {
                return Ok(());
            }
            State::InGrace(_) => None,
            State::Counting { since, .. } => Some(since),
        };
        let now = thread_time();
        let since = since.unwrap_or(now);
        let used = now.saturating_sub(since);
        shell::busy::report(used);
        check_client()?;
        self.path.as_mut().map_or(Ok(()), |path| path.check(now))?;
        if used >= self.max_time {
            return Err(too_long(self.max_time));
        }
        self.state = State::Counting { since, read_at: Instant::now() };
        Ok(())
    }
}

fn too_long(max_time: Duration) -> CommandError {
    CommandError::limit(format!(
        "ERR the command ran for too long (over {} ms of CPU time); split it, or raise \
         --max-script-ms (node.maxScriptMilliseconds)",
        max_time.as_millis()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_does_not_count() {
        let long_ago = Instant::now() - Duration::from_secs(3);
        let mut limit =
            TimeLimit { state: State::InGrace(long_ago), ..TimeLimit::new(Duration::from_secs(2)) };
        assert!(limit.check().is_ok() && limit.check().is_ok());
    }

    #[test]
    fn a_single_command_gets_more_time() {
        for (seconds, is_staged, expected) in [(5, true, 5), (5, false, 60), (60, false, 240)] {
            let mut limit = TimeLimit::new(Duration::from_secs(seconds));
            if is_staged {
                limit.start();
            }
            assert!(limit.check().is_ok());
            assert_eq!(limit.max_time.as_secs(), expected);
        }
    }

    #[test]
    fn deletions_extend_the_limit_up_to_a_ceiling() {
        for (n_deletions, expected) in [(100_000, 25), (300_000, 60)] {
            let mut limit = TimeLimit::new(Duration::from_secs(5));
            (0..n_deletions).for_each(|_| limit.extend_for_deletion());
            assert_eq!(limit.max_time().as_secs(), expected);
        }
    }

    #[test]
    fn cpu_time_counts() {
        let (mut limit, started) = (TimeLimit::new(Duration::from_millis(5)), thread_time());
        while limit.check().is_ok() {}
        assert!(thread_time() - started >= Duration::from_millis(5));
        assert!(limit.check().is_err(), "the limit must stay exceeded");
    }
}
