//! Shell. Polls conditions with a timeout.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::bail;
use stages::end_of_log;

const BETWEEN_LOOKS: Duration = Duration::from_millis(100);

/// The result of one poll.
pub(crate) enum Look<T> {
    Found(T),
    /// The condition does not hold yet, for the given reason.
    NotYet(String),
}

impl Look<()> {
    pub(crate) fn is(condition: bool, otherwise: &str) -> Self {
        if condition { Self::Found(()) } else { Self::NotYet(otherwise.to_owned()) }
    }
}

/// Polls until the condition holds. A timeout error includes the last reason and the tail of the
/// log. An error from the poll itself aborts the wait.
pub(crate) fn until<T>(
    what: &str,
    within: Duration,
    log: Option<&Path>,
    mut look: impl FnMut() -> anyhow::Result<Look<T>>,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        let why = match look()? {
            Look::Found(found) => return Ok(found),
            Look::NotYet(why) => why,
        };
        if began.elapsed() > within {
            bail!(
                "timed out after {} s waiting for {what}: {why}{}",
                within.as_secs(),
                end_of_log(log)
            );
        }
        sleep(BETWEEN_LOOKS);
    }
}
