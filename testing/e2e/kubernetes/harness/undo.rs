//! Shell. A guard that reverts a scenario's temporary change.

/// Reverts a change when dropped, however the scenario ends.
pub(crate) struct Undo {
    /// The message to print if reverting fails.
    failure_message: &'static str,
    revert: Box<dyn Fn() -> anyhow::Result<()>>,
}

impl Undo {
    pub(crate) fn new(
        failure_message: &'static str,
        revert: impl Fn() -> anyhow::Result<()> + 'static,
    ) -> Self {
        Self { failure_message, revert: Box::new(revert) }
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        if let Err(error) = (self.revert)() {
            println!("    {}: {error:#}", self.failure_message);
        }
    }
}
