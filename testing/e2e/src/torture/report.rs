//! Pure. The running totals and violations of a campaign.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::plan::Nemesis;
use crate::client_error::ErrorKind;

/// Totals over all rounds.
#[derive(Clone, Debug, Default)]
pub(super) struct Summary {
    pub(super) seconds: u64,
    /// Clusters created.
    pub(super) clusters: u32,
    pub(super) rounds: u32,
    /// Successful operations.
    pub(super) operations: u64,
    /// Keys whose history was checked.
    pub(super) keys: usize,
    /// Backups whose contents were checked.
    pub(super) backups: u64,
    /// Accepted scaling requests.
    pub(super) changes: u64,
    pub(super) faults: BTreeMap<Nemesis, u64>,
    /// Errors that clients saw, by kind.
    pub(super) errors: BTreeMap<ErrorKind, u64>,
    /// For each failover, the longest time that a key was unavailable.
    pub(super) pauses: Vec<Duration>,
    /// Failovers that started during a rebalance.
    pub(super) during_rebalances: u32,
    /// All proxied connections, and those whose origin was not identified.
    pub(super) connections: (u64, u64),
    /// One line per violation.
    pub(super) violations: Vec<String>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} s: {} rounds on {} clusters, {} operations, {} keys and {} backups checked, \
             {} scaling requests, faults {:?}, errors {:?}, {} of {} connections unknown, \
             {} violations",
            self.seconds,
            self.rounds,
            self.clusters,
            self.operations,
            self.keys,
            self.backups,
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
        let [Some(p50), Some(p99), Some(max)] = [50, 99, 100].map(at) else { return Ok(()) };
        write!(
            f,
            "; {} failovers, {} during a rebalance: unavailable for {p50:.2?} (median), \
             {p99:.2?} (p99), {max:.2?} at most",
            pauses.len(),
            self.during_rebalances
        )
    }
}
