//! Shell. The trace of a run. Two runs of the same seed must produce the same trace.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Hashes the lines of a trace, and optionally prints them.
#[derive(Default)]
pub(crate) struct Trace {
    hasher: RefCell<DefaultHasher>,
    is_shown: bool,
}

impl Trace {
    pub(crate) fn new(is_shown: bool) -> Self {
        Self { is_shown, ..Self::default() }
    }

    /// Adds a line. `at_ms` is the simulated time.
    pub(crate) fn add(&self, at_ms: u128, line: &str) {
        (at_ms, line).hash(&mut *self.hasher.borrow_mut());
        if self.is_shown {
            println!("{at_ms:>8} {line}");
        }
    }

    /// The hash of all lines so far.
    pub(crate) fn hash(&self) -> u64 {
        self.hasher.borrow().finish()
    }
}
