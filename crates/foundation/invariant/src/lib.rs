//! Shell. Checks of internal invariants. Unlike `debug_assert!`, they can be enabled in an
//! optimized binary, which is what the load and fault tests run.
//!
//! A disabled check costs one branch and does not evaluate its condition, so the code after it must
//! still cope with a violation. Check only what no input from a client, a peer or a disk can break.

use std::sync::atomic::{AtomicBool, Ordering};

/// The environment variable that enables the checks in `ringkv`, if its value is `1`.
pub const VARIABLE: &str = "RINGKV_CHECK_INVARIANTS";

static IS_ENABLED: AtomicBool = AtomicBool::new(cfg!(debug_assertions));

/// Enables the checks in this process. A build with debug assertions starts with them enabled.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Whether the checks are enabled in this process.
#[inline]
#[must_use]
pub fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// Panics if the checks are enabled and the condition is false. The message says what must hold.
#[macro_export]
macro_rules! invariant {
    ($condition:expr, $($message:tt)+) => {
        if $crate::is_enabled() {
            assert!($condition, "invariant violated: {}", format_args!($($message)+));
        }
    };
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "invariant violated: 3 is even")]
    fn only_a_false_condition_panics() {
        super::enable();
        for number in [2, 3] {
            invariant!(number % 2 == 0, "{number} is even");
        }
    }
}
