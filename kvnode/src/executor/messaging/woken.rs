//! Pure. Keeps other commands off a key until the clients that it has woken have had their turn
//! (ADR 31). Times are measured since system boot.
//!
//! Pushes pass, so on a busy key some client may always be woken. Once other commands have waited
//! for long, pushes therefore wait too, and then let those commands go first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ring::Point;
use router_protocol::attempt::WaiterId;
use transactions::Precedence;

/// How long a woken client may take to answer.
pub(crate) const MAX_TURN_TIME: Duration = Duration::from_millis(500);
/// How long pushes may pass a command that waits.
const MAX_PASSING_TIME: Duration = Duration::from_millis(20);
/// How long pushes then leave the key to such commands, which their routers must send again.
const YIELD_TIME: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Turn(WaiterId),
    /// The end of the key's stage.
    Stage(Point),
}

#[derive(Debug)]
struct Key {
    stage: Precedence,
    n_woken: usize,
    stage_ends_at: Option<Duration>,
}

/// The woken clients of one shard that have not answered yet.
#[derive(Debug, Default)]
pub(crate) struct Woken {
    keys: BTreeMap<Point, Key>,
    /// The key that has woken each, and the end of its turn.
    waiters: BTreeMap<WaiterId, (Point, Duration)>,
    timers: BTreeSet<(Duration, Timer)>,
    /// The keys on which a command that has waited may now run.
    freed: Vec<Point>,
}

impl Woken {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn precedence(&self, point: Point) -> Option<Precedence> {
        self.keys.get(&point).map(|key| key.stage)
    }

    /// Starts the turn of a client that the key at `point` has woken.
    pub(crate) fn add(&mut self, waiter: WaiterId, point: Point, now: Duration) {
        self.remove(waiter, now);
        if self.precedence(point).is_none_or(|stage| stage == Precedence::Yielding) {
            self.set_stage(point, Some(Precedence::Woken), None);
        }
        self.keys.entry(point).and_modify(|key| key.n_woken += 1);
        self.waiters.insert(waiter, (point, now + MAX_TURN_TIME));
        self.timers.insert((now + MAX_TURN_TIME, Timer::Turn(waiter)));
    }

    /// Ends the turn of a client, if it has one.
    pub(crate) fn remove(&mut self, waiter: WaiterId, now: Duration) {
        let Some((point, ends_at)) = self.waiters.remove(&waiter) else { return };
        self.timers.remove(&(ends_at, Timer::Turn(waiter)));
        let Some(key) = self.keys.get_mut(&point) else { return };
        key.n_woken -= 1;
        if key.n_woken == 0 {
            let next = (key.stage == Precedence::Draining).then_some(Precedence::Yielding);
            self.set_stage(point, next, Some(now + YIELD_TIME));
            self.freed.push(point);
        }
    }

    /// Ends the turns of the clients of a feed that has closed.
    pub(crate) fn remove_feed(&mut self, feed: u64, now: Duration) {
        let gone = Vec::from_iter(self.waiters.keys().copied().filter(|it| it.feed == feed));
        gone.into_iter().for_each(|waiter| self.remove(waiter, now));
    }

    /// Notes that a command waits for the key at `point`.
    pub(crate) fn note_delayed(&mut self, point: Point, now: Duration) {
        if let Some(Key { stage: Precedence::Woken, stage_ends_at: None, .. }) =
            self.keys.get(&point)
        {
            self.set_stage(point, Some(Precedence::Woken), Some(now + MAX_PASSING_TIME));
        }
    }

    /// Without a stage, the key is forgotten.
    fn set_stage(&mut self, point: Point, stage: Option<Precedence>, ends_at: Option<Duration>) {
        let old = self.keys.remove(&point);
        if let Some(at) = old.as_ref().and_then(|key| key.stage_ends_at) {
            self.timers.remove(&(at, Timer::Stage(point)));
        }
        let Some(stage) = stage else { return };
        let n_woken = old.map_or(0, |key| key.n_woken);
        self.keys.insert(point, Key { stage, n_woken, stage_ends_at: ends_at });
        self.timers.extend(ends_at.map(|at| (at, Timer::Stage(point))));
    }

    /// When [`Self::poll`] is due. Zero means at once.
    #[inline]
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        if self.freed.is_empty() {
            self.timers.first().map(|it| it.0)
        } else {
            Some(Duration::ZERO)
        }
    }

    /// Ends what is overdue, and returns the keys whose refused commands should be sent again.
    pub(crate) fn poll(&mut self, now: Duration) -> Vec<Point> {
        while let Some(&(_, timer)) = self.timers.first().filter(|(at, _)| *at <= now) {
            match timer {
                Timer::Turn(waiter) => self.remove(waiter, now),
                Timer::Stage(point) if self.precedence(point) == Some(Precedence::Woken) => {
                    self.set_stage(point, Some(Precedence::Draining), None);
                }
                Timer::Stage(point) => {
                    self.set_stage(point, None, None);
                    self.freed.push(point);
                }
            }
        }
        std::mem::take(&mut self.freed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Point = Point(7);
    const START: Duration = Duration::ZERO;

    const fn waiter(feed: u64) -> WaiterId {
        WaiterId { feed, number: 1 }
    }

    #[test]
    fn a_key_is_free_once_each_woken_client_has_answered_left_or_run_out_of_time() {
        let mut woken = Woken::default();
        (1..=3).for_each(|feed| woken.add(waiter(feed), KEY, START));
        woken.remove(waiter(1), START);
        woken.remove_feed(2, START);
        assert_eq!(woken.poll(MAX_TURN_TIME / 2), []);
        assert_eq!(woken.precedence(KEY), Some(Precedence::Woken));
        assert_eq!(woken.poll(MAX_TURN_TIME), [KEY]);
        assert_eq!((woken.precedence(KEY), woken.next_deadline()), (None, None));
    }

    #[test]
    fn pushes_cannot_keep_another_command_waiting_forever() {
        let mut woken = Woken::default();
        woken.add(waiter(1), KEY, START);
        woken.note_delayed(KEY, START);
        woken.add(waiter(2), KEY, START);
        woken.remove(waiter(1), START);
        assert_eq!(woken.poll(MAX_PASSING_TIME), []);
        assert_eq!(woken.precedence(KEY), Some(Precedence::Draining));
        woken.remove(waiter(2), MAX_PASSING_TIME);
        assert_eq!(woken.poll(MAX_PASSING_TIME), [KEY]);
        assert_eq!(woken.precedence(KEY), Some(Precedence::Yielding));
        assert_eq!(woken.poll(MAX_PASSING_TIME + YIELD_TIME), [KEY]);
        assert_eq!((woken.precedence(KEY), woken.next_deadline()), (None, None));
    }
}
