//! Pure. Accounts for the elements of one queue: each acknowledged push is popped once or is still
//! there, apart from pops with an unknown outcome.

use std::collections::BTreeSet;

use anyhow::ensure;

/// What has been pushed to and popped from a queue. Every element is pushed only once.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The elements whose push was sent and has not been refused.
    pub(crate) sent: BTreeSet<u64>,
    pub(crate) acknowledged: BTreeSet<u64>,
    /// The elements that pops and the final read have returned.
    pub(crate) received: Vec<u64>,
    /// The number of elements that pops with an unknown outcome may have removed.
    pub(crate) n_uncertain: usize,
}

impl Ledger {
    /// Checks the queue after its final read.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let mut seen = BTreeSet::new();
        for id in &self.received {
            ensure!(self.sent.contains(id), "element {id} was refused, or never pushed");
            ensure!(seen.insert(*id), "element {id} was received twice");
        }
        let missing: Vec<_> = self.acknowledged.difference(&seen).collect();
        ensure!(
            missing.len() <= self.n_uncertain,
            "{missing:?} are missing; uncertain pops explain {} elements",
            self.n_uncertain
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_uncertain_pop_explains_a_missing_element() {
        let passes = |received: &[u64], n_uncertain| {
            let (sent, acknowledged) = ([1, 2, 3].into(), [1, 2].into());
            Ledger { sent, acknowledged, received: received.to_vec(), n_uncertain }.check().is_ok()
        };
        assert!(passes(&[1, 2], 0) && passes(&[3, 2, 1], 0) && passes(&[2], 1));
        assert!(!passes(&[2, 3], 0) && !passes(&[1, 2, 2], 1) && !passes(&[1, 2, 4], 1));
    }
}
