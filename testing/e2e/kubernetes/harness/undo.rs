//! Shell. A guard that reverts a scenario's temporary change.

/// Reverts a change when dropped, however the scenario ends.
pub(crate) struct Undo {
    /// The message to print if reverting fails.
    trouble: &'static str,
    put_back: Box<dyn Fn() -> anyhow::Result<()>>,
}

impl Undo {
    pub(crate) fn new(
        trouble: &'static str,
        put_back: impl Fn() -> anyhow::Result<()> + 'static,
    ) -> Self {
        Self { trouble, put_back: Box::new(put_back) }
    }
}

impl Drop for Undo {
    fn drop(&mut self) {
        if let Err(error) = (self.put_back)() {
            println!("    {}: {error:#}", self.trouble);
        }
    }
}
