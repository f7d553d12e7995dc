//! Shell. Busy-polls on a data thread while a single client sends back-to-back commands.
//!
//! Otherwise the thread would sleep twice per command, and each wakeup of an idle CPU adds latency.
//! With pipelining or several clients, the CPU is better left to the shards.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Longest gap between back-to-back commands, and thus how long to poll for the next one.
const POLL_WINDOW: Duration = Duration::from_micros(250);
/// Back-to-back commands needed to start polling; enough to rule out coincidence.
const MIN_STREAK: u8 = 8;
/// A yield that takes this long means that the CPU has work other than this client's command.
const SLOW_YIELD: Duration = Duration::from_millis(1);
/// After a slow yield, polling pauses for this multiple of the yield's duration, because on a busy
/// CPU the kernel runs a thread that slept sooner than one that yielded.
const BACKOFF_FACTOR: u32 = 20;
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Detects a streak of back-to-back commands from one client.
#[derive(Default)]
pub(crate) struct BusyPoll {
    /// The client that sent input most recently, and when.
    last: Cell<Option<(u64, Instant)>>,
    streak: Cell<u8>,
    streak_started: Notify,
    /// How long the thread has polled since this was last taken.
    polled: Cell<Duration>,
}

impl BusyPoll {
    /// Records input from `client`, which now has `in_flight` commands in flight.
    pub(crate) fn on_input(&self, client: u64, in_flight: usize, now: Instant) {
        let last = self.last.replace(Some((client, now)));
        let follows = in_flight == 1
            && last.is_some_and(|(last, at)| last == client && now < at + POLL_WINDOW);
        self.streak.set(if follows { self.streak.get().saturating_add(1) } else { 0 });
        if self.streak.get() == MIN_STREAK {
            self.streak_started.notify_one();
        }
    }

    /// The time of the streaks that were polled for since the previous call. It includes the work
    /// for their single client, which more threads could not share.
    pub(crate) fn take_polled_time(&self) -> Duration {
        self.polled.take()
    }

    fn expects_more(&self, now: Instant) -> bool {
        self.streak.get() >= MIN_STREAK
            && self.last.get().is_some_and(|(_, at)| now < at + POLL_WINDOW)
    }

    /// Polls during streaks until dropped. `now` must be the clock used for [`BusyPoll::on_input`],
    /// and must advance in real time.
    pub(crate) async fn run(&self, now: impl Fn() -> Instant) {
        loop {
            let before = now();
            if !self.expects_more(before) {
                self.streak_started.notified().await;
                continue;
            }
            // The shard or the client may be waiting for this CPU.
            std::thread::yield_now();
            let yielded_for = now() - before;
            if yielded_for < SLOW_YIELD {
                // Makes the runtime poll its sockets without blocking.
                tokio::task::yield_now().await;
                self.polled.set(self.polled.get() + (now() - before));
            } else {
                sleep((yielded_for * BACKOFF_FACTOR).min(MAX_BACKOFF)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Simulates commands from `clients` clients in turn. Also returns the time of the last one.
    fn after(clients: u64, in_flight: usize, pause: Duration) -> (BusyPoll, Instant) {
        let (busy_poll, mut now) = (BusyPoll::default(), Instant::now());
        for command in 0..300 {
            now += pause;
            busy_poll.on_input(command % clients, in_flight, now);
        }
        (busy_poll, now)
    }

    #[test]
    fn polls_only_for_a_single_fast_unpipelined_client() {
        let short = POLL_WINDOW / 2;
        for (clients, in_flight, pause, expected) in [
            (1, 1, short, true),
            (2, 1, short, false),
            (1, 16, short, false),
            (1, 1, POLL_WINDOW, false),
        ] {
            let (busy_poll, now) = after(clients, in_flight, pause);
            assert_eq!(busy_poll.expects_more(now), expected, "{clients} {in_flight} {pause:?}");
            assert_eq!(busy_poll.streak_started.notified().now_or_never().is_some(), expected);
        }
    }

    #[tokio::test]
    async fn stops_polling_when_the_client_goes_idle() {
        let (busy_poll, last) = after(1, 1, Duration::ZERO);
        let (now, clock_reads) = (Cell::new(last), Cell::new(0));
        let mut polling = std::pin::pin!(busy_poll.run(|| {
            clock_reads.set(clock_reads.get() + 1);
            now.get()
        }));
        let mut has_polled = || polling.as_mut().now_or_never().is_none() && clock_reads.take() > 0;
        assert_eq!([has_polled(), has_polled()], [true, true]);
        now.set(last + POLL_WINDOW);
        assert_eq!([has_polled(), has_polled()], [true, false]);
    }
}
