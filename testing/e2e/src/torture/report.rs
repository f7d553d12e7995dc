//! Pure. What a campaign has done so far, and found.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::plan::Nemesis;
use crate::client_error::ErrorKind;

/// Sums over all rounds.
#[derive(Clone, Debug, Default)]
pub(super) struct Summary {
    pub(super) seconds: u64,
    /// Clusters that were made.
    pub(super) lives: u32,
    pub(super) rounds: u32,
    /// Operations that ended well.
    pub(super) operations: u64,
    /// Keys whose history was judged.
    pub(super) keys: usize,
    /// Changes of size that were accepted.
    pub(super) changes: u64,
    pub(super) faults: BTreeMap<Nemesis, u64>,
    /// Errors that clients saw; each is explained by a fault.
    pub(super) errors: BTreeMap<ErrorKind, u64>,
    /// Of each failover: the longest time for which a key had no answer.
    pub(super) pauses: Vec<Duration>,
    /// Failovers that began during a change of size.
    pub(super) during_moves: u32,
    /// Connections through the proxy, and those of which nobody knows who made them.
    pub(super) connections: (u64, u64),
    /// What must not be: a line each.
    pub(super) violations: Vec<String>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} s: {} rounds on {} clusters, {} operations, {} keys judged, {} changes of size, \
             faults {:?}, errors {:?}, {} of {} connections unknown, {} violations",
            self.seconds,
            self.rounds,
            self.lives,
            self.operations,
            self.keys,
            self.changes,
            self.faults,
            self.errors,
            self.connections.1,
            self.connections.0,
            self.violations.len()
        )?;
        let mut pauses = self.pauses.clone();
        pauses.sort_unstable();
        let at =
            |percent: usize| pauses.get((pauses.len() * percent).div_ceil(100).checked_sub(1)?);
        let [Some(p50), Some(p99), Some(most)] = [50, 99, 100].map(at) else { return Ok(()) };
        write!(
            f,
            "; {} failovers, {} during a change of size: no answer for {p50:.2?} (median), \
             {p99:.2?} (p99), {most:.2?} at most",
            pauses.len(),
            self.during_moves
        )
    }
}
