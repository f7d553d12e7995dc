//! Shell. Keeps an interpreter on the thread that uses it.
//!
//! An [`Interpreter`] is not `Send`, which spares it atomic operations on every Lua value. Its
//! owner, however, is built on one thread and then runs on another.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use scripting::{Interpreter, Progress};

thread_local! {
    static IDLE: RefCell<BTreeMap<u64, Box<Interpreter>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Owns an interpreter, which is created on first use. If the owner moves after that, it gets a new
/// one, and the old one lasts until its thread ends.
#[derive(Debug)]
pub(crate) struct LocalInterpreter {
    id: u64,
    pub(crate) progress: Arc<Progress>,
}

impl Default for LocalInterpreter {
    fn default() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self { id: NEXT_ID.fetch_add(1, Ordering::Relaxed), progress: Arc::default() }
    }
}

impl LocalInterpreter {
    /// Runs `body`. Fails with the text of an error reply if the interpreter cannot be created.
    pub(crate) fn with<T>(
        &mut self,
        body: impl FnOnce(&mut Interpreter) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut interpreter = match self.take() {
            Some(interpreter) => interpreter,
            None => Box::new(Interpreter::with_progress(Arc::clone(&self.progress))?),
        };
        let result = body(&mut interpreter);
        IDLE.with_borrow_mut(|idle| idle.insert(self.id, interpreter));
        result
    }

    fn take(&self) -> Option<Box<Interpreter>> {
        IDLE.try_with(|idle| idle.borrow_mut().remove(&self.id)).ok()?
    }
}

impl Drop for LocalInterpreter {
    fn drop(&mut self) {
        drop(self.take());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_owner_keeps_one_interpreter_until_it_is_dropped() {
        let mut owners = [LocalInterpreter::default(), LocalInterpreter::default()];
        for index in [0, 1, 0] {
            owners[index].with(|_| Ok(())).unwrap();
        }
        assert_eq!(IDLE.with_borrow(BTreeMap::len), 2);
        drop(owners);
        assert_eq!(IDLE.with_borrow(BTreeMap::len), 0);
    }
}
