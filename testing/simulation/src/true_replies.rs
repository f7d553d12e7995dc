//! Pure. Checks that a write's outcome is unknown only in the cases that the manual lists.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use judge::client_error::ErrorKind;
use resp::Value;

use crate::violation::require;

/// Routers ask a shard for its receipts for at least this long, which is half their retry timeout.
const MIN_SETTLING_TIME: Duration = Duration::from_secs(5);
/// The words of the error that no receipt prevents: that of a read that may have crashed its shard.
const EXCEPTION: &str = "during this read";

/// The errors that the clients of a run have received.
#[derive(Default)]
pub(crate) struct TrueReplies {
    is_suspended: Cell<bool>,
    violation: RefCell<Option<String>>,
}

impl TrueReplies {
    /// Ends the check, because a disk is full or may lose its receipts.
    pub(crate) fn suspend(&self) {
        self.is_suspended.set(true);
    }

    /// Records a reply to anything but a message, which has arrived `waited` after its request.
    pub(crate) fn observe(&self, reply: &Value, waited: Duration) {
        let Value::Error(error) = reply else { return };
        let error = String::from_utf8_lossy(error);
        if ErrorKind::from_reply(&error) == ErrorKind::OutcomeUnknown
            && waited < MIN_SETTLING_TIME
            && !self.is_suspended.get()
            && !error.contains(EXCEPTION)
        {
            self.violation.borrow_mut().get_or_insert_with(|| format!("after {waited:?}: {error}"));
        }
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let violation = self.violation.borrow();
        require!(violation.is_none(), TrueReplies, "{}", violation.as_deref().unwrap_or_default());
        Ok(())
    }
}
