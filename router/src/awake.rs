//! Shell. Keeps a data thread awake while a single client sends command after command.
//!
//! Otherwise the thread sleeps twice for each of them, and each time an idle processor has to be
//! woken. With a pipeline or several clients, the servers have better use for that processor.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Commands within this time follow each other closely. So long the next one is waited for.
const CLOSELY: Duration = Duration::from_micros(250);
/// So many have to, which does not happen by chance.
const MIN_STREAK: u8 = 8;
/// Whoever keeps the processor for so long has other work than the client's command.
const DISPLACED: Duration = Duration::from_millis(1);
/// Then the thread sleeps as usual, for so many times as long: a sleeper gets its turn sooner.
const REST_FACTOR: u32 = 20;
const MAX_REST: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Default)]
pub(crate) struct Awake {
    /// Which client was heard last, and when.
    last: Cell<Option<(u64, Instant)>>,
    streak: Cell<u8>,
    began: Notify,
}

impl Awake {
    /// Something has arrived from this client, which now has so many commands under way.
    pub(crate) fn heard(&self, client: u64, in_flight: usize, now: Instant) {
        let last = self.last.replace(Some((client, now)));
        let follows =
            in_flight == 1 && last.is_some_and(|(last, at)| last == client && now < at + CLOSELY);
        self.streak.set(if follows { self.streak.get().saturating_add(1) } else { 0 });
        if self.streak.get() == MIN_STREAK {
            self.began.notify_one();
        }
    }

    fn expects_more(&self, now: Instant) -> bool {
        self.streak.get() >= MIN_STREAK && self.last.get().is_some_and(|(_, at)| now < at + CLOSELY)
    }

    /// Runs until it is dropped. The clock is that of [`Awake::heard`], and must go by itself.
    pub(crate) async fn keep(&self, now: impl Fn() -> Instant) {
        loop {
            let before = now();
            if !self.expects_more(before) {
                self.began.notified().await;
                continue;
            }
            // The server or the client may be waiting for this very processor.
            std::thread::yield_now();
            let away = now() - before;
            if away < DISPLACED {
                // Has the runtime look at its sockets without sleeping.
                tokio::task::yield_now().await;
            } else {
                sleep((away * REST_FACTOR).min(MAX_REST)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// After commands of so many clients in turn; with the time of the last.
    fn after(clients: u64, in_flight: usize, pause: Duration) -> (Awake, Instant) {
        let (awake, mut now) = (Awake::default(), Instant::now());
        for command in 0..300 {
            now += pause;
            awake.heard(command % clients, in_flight, now);
        }
        (awake, now)
    }

    #[test]
    fn only_a_single_quick_client_without_a_pipeline_is_waited_for() {
        let short = CLOSELY / 2;
        for (clients, in_flight, pause, expected) in [
            (1, 1, short, true),
            (2, 1, short, false),
            (1, 16, short, false),
            (1, 1, CLOSELY, false),
        ] {
            let (awake, now) = after(clients, in_flight, pause);
            assert_eq!(awake.expects_more(now), expected, "{clients} {in_flight} {pause:?}");
            assert_eq!(awake.began.notified().now_or_never().is_some(), expected);
        }
    }

    #[tokio::test]
    async fn the_thread_sleeps_when_the_client_is_silent() {
        let (awake, last) = after(1, 1, Duration::ZERO);
        let (now, looks) = (Cell::new(last), Cell::new(0));
        let mut keeping = std::pin::pin!(awake.keep(|| {
            looks.set(looks.get() + 1);
            now.get()
        }));
        let mut has_looked = || keeping.as_mut().now_or_never().is_none() && looks.take() > 0;
        assert_eq!([has_looked(), has_looked()], [true, true]);
        now.set(last + CLOSELY);
        assert_eq!([has_looked(), has_looked()], [true, false]);
    }
}
