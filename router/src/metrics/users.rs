//! Shell. Counts the commands and the execution time of each user.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Rates cover between one and two of these intervals.
const INTERVAL: Duration = Duration::from_secs(10);

/// What a user has done on one data thread since the router started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub(crate) commands: u64,
    pub(crate) execution_time: Duration,
}

/// What a user is doing now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct UserLoad {
    /// The open RESP connections.
    pub connections: u64,
    /// The recent rate of commands that routers do not answer themselves.
    pub commands_per_second: f64,
    /// The recent seconds of execution for each second. A shard executes for at most 1.
    pub execution_seconds_per_second: f64,
}

impl UserLoad {
    pub(crate) fn add(&mut self, other: &Self) {
        self.connections = self.connections.saturating_add(other.connections);
        self.commands_per_second += other.commands_per_second;
        self.execution_seconds_per_second += other.execution_seconds_per_second;
    }
}

/// One data thread's totals, by the ID of the user.
#[derive(Debug, Default)]
pub(crate) struct UserTotals(pub(crate) Mutex<BTreeMap<u32, Totals>>);

/// The part of the accounting that only its data thread uses.
pub(crate) struct UserMeter {
    /// The user of the latest commands, and how many of those are not in the totals yet.
    run: Cell<(u32, u64)>,
    /// The totals at the starts of the previous and the current interval.
    snapshots: RefCell<[(Instant, BTreeMap<u32, Totals>); 2]>,
}

impl UserMeter {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            run: Cell::default(),
            snapshots: RefCell::new([(); 2].map(|()| (now, BTreeMap::new()))),
        }
    }

    #[inline]
    pub(crate) fn count_command(&self, user: u32, totals: &UserTotals) {
        match self.run.get() {
            (previous, n_commands) if previous == user => self.run.set((user, n_commands + 1)),
            _ => self.start_run(user, 1, totals),
        }
    }

    fn start_run(&self, user: u32, n_commands: u64, totals: &UserTotals) {
        if let (previous, n_commands @ 1..) = self.run.replace((user, n_commands)) {
            totals.0.lock().entry(previous).or_default().commands += n_commands;
        }
    }

    /// Brings the totals up to date, and starts a new interval if one is due.
    pub(crate) fn tick(&self, now: Instant, totals: &UserTotals) {
        self.start_run(self.run.get().0, 0, totals);
        let [previous, current] = &mut *self.snapshots.borrow_mut();
        if now >= current.0 + INTERVAL {
            *previous = std::mem::replace(current, (now, totals.0.lock().clone()));
        }
    }

    /// The rates of the users that have been active recently. Connections are not counted.
    pub(crate) fn rates(&self, now: Instant, totals: &UserTotals) -> BTreeMap<u32, UserLoad> {
        self.tick(now, totals);
        let [(since, earlier), _] = &*self.snapshots.borrow();
        let seconds = (now - *since).as_secs_f64().max(1.0);
        let mut rates = BTreeMap::new();
        for (user, total) in &*totals.0.lock() {
            let before = earlier.get(user).copied().unwrap_or_default();
            let time = total.execution_time.saturating_sub(before.execution_time);
            if total.commands > before.commands || !time.is_zero() {
                let load = UserLoad {
                    connections: 0,
                    commands_per_second: (total.commands - before.commands) as f64 / seconds,
                    execution_seconds_per_second: time.as_secs_f64() / seconds,
                };
                rates.insert(*user, load);
            }
        }
        rates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_the_last_two_intervals() {
        let start = Instant::now();
        let meter = UserMeter::new(start);
        let totals = UserTotals::default();
        [1, 1, 2, 1, 1, 1].into_iter().for_each(|user| meter.count_command(user, &totals));
        totals.0.lock().entry(2).or_default().execution_time += INTERVAL / 4;
        let rates = meter.rates(start + INTERVAL, &totals);
        let figures =
            rates.values().map(|it| (it.commands_per_second, it.execution_seconds_per_second));
        assert_eq!(Vec::from_iter(figures), [(0.5, 0.0), (0.1, 0.25)]);
        assert_eq!(meter.rates(start + 2 * INTERVAL, &totals), BTreeMap::new());
    }
}
