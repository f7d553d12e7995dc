//! Shell. The highest Raft term that the router has seen for each shard, which all of its threads
//! share. A leader below it may have a lease only because its clock has stopped (ADR 16).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use parking_lot::Mutex;

/// The terms of all shards, by name.
#[derive(Default)]
pub(crate) struct Terms(Mutex<BTreeMap<String, Arc<HighestTerm>>>);

impl Terms {
    pub(crate) fn of(&self, shard: &str) -> Arc<HighestTerm> {
        Arc::clone(self.0.lock().entry(shard.to_owned()).or_default())
    }
}

/// The term of one shard. It is 0 until the router has seen one.
#[derive(Default)]
pub(crate) struct HighestTerm(AtomicU64);

impl HighestTerm {
    #[inline]
    pub(crate) fn get(&self) -> u64 {
        self.0.load(SeqCst)
    }

    /// Records a term that a replica has reported.
    pub(crate) fn raise(&self, term: u64) {
        self.0.fetch_max(term, SeqCst);
    }

    /// Records the term of a leader that has accepted a handshake with the term `sent`. If it is
    /// lower, a quorum has confirmed that leader, so the shard's terms have started over.
    pub(crate) fn record_handshake(&self, sent: u64, term: u64) {
        if term > 0 && self.0.compare_exchange(sent, term, SeqCst, SeqCst).is_err() {
            self.raise(term);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_term_falls_only_if_the_leader_was_told_the_highest_one() {
        let terms = Terms::default();
        let highest = terms.of("kv-0");
        // The term in the handshake, the one in its reply, and the highest one afterwards.
        for (sent, term, expected) in
            [(0, 5, 5), (0, 4, 5), (4, 6, 6), (5, 2, 6), (6, 0, 6), (6, 2, 2), (6, 3, 3), (6, 2, 3)]
        {
            highest.record_handshake(sent, term);
            assert_eq!(terms.of("kv-0").get(), expected, "{sent} {term}");
        }
        assert_eq!(terms.of("kv-1").get(), 0);
    }
}
