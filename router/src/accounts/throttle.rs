//! Pure. Slows the logins of a host that keeps failing as one user.
//!
//! The delay precedes the check, so that a guesser cannot take a late reply for a failure and move
//! on. It has a maximum, and ends for right passwords once one has been sent, so a user who shares
//! a host with a misconfigured client is never locked out. The price is that a guesser on that
//! host can then tell a failure by its delay.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// This many attempts cost no delay.
const FREE_ATTEMPTS: u32 = 5;
/// The first delay, which doubles with each further attempt.
const MIN_DELAY: Duration = Duration::from_millis(16);
const MAX_DELAY: Duration = Duration::from_secs(1);
/// Failures are forgotten this long after the last one.
const MEMORY: Duration = Duration::from_secs(60);
/// Beyond this many sources, all further hosts count as one.
const MAX_SOURCES: usize = 4_096;

/// A host and a user. All names that do not exist count as one.
type Source = (String, Option<String>);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    sources: BTreeMap<Source, History>,
    cleaned_at: Option<Instant>,
}

#[derive(Debug)]
struct History {
    n_attempts: u32,
    last_at: Instant,
    has_succeeded: bool,
}

impl Throttle {
    fn source(&self, host: &str, user: Option<&str>) -> Source {
        let own = (host.to_owned(), user.map(str::to_owned));
        let has_room = self.sources.len() < MAX_SOURCES || self.sources.contains_key(&own);
        if has_room { own } else { (String::new(), own.1) }
    }

    /// Whether a right password needs no delay.
    pub(super) fn lets_pass(&self, host: &str, user: Option<&str>, now: Instant) -> bool {
        self.sources.is_empty()
            || self.sources.get(&self.source(host, user)).is_none_or(|history| {
                history.has_succeeded
                    || history.n_attempts < FREE_ATTEMPTS
                    || now >= history.last_at + MEMORY
            })
    }

    /// Counts an attempt that has not passed at once, and returns how long it must wait.
    pub(super) fn start(&mut self, host: &str, user: Option<&str>, now: Instant) -> Duration {
        if self.cleaned_at.is_none_or(|at| now >= at + MAX_DELAY) {
            self.sources.retain(|_, history| now < history.last_at + MEMORY);
            self.cleaned_at = Some(now);
        }
        let new = History { n_attempts: 0, last_at: now, has_succeeded: false };
        let history = self.sources.entry(self.source(host, user)).or_insert(new);
        let doublings = history.n_attempts.checked_sub(FREE_ATTEMPTS);
        (history.n_attempts, history.last_at) = (history.n_attempts.saturating_add(1), now);
        doublings.map_or(Duration::ZERO, |it| (MIN_DELAY * (1 << it.min(16))).min(MAX_DELAY))
    }

    pub(super) fn succeed(&mut self, host: &str, user: Option<&str>) {
        if let Some(history) = self.sources.get_mut(&self.source(host, user)) {
            history.has_succeeded = true;
        }
    }
}

#[cfg(test)]
mod tests;
