//! Shell. Lets WATCH detect that a missing key was created and then deleted again.
//!
//! A missing key has no version, so WATCH gets a token instead, which is valid until the key is
//! written. Forgetting a token is always safe: at worst, a transaction is aborted needlessly.
//! Tokens are therefore kept in memory only, and a restart, failover or handoff drops them.

use std::collections::HashMap;

use planted::Bug;
use ring::Point;
use shell::rng::{OsRng, Rng as _};

/// A token stays valid until at least this many other missing keys have been watched.
pub(crate) const MAX_RECENT_TOKENS: usize = 1 << 16;

/// The tokens of the missing keys that were watched most recently.
#[derive(Debug)]
pub(crate) struct MissingKeys {
    recent: HashMap<Point, i64>,
    older: HashMap<Point, i64>,
    last_token: i64,
}

impl MissingKeys {
    pub(crate) fn new() -> Self {
        // Negative, so that no token equals a version; random, so that processes do not share any.
        let last_token = -(OsRng.next_u64() >> 2).cast_signed();
        Self { recent: HashMap::new(), older: HashMap::new(), last_token }
    }

    /// Returns the token of a currently missing key.
    pub(crate) fn token(&mut self, point: Point) -> i64 {
        if let Some(token) = self.recent.get(&point) {
            return *token;
        }
        let token = self.older.remove(&point).unwrap_or_else(|| {
            self.last_token -= 1;
            self.last_token
        });
        if self.recent.len() >= MAX_RECENT_TOKENS {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(point, token);
        token
    }

    /// Invalidates the token of a key that is being written. Waiting for its removal would not do,
    /// because a flush does not visit the keys.
    #[inline]
    pub(crate) fn written(&mut self, point: Point) {
        if !self.recent.is_empty() && !planted::is(Bug::WatchMissesRecreation) {
            self.recent.remove(&point);
        }
        if !self.older.is_empty() {
            self.older.remove(&point);
        }
    }

    /// Drops the tokens of keys that another shard may change from now on.
    pub(crate) fn retain(&mut self, is_owned: impl Fn(Point) -> bool) {
        self.recent.retain(|point, _| is_owned(*point));
        self.older.retain(|point, _| is_owned(*point));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_bounded_and_never_reused() {
        let mut keys = MissingKeys::new();
        let (kept, dropped) = (keys.token(Point::MIN), keys.token(Point::MAX));
        for n in 1..=2 * MAX_RECENT_TOKENS {
            keys.token(Point(n as u128));
            if n % (MAX_RECENT_TOKENS / 2) == 0 {
                assert_eq!(keys.token(Point::MIN), kept);
            }
        }
        assert!(keys.recent.len() + keys.older.len() <= 2 * MAX_RECENT_TOKENS);
        assert!(keys.token(Point::MAX) < dropped && dropped < 0);
    }
}
