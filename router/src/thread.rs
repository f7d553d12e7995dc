//! Shell. What everything on one data thread shares. Nothing here is shared with another thread but
//! the counters, which only this one writes.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use resp::Limits;
use resp::redis::{Session, limits_before_password};
use ring::HashTags;
use shell::clock::Clock;
use tokio::time::Instant;

use crate::Config;
use crate::awake::Awake;
use crate::metrics::{Counters, Metrics};
use crate::scripts::SharedScripts;
use crate::stall_clock::StallClock;

/// How long a command may wait for a change of the table while the router ends, so that it gets an
/// answer before the end.
const REFUSAL_WAIT_AT_END: Duration = Duration::from_secs(1);

/// One data thread, without its clients and its connections to servers.
pub(crate) struct Thread {
    number: usize,
    pub(crate) config: Arc<Config>,
    /// What is measured of the whole router.
    pub(crate) metrics: Arc<Metrics>,
    /// What is counted on this thread.
    pub(crate) counters: Arc<Counters>,
    pub(crate) clock: Arc<dyn Clock>,
    /// Those of all threads: a client may load a script over one and run it over another.
    pub(crate) scripts: SharedScripts,
    pub(crate) awake: Awake,
    pub(crate) stall_clock: StallClock,
    generation: Cell<u64>,
    /// The hash tag setting of the newest table.
    pub(crate) hash_tags: Cell<HashTags>,
    /// Whether all shards support databases other than 0, which older releases do not.
    pub(crate) takes_databases: Cell<bool>,
    next_client: Cell<u64>,
    /// Whether the router is shutting down.
    pub(crate) is_ending: Cell<bool>,
}

impl Thread {
    /// `number` tells it from the others.
    pub(crate) fn new(
        number: usize,
        config: Arc<Config>,
        metrics: Arc<Metrics>,
        clock: Arc<dyn Clock>,
        scripts: SharedScripts,
    ) -> Self {
        Self {
            number,
            config,
            counters: metrics.threads.get(number).cloned().unwrap_or_default(),
            metrics,
            clock,
            scripts,
            awake: Awake::default(),
            stall_clock: StallClock::start_at(Instant::now()),
            generation: Cell::new(0),
            hash_tags: Cell::new(HashTags::On),
            takes_databases: Cell::new(true),
            next_client: Cell::new(0),
            is_ending: Cell::new(false),
        }
    }

    /// Now, by the clock of all waits of this thread; see [`StallClock`].
    pub(crate) fn now(&self) -> Instant {
        self.stall_clock.now()
    }

    /// Grows when commands go other ways than before.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.get()
    }

    /// Commands may go other ways from now on: a client that has some under way waits for their
    /// answers first.
    pub(crate) fn reroute(&self) {
        self.generation.set(self.generation.get() + 1);
    }

    /// What the decoder takes of this client.
    pub(crate) fn limits_for(&self, session: &Session) -> Limits {
        let limits = Limits::for_values(self.config.value_bytes_max);
        if session.is_locked() { limits_before_password(limits) } else { limits }
    }

    /// Bounds of what servers answer.
    pub(crate) fn reply_limits(&self) -> Limits {
        Limits { max_reply_bytes: self.config.reply_bytes_max, ..Limits::default() }
    }

    /// The number of another client.
    pub(crate) fn next_client_id(&self) -> u64 {
        let id = self.next_client.get();
        self.next_client.set(id + 1);
        // Unlike over all threads, and without a word between them.
        id * self.config.threads as u64 + self.number as u64 + 1
    }

    /// A client connected. False where there are so many already.
    pub(crate) fn client_began(&self) -> bool {
        let has_room = self.metrics.clients.fetch_add(1, Relaxed) < self.config.clients_max as u64;
        if has_room {
            self.counters.clients_accepted.add(1);
        } else {
            self.counters.clients_refused.add(1);
            self.client_ended();
        }
        has_room
    }

    /// A client is gone.
    pub(crate) fn client_ended(&self) {
        self.metrics.clients.fetch_sub(1, Relaxed);
    }

    /// How long a command may wait for a change of the table.
    pub(crate) fn refusal_wait(&self) -> Duration {
        let wait = self.config.refusal_wait;
        if self.is_ending.get() { wait.min(REFUSAL_WAIT_AT_END) } else { wait }
    }
}
