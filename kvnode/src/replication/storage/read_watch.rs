//! Pure. Detects a hung read among many concurrent ones, without a clock on the read path.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

/// Counts reads in two generations, which swap once all reads of the older one have finished.
#[derive(Debug, Default)]
pub(crate) struct ReadWatch {
    is_odd: AtomicBool,
    n_started: [AtomicU64; 2],
    n_finished: [AtomicU64; 2],
    n_polls: AtomicU32,
}

impl ReadWatch {
    pub(super) fn track<T>(&self, read: impl FnOnce() -> T) -> T {
        let generation = usize::from(self.is_odd.load(Relaxed));
        self.n_started[generation].fetch_add(1, Relaxed);
        let found = read();
        self.n_finished[generation].fetch_add(1, Relaxed);
        found
    }

    /// The number of reads started so far.
    pub(crate) fn count(&self) -> u64 {
        self.n_started.iter().map(|started| started.load(Relaxed)).sum()
    }

    /// Returns a lower bound on the number of polls for which the oldest read has been running.
    /// Only one thread may call this.
    pub(crate) fn poll(&self) -> u32 {
        let older = usize::from(!self.is_odd.load(Relaxed));
        if self.n_finished[older].load(Relaxed) < self.n_started[older].load(Relaxed) {
            return self.n_polls.fetch_add(1, Relaxed) + 1;
        }
        self.is_odd.fetch_not(Relaxed);
        self.n_polls.store(0, Relaxed);
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_long_read_is_distinguished_from_many_short_ones() {
        let watch = ReadWatch::default();
        let short_ones = || [(); 4].map(|()| watch.track(|| watch.poll()));
        assert_eq!(short_ones(), [0; 4]);
        assert_eq!(watch.track(short_ones), [0, 1, 2, 3]);
        assert_eq!((watch.poll(), watch.count()), (0, 9));
    }
}
