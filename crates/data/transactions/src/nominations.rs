//! Pure. Chooses the router worker that should schedule all requests for a contended key (ADR 57).
//!
//! A key is contended once most of its recent writers have met another one. The next writer's
//! worker becomes its *nominee*, and remains so while its own requests keep waiting for each other.
//! A nomination is only a hint, which lives in the shard's memory.

use std::collections::BTreeMap;
use std::time::Duration;

use ring::Point;

/// How long a nomination lasts unless its nominee locks the key again.
pub const NOMINATION_LIFETIME: Duration = Duration::from_secs(2);
/// The most nominations in one message.
pub const MAX_NOMINATIONS: usize = 32;
/// The most contended keys that a shard or a worker remembers.
pub const MAX_CONTENDED_KEYS: usize = 4_096;
/// A key is contended once this many more writers have met another one than have not.
pub(crate) const CONFLICT_THRESHOLD: u8 = 6;
/// A nomination ends after at most this many batches in a row that had no use for it.
pub(crate) const MAX_CREDIT: u8 = 16;
/// What each other batch adds to the credit, so that one in three sustains a nomination.
const RENEWAL_CREDIT: u8 = 2;
/// How long a nominee keeps a key that it has gained through its other keys. One burst of requests
/// for several queues would otherwise tie them to one thread for as long as they are busy.
pub(crate) const MAX_JOINT_TERM: Duration = Duration::from_secs(30);

/// Identifies a data thread of a router process in the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub u64);

/// A worker that schedules contended keys. Where two compete for a key, the lesser one takes over,
/// so keys that are used together end up with one nominee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Nominee {
    /// When it was nominated for the first of those keys, in Unix microseconds.
    pub since_micros: u64,
    /// The worker.
    pub worker: WorkerId,
}

/// The sender of a [`Lock`](crate::Lock), which wants to hear of its keys' nominees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The worker.
    pub worker: WorkerId,
    /// Its [`Nominee::since_micros`], if it is the nominee of one of the batch's keys.
    pub since_micros: Option<u64>,
    /// Whether it wants to become or remain the nominee of the keys that it locks exclusively.
    pub is_willing: bool,
}

/// Tells a worker where to send the requests for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nomination {
    /// The key.
    pub point: Point,
    /// Who schedules it.
    pub nominee: Nominee,
    /// For how much longer.
    pub lifetime: Duration,
    /// Whether the nominee has found that transactions hardly ever write the key after all.
    pub is_read_mostly: bool,
}

#[derive(Debug)]
struct Term {
    nominee: Nominee,
    credit: u8,
    ends_at: Duration,
    /// No renewal goes beyond this time.
    limit: Duration,
}

#[derive(Debug, Default)]
struct Key {
    /// The writers that have met another one, less those that have not.
    score: u8,
    last_conflict_at: Duration,
    term: Option<Term>,
}

/// The keys of one shard that have had conflicts. Times are on the shard's monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Contention {
    keys: BTreeMap<Point, Key>,
    sweep_at: Duration,
}

impl Contention {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Records whether a new request for an exclusive lock has met another writer.
    pub(crate) fn record_request(&mut self, point: Point, is_conflict: bool, now: Duration) {
        self.sweep(now);
        if is_conflict && self.keys.len() < MAX_CONTENDED_KEYS {
            self.keys.entry(point).or_default();
        }
        let Some(key) = self.keys.get_mut(&point) else { return };
        if is_conflict {
            key.score = (key.score + 1).min(CONFLICT_THRESHOLD);
            key.last_conflict_at = now;
        } else {
            key.score = key.score.saturating_sub(1);
        }
    }

    /// Records an exclusive lock of a transaction that has started at `started_micros`.
    pub(crate) fn record_grant(
        &mut self,
        point: Point,
        candidate: Candidate,
        started_micros: u64,
        now: Duration,
    ) {
        let Some(key) = self.keys.get_mut(&point) else { return };
        let Candidate { worker, since_micros, is_willing } = candidate;
        let nominee = Nominee { since_micros: since_micros.unwrap_or(started_micros), worker };
        let ends_at = now + NOMINATION_LIFETIME;
        match key.term.as_mut().filter(|term| now < term.ends_at) {
            Some(term) if term.nominee.worker == worker && is_willing => {
                term.credit = (term.credit + RENEWAL_CREDIT).min(MAX_CREDIT);
                term.ends_at = ends_at.min(term.limit);
            }
            Some(term) if term.nominee.worker == worker => term.credit -= 1,
            Some(term) if since_micros.is_none() || term.nominee < nominee => {}
            _ if is_willing && key.score == CONFLICT_THRESHOLD => {
                let limit = since_micros.map_or(Duration::MAX, |_| now + MAX_JOINT_TERM);
                key.term = Some(Term { nominee, credit: MAX_CREDIT, ends_at, limit });
                key.score = 0;
            }
            _ => {}
        }
        key.term.take_if(|term| term.credit == 0);
    }

    /// Ends the nominations of a worker.
    pub(crate) fn dismiss(&mut self, worker: WorkerId) {
        for key in self.keys.values_mut() {
            key.term.take_if(|term| term.nominee.worker == worker);
        }
    }

    pub(crate) fn nomination(&self, point: Point, now: Duration) -> Option<Nomination> {
        let term = self.keys.get(&point)?.term.as_ref().filter(|term| now < term.ends_at)?;
        let lifetime = term.ends_at - now;
        Some(Nomination { point, nominee: term.nominee, lifetime, is_read_mostly: false })
    }

    fn sweep(&mut self, now: Duration) {
        if self.sweep_at <= now {
            self.sweep_at = now + NOMINATION_LIFETIME / 2;
            self.keys.retain(|_, key| {
                now < key.last_conflict_at + NOMINATION_LIFETIME
                    || key.term.as_ref().is_some_and(|term| now < term.ends_at)
            });
        }
    }
}
