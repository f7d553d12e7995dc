//! Shell. The paced clients of one cluster. Every write creates a key, so that no later write can
//! hide its loss, and every read asks for the newest key whose write has been acknowledged.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use testkit::{TIMEOUT, try_until};

use super::client::{Access, Client};
use super::{System, join};

const RETRY_DELAY: Duration = Duration::from_millis(10);

/// What became of the acknowledged requests.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Audit {
    pub(super) n_writes: usize,
    pub(super) n_lost: usize,
    pub(super) n_reads: usize,
    pub(super) n_stale: usize,
}

/// A writer and a reader for each key prefix.
pub(super) struct Load {
    system: System,
    /// The router's port, or the port on each node.
    ports: Vec<u16>,
    prefixes: Vec<String>,
    state: Mutex<State>,
}

struct State {
    /// The number of successful requests, and the time of the latest: first of each writer, and
    /// then of each reader.
    clients: Vec<(usize, Instant)>,
    /// The key of each read that found nothing.
    misses: Vec<String>,
    failed_node: Option<usize>,
    longest_pause: Duration,
    is_stopped: bool,
}

impl Load {
    pub(super) fn new(system: System, ports: Vec<u16>, prefixes: Vec<String>) -> Self {
        let state = State {
            clients: vec![(0, Instant::now()); 2 * prefixes.len()],
            misses: Vec::new(),
            failed_node: None,
            longest_pause: Duration::ZERO,
            is_stopped: false,
        };
        Self { system, ports, prefixes, state: Mutex::new(state) }
    }

    /// Runs the clients while `faults` runs, and then reads back every acknowledged write.
    pub(super) fn during(
        &self,
        interval: Duration,
        faults: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<Audit> {
        let lost = thread::scope(|scope| {
            let spawn = |client| scope.spawn(move || self.run_client(client, interval));
            let threads: Vec<_> = (0..2 * self.prefixes.len()).map(spawn).collect();
            let outcome = faults();
            self.state().is_stopped = true;
            outcome.and(threads.into_iter().map(join).collect::<anyhow::Result<Vec<_>>>())
        })?;
        Ok(self.state().audit(&lost.into_iter().flatten().collect()))
    }

    /// Returns the keys that this client has written, and that are missing in the end.
    fn run_client(&self, client: usize, interval: Duration) -> anyhow::Result<Vec<String>> {
        let writer = client % self.prefixes.len();
        let access = if client == writer { Access::Write } else { Access::Read };
        let key = |number: usize| format!("{}{number}", self.prefixes[writer]);
        let n_written = || self.state().clients[writer].0;
        let mut request = self.requester(access);
        while !self.state().is_stopped {
            sleep(interval);
            let newest = n_written().checked_sub((access == Access::Read).into());
            let Some(number) = newest else { continue };
            let is_found = request(&key(number))?;
            let mut state = self.state();
            state.misses.extend((!is_found).then(|| key(number)));
            state.record_success(client, Instant::now());
        }
        let mut read = self.requester(Access::Read);
        let mut lost = Vec::new();
        for key in (0..n_written()).filter(|_| access == Access::Write).map(key) {
            lost.extend((!read(&key)?).then_some(key));
        }
        Ok(lost)
    }

    /// Returns a function that repeats a request until it succeeds. After a failure it tries the
    /// next node, and skips the failed one, as a client with perfect health checks would.
    fn requester(&self, access: Access) -> impl FnMut(&str) -> anyhow::Result<bool> {
        let mut connection = None;
        let mut node = 0;
        move |key| {
            let started = Instant::now();
            loop {
                let open = || Client::open(self.system, self.ports[node]);
                let outcome = connection.take().map_or_else(open, Ok).and_then(|mut client| {
                    let is_found = client.access(access, key.as_bytes())?;
                    connection = Some(client);
                    Ok(is_found)
                });
                if outcome.is_ok() || started.elapsed() > TIMEOUT {
                    return outcome;
                }
                node = (node + 1) % self.ports.len();
                if self.state().failed_node == Some(node) {
                    node = (node + 1) % self.ports.len();
                }
                sleep(RETRY_DELAY);
            }
        }
    }

    /// Measures pauses from now on.
    pub(super) fn begin_fault(&self, node: usize) {
        let mut state = self.state();
        state.failed_node = Some(node);
        state.longest_pause = Duration::ZERO;
        state.clients.iter_mut().for_each(|(_, latest)| *latest = Instant::now());
    }

    pub(super) fn end_fault(&self) {
        self.state().failed_node = None;
    }

    /// The longest time that a client has gone without a success since the last fault began.
    pub(super) fn longest_pause(&self) -> Duration {
        self.state().longest_pause
    }

    /// Waits until every client has completed a request that it sent after this call.
    pub(super) fn wait_until_served(&self) -> anyhow::Result<()> {
        let before = self.state().clients.clone();
        try_until("all clients are served", TIMEOUT, || {
            Ok(self.state().clients.iter().zip(&before).all(|(now, before)| now.0 > before.0 + 1))
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn record_success(&mut self, client: usize, now: Instant) {
        let (n_served, latest) = self.clients[client];
        self.longest_pause = self.longest_pause.max(now - latest);
        self.clients[client] = (n_served + 1, now);
    }

    fn audit(&self, lost: &BTreeSet<String>) -> Audit {
        let (writers, readers) = self.clients.split_at(self.clients.len() / 2);
        Audit {
            n_writes: writers.iter().map(|(n_served, _)| n_served).sum(),
            n_lost: lost.len(),
            n_reads: readers.iter().map(|(n_served, _)| n_served).sum(),
            n_stale: self.misses.iter().filter(|key| !lost.contains(*key)).count(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_is_that_of_the_worst_client_and_a_miss_is_stale_unless_the_key_is_lost() {
        let load = Load::new(System::Ringkv, vec![], vec!["a".into()]);
        let mut state = load.state();
        let start = state.clients[0].1;
        for (client, ms) in [(0, 10), (1, 300), (1, 600), (0, 710), (0, 720)] {
            state.record_success(client, start + Duration::from_millis(ms));
        }
        assert_eq!(state.longest_pause, Duration::from_millis(700));
        state.misses = vec!["a0".into(), "a1".into()];
        let audit = state.audit(&["a1".into(), "a2".into()].into());
        assert_eq!(audit, Audit { n_writes: 3, n_lost: 2, n_reads: 2, n_stale: 1 });
    }
}
