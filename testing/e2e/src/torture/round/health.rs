//! Shell. Checks that the status is not green while clients keep receiving errors.

use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use shard_api::health::Health;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::client_error::{ClientError, ErrorKind};
use crate::history::unix_ms;
use crate::http;

/// How long errors may last while the status is green. Users are promised ten seconds, but few
/// faults cause errors for that long, because the first error only arrives after a timeout.
const MAX_HIDDEN_MS: u64 = 5_000;
/// The longest pause between two errors of one outage. A command may wait this long before failing.
const MAX_GAP_MS: u64 = 10_000;
const PROBE_PAUSE: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Probes a router's health until it is dropped. A probe without a response is not green.
pub(super) struct Probes {
    /// The start and end of each probe that found no problem, in Unix milliseconds.
    green: Rc<RefCell<Vec<Range<u64>>>>,
    task: JoinHandle<()>,
}

impl Probes {
    pub(super) fn start(address: String) -> Self {
        let green = Rc::new(RefCell::new(Vec::new()));
        let found = Rc::clone(&green);
        let task = tokio::task::spawn_local(async move {
            loop {
                let start = unix_ms();
                let health = timeout(PROBE_TIMEOUT, http::get::<Health>(&address, "/health")).await;
                if matches!(health, Ok(Ok(health)) if health.problems.is_empty()) {
                    found.borrow_mut().push(start..unix_ms());
                }
                sleep(PROBE_PAUSE).await;
            }
        });
        Self { green, task }
    }

    /// Fails if any probe was green during a lasting run of these errors.
    /// Returns the number of runs.
    pub(super) fn require_visible(&self, errors: &[ClientError]) -> anyhow::Result<usize> {
        let errors = errors.iter().map(|error| (error.replied_ms, error.kind)).collect();
        let outages = lasting_outages(errors);
        for outage in &outages {
            let green = self.green.borrow();
            let hiding = green.iter().find(|it| outage.start <= it.start && it.end <= outage.end);
            ensure!(
                hiding.is_none(),
                "the status was green at {hiding:?} ms, although clients had errors throughout \
                 {outage:?} ms and the {MAX_HIDDEN_MS} ms before"
            );
        }
        Ok(outages.len())
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The periods in which error replies had been arriving for [`MAX_HIDDEN_MS`]. A broken connection
/// starts the count again, because a new router cannot know about the errors of the old one.
fn lasting_outages(mut errors: Vec<(u64, ErrorKind)>) -> Vec<Range<u64>> {
    errors.sort_unstable();
    errors
        .split(|(_, kind)| *kind == ErrorKind::Connection)
        .flat_map(|replies| replies.chunk_by(|a, b| b.0 - a.0 <= MAX_GAP_MS))
        .filter_map(|run| Some(run.first()?.0 + MAX_HIDDEN_MS..run.last()?.0))
        .filter(|period| !period.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unbroken_runs_of_errors_must_be_visible() {
        let seconds = [0, 6, 12, 30, 34, 60, 70, 80, 100, 106, 110];
        let mut errors = seconds.map(|second| (second * 1_000, ErrorKind::TryAgain)).to_vec();
        errors.push((105_000, ErrorKind::Connection));
        assert_eq!(lasting_outages(errors), [5_000..12_000, 65_000..80_000]);
    }
}
