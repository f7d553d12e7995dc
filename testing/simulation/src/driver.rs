//! Shell. The phases of a run, which are the same for unreplicated and replicated clusters.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde::Serialize;
use shell::simulation;

use crate::checks::{self, Stores};
use crate::coverage::Situation;
use crate::plan::{Host, MAX_SHARDS, Workload};
use crate::shared::{Phase, Shared};
use crate::violation::{Invariant, require};

/// Time allowed for the cluster to converge after the last fault.
const CONVERGENCE_TIMEOUT_MS: u64 = 120_000;
/// How long the coordinator may take to finish a round that moves no data.
const COORDINATOR_ROUND_TIMEOUT_MS: u64 = 2_000;
/// Interval between convergence checks.
const POLL_INTERVAL_MS: u64 = 50;
/// Time allowed for the garbage collector after the final reads, and the interval between checks.
const GARBAGE_TIMEOUT_MS: u64 = 120_000;
const GARBAGE_POLL_INTERVAL_MS: u64 = 500;
/// How long the death of a router waits for a commit.
const COMMIT_AMBUSH_TIMEOUT_MS: u64 = 500;
/// Time allowed for the final reads.
const FINAL_READS_TIMEOUT_MS: u64 = 300_000;
/// Time allowed for the archiver's last points. It may have to wait out several lost requests.
const ARCHIVE_TIMEOUT_MS: u64 = 180_000;

/// The summary of one run, printed as JSON.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) operations: u64,
    pub(crate) errors: u64,
    pub(crate) scales: u64,
    pub(crate) faults: u64,
    /// Number of snapshots that were read in full and checked.
    pub(crate) snapshots: u64,
    /// Number of pages that were read as part of a collection.
    pub(crate) pages: usize,
    /// Simulated duration of the run, including the final reads.
    pub(crate) simulated_ms: u64,
    /// Time from the end of the faults until the cluster converged.
    pub(crate) rest_ms: u64,
    pub(crate) ring_epoch: u64,
    /// How often the run reached each of the situations that a campaign must cover.
    pub(crate) coverage: BTreeMap<String, u64>,
    /// The hash of the trace, which must be the same in every run of a seed.
    pub(crate) trace: String,
    pub(crate) violation: Option<String>,
    /// The name of the violated invariant. Other failures, such as a host's exit, have none.
    pub(crate) invariant: Option<String>,
}

/// A simulated cluster with its clients.
pub(crate) trait Cluster: Sized {
    fn now_ms(&self) -> u64;

    /// Runs all hosts for one tick, and checks the invariants.
    fn step(&mut self) -> anyhow::Result<()>;

    /// Runs the fault phase, and heals all faults at its end.
    fn run_faults(&mut self, report: &mut Report) -> anyhow::Result<()>;

    /// Checks that the cluster is in its desired state, with no work pending.
    fn converged(&mut self) -> anyhow::Result<()>;

    /// The committed state of each shard.
    fn stores(&self) -> Stores;

    fn run_until(&mut self, at_ms: u64) -> anyhow::Result<()> {
        while self.now_ms() < at_ms {
            self.step()?;
        }
        Ok(())
    }

    /// Runs until the check passes. Returns its last error after the timeout.
    fn wait_for(
        &mut self,
        timeout_ms: u64,
        interval_ms: u64,
        check: impl Fn(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let until_ms = self.now_ms() + timeout_ms;
        loop {
            let outcome = check(self);
            if outcome.is_ok() || self.now_ms() > until_ms {
                return outcome;
            }
            self.run_until(self.now_ms() + interval_ms)?;
        }
    }

    /// Runs until a transaction has just committed, which is the worst time for its router to die.
    /// In the pipeline workload, it waits for a vote instead.
    fn ambush_commit(&mut self, shared: &Shared) -> anyhow::Result<()> {
        let earlier = checks::decided_transactions(self.stores())?;
        let until_ms = self.now_ms() + COMMIT_AMBUSH_TIMEOUT_MS;
        let n_votes = shared.coverage.count_of(Situation::PartVoted);
        while shared.workload.spans_shards() && self.now_ms() < until_ms {
            self.step()?;
            if shared.workload == Workload::Pipelines {
                if shared.coverage.count_of(Situation::PartVoted) > n_votes {
                    break;
                }
            } else if !checks::decided_transactions(self.stores())?.is_subset(&earlier) {
                shared.coverage.count(Situation::RouterLostInCommit);
                break;
            }
        }
        Ok(())
    }

    fn wait_until_converged(&mut self) -> anyhow::Result<()> {
        self.wait_for(CONVERGENCE_TIMEOUT_MS, POLL_INTERVAL_MS, |cluster| {
            cluster.converged().context(Invariant::EventuallyDone)
        })
    }
}

/// Runs all phases and fills in the report. Fails if it finds a violation.
pub(crate) fn run(
    cluster: &mut impl Cluster,
    shared: &Shared,
    report: &mut Report,
) -> anyhow::Result<()> {
    let outcome = run_phases(cluster, shared, report);
    let history = shared.history.borrow();
    report.operations = history.n_operations;
    report.errors = history.n_errors;
    report.snapshots = shared.n_snapshots.get();
    report.pages = shared.n_pages.get();
    report.simulated_ms = cluster.now_ms();
    report.trace = format!("{:016x}", shared.trace.hash());
    report.ring_epoch = shared.document.borrow().1.as_ref().map_or(0, |document| document.epoch);
    report.coverage = shared.coverage.counts();
    // The history of a run that has ended early lacks the writes in flight, so it proves nothing.
    outcome?;
    shared.true_replies.check()?;
    history.check()
}

fn run_phases(
    cluster: &mut impl Cluster,
    shared: &Shared,
    report: &mut Report,
) -> anyhow::Result<()> {
    cluster.run_faults(report)?;
    shared.is_healed.set(true);
    let healed_ms = cluster.now_ms();
    cluster.step()?;
    cluster.wait_until_converged()?;
    report.rest_ms = cluster.now_ms() - healed_ms;
    advance_clocks(shared);
    shared.phase.set(Phase::ReadAll);
    let until_ms = cluster.now_ms() + FINAL_READS_TIMEOUT_MS;
    while !shared.have_clients_finished() {
        cluster.step()?;
        require!(cluster.now_ms() <= until_ms, EventuallyDone, "the final reads do not finish");
    }
    if shared.plan.is_replicated {
        // The followers may have yet to apply the last entries.
        cluster.wait_until_converged()?;
    } else {
        // An idle coordinator may only now have noticed the last restart of a shard.
        cluster.wait_for(COORDINATOR_ROUND_TIMEOUT_MS, POLL_INTERVAL_MS, |cluster| {
            cluster.converged().context("after the final reads").context(Invariant::EventuallyDone)
        })?;
    }
    cluster.wait_for(GARBAGE_TIMEOUT_MS, GARBAGE_POLL_INTERVAL_MS, |cluster| {
        checks::no_garbage(shared, &cluster.stores())
    })?;
    cluster.wait_for(ARCHIVE_TIMEOUT_MS, POLL_INTERVAL_MS, |_| {
        let is_done = !shared.plan.has_archiver || shared.is_archive_checked.get();
        require!(is_done, EventuallyDone, "restore points do not resume after the faults");
        Ok(())
    })
}

/// Sets all clocks to the maximum offset, so that short TTLs expire whichever clock set them.
fn advance_clocks(shared: &Shared) {
    for shard in 0..MAX_SHARDS {
        if let Some(address) = shared.address(&Host::Shard(shard).name()) {
            simulation::set_clock_offset(address, shared.plan.max_clock_offset_ms.into());
        }
    }
}
