//! Shell. The readiness check behind `/readyz`.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use ring::ClusterVersion;
use shell::drain::DrainToken;

use crate::routing::table::{Owner, Table};

/// How long a new router waits for all shards to report. After that it serves the ranges it knows,
/// so that one unreachable shard cannot keep every router unready.
const PARTIAL_AFTER: Duration = Duration::from_secs(10);

/// Tracks whether the router has been ready, and whether it is shutting down.
pub(crate) struct Readiness {
    since: Instant,
    was_ready: AtomicBool,
    leaving: DrainToken,
}

impl Readiness {
    pub(crate) fn new(leaving: DrainToken) -> Self {
        Self { since: Instant::now(), was_ready: AtomicBool::new(false), leaving }
    }

    /// Checks readiness against `table`. The error explains why the router is not ready.
    pub(crate) fn check(&self, table: &Table) -> Result<(), String> {
        if self.leaving.is_draining() {
            return Err("the router is leaving and will soon stop accepting clients".to_owned());
        }
        let was_ready = self.was_ready.load(Relaxed);
        decide(table, was_ready, self.since.elapsed())?;
        self.was_ready.store(true, Relaxed);
        Ok(())
    }
}

/// Once ready, a router stays ready: an unreachable shard fails only the commands for its keys.
fn decide(table: &Table, was_ready: bool, age: Duration) -> Result<(), String> {
    if table.document.as_ref().is_some_and(|ring| ring.version() < ClusterVersion::BASELINE) {
        return Err("the cluster has not been migrated yet; see `ringkv status`".to_owned());
    }
    let knows_some = || !table.claimed().is_empty();
    if was_ready || table.is_complete() || (age >= PARTIAL_AFTER && knows_some()) {
        return Ok(());
    }
    let expected = |owner: &Owner| match owner {
        Owner::Expected(shard) => table.shard(*shard).map(ToString::to_string),
        Owner::Claimed { .. } => None,
    };
    let mut missing: Vec<String> =
        table.owners.iter().filter_map(|(_, owner)| expected(owner)).collect();
    missing.sort_unstable();
    missing.dedup();
    Err(if missing.is_empty() {
        "the shards of the ring are not known yet".to_owned()
    } else {
        format!("some keys are not served yet; they belong to {}", missing.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use ring::{Point, RangeMap, RingRange};

    use super::*;
    use crate::routing::table::ShardInfo;

    /// Builds a table with these owners for the two halves of the ring.
    fn table(owners: [Owner; 2]) -> Table {
        let shard = |name: &str| ShardInfo {
            name: name.into(),
            address: "10.0.0.1:6400".into(),
            incarnation: None,
        };
        let half = u128::MAX / 2;
        let ranges = [(0, half), (half + 1, u128::MAX)];
        let ranges = ranges.map(|(start, last)| RingRange::new(Point(start), Point(last)));
        let owners = ranges.into_iter().flatten().zip(owners);
        let shards = vec![shard("kv-0"), shard("kv-1")];
        Table { shards, owners: RangeMap::from_iter(owners), ..Table::default() }
    }

    #[test]
    fn a_new_router_waits_a_bounded_time_for_all_shards() {
        let owner = Owner::Claimed { shard: 0, epoch: 1, frozen: false };
        let unknown = Owner::Expected(1);
        let (young, old) = (PARTIAL_AFTER - Duration::from_millis(1), PARTIAL_AFTER);
        assert_eq!(decide(&table([owner, owner]), false, Duration::ZERO), Ok(()));
        let error = decide(&table([owner, unknown]), false, young).expect_err("incomplete");
        assert!(error.ends_with("they belong to kv-1 (10.0.0.1:6400)"), "{error}");
        assert_eq!(decide(&table([owner, unknown]), false, old), Ok(()));
        assert!(decide(&table([unknown, unknown]), false, old).is_err());
        let error = decide(&Table::default(), false, old).expect_err("nothing is known");
        assert!(error.ends_with("not known yet"), "{error}");
        assert_eq!(decide(&table([unknown, unknown]), true, young), Ok(()));
    }

    #[test]
    fn a_draining_router_is_not_ready() {
        let (drain, leaving) = shell::drain::channel();
        let readiness = Readiness::new(leaving);
        let owner = Owner::Claimed { shard: 0, epoch: 1, frozen: false };
        assert_eq!(readiness.check(&table([owner, owner])), Ok(()));
        drain.start();
        let error = readiness.check(&table([owner, owner])).expect_err("leaving");
        assert!(error.contains("leaving"), "{error}");
    }
}
