//! Pure. Problems that this router's clients experience, whatever the shards' status says.

use std::collections::BTreeSet;

use rebalance::ClusterState;
use ring::DatabaseSet;
use serde::Deserialize;
use shard_api::MemoryUsage;

use super::{Facts, Kind, Problem, TRANSITION_GRACE, Workloads, named, sentence};
use crate::console::statistics::ContendedKey;

/// How long a failed command counts. A command may wait for ten seconds before it fails, so a
/// shorter pause between errors does not show that the fault is over.
pub(super) const MAX_FAULT_GAP_MS: u64 = 16_000;
/// Unexplained failures in this many samples are an outage. Two failovers in a row cause fewer.
pub(super) const MIN_FAILING_SAMPLES: usize = 5;
const FAILING_TOPIC: &str = "commands-are-failing";

/// What the router knows about its own service.
#[derive(Clone, Default)]
pub(crate) struct Service {
    /// Why `/readyz` fails, if it does.
    pub(crate) not_ready: Option<String>,
    /// The shards that it cannot send commands to.
    pub(crate) unreachable: BTreeSet<String>,
    /// When commands failed because of a fault, in Unix milliseconds, oldest first.
    pub(crate) fault_times_ms: Vec<u64>,
    pub(crate) marker: Option<Marker>,
    /// The key that its transactions wait for most often.
    pub(crate) most_contended: Option<ContendedKey>,
    pub(crate) memory: Option<MemoryUsage>,
    pub(crate) workloads: Workloads,
    /// The databases that refuse writes, each with its limit in bytes.
    pub(crate) full_databases: Vec<(u8, u64)>,
    /// The databases that a restore or an import is filling.
    pub(crate) closed_databases: DatabaseSet,
}

/// The part of the marker of an import or a restore that the router needs.
#[derive(Clone, Copy, Deserialize)]
pub(crate) struct Marker {
    operation: Operation,
    state: State,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Import,
    Restore,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Finished,
    #[serde(other)]
    Unfinished,
}

impl Marker {
    pub(crate) const fn is_running_restore(self) -> bool {
        matches!(self.operation, Operation::Restore) && self.is_unfinished()
    }

    pub(crate) const fn is_unfinished(self) -> bool {
        matches!(self.state, State::Unfinished)
    }
}

/// Reports the shards that this router cannot reach, unless a problem in `known` explains that.
pub(super) fn unreachable(facts: &Facts<'_>, known: &[Problem]) -> Option<Problem> {
    let is_starting = facts.status.is_some_and(|it| it.state == ClusterState::Bootstrapping);
    if is_starting || known.iter().any(|problem| problem.kind.is_outage()) {
        return None;
    }
    let shards = named("shard", facts.service.unreachable.iter().map(String::as_str))?;
    let summary = format!("This router cannot reach {shards}.");
    let remedy = "Commands on the affected keys fail. The router's log has the cause, such as the \
                  network, a certificate or the cluster token.";
    let problem = Problem::new(Kind::ShardUnreachable, summary, remedy).with_topic(FAILING_TOPIC);
    Some(problem.with_grace(TRANSITION_GRACE))
}

/// Reports a cluster that is starting or being filled, unless `known` has the details already.
pub(super) fn problems(facts: &Facts<'_>, known: &[Problem]) -> Vec<Problem> {
    let not_ready =
        |cause| Problem::new(Kind::NotReady, "The router is not ready.", sentence(cause));
    let mut problems = Vec::from_iter(facts.service.not_ready.as_deref().map(not_ready));
    if !facts.table.is_restoring {
        let marker = facts.service.marker.filter(|it| it.is_unfinished());
        let databases = Some(facts.service.closed_databases).filter(|it| !it.is_empty());
        problems.extend(databases.map(|it| closed(it, marker)).or_else(|| marker.map(incomplete)));
    } else if known.iter().all(|problem| problem.kind != Kind::Restoring) {
        let summary = "The cluster is being restored from a backup.";
        let remedy = "Commands fail with LOADING until the restore has succeeded.";
        let problem = Problem::new(Kind::Restoring, summary, remedy);
        problems.push(problem.with_command(facts.describe()));
    }
    problems
}

/// Only a restore closes databases without a marker.
fn closed(databases: DatabaseSet, marker: Option<Marker>) -> Problem {
    let operation = marker.map_or(Operation::Restore, |marker| marker.operation);
    let mut problem = incomplete(Marker { operation, state: State::Unfinished });
    let (command, giving_up) = match operation {
        Operation::Import => ("import", "`ringkv import --abandon`"),
        Operation::Restore => ("restore", "FLUSHDB in each"),
    };
    problem.remedy = format!(
        "These databases are closed, and answer LOADING: {databases}. If `ringkv {command}` is no \
         longer running, run the same command again, or give up with {giving_up}."
    );
    problem
}

fn incomplete(marker: Marker) -> Problem {
    let (summary, command) = match marker.operation {
        Operation::Import => ("An import has not finished.", "import"),
        Operation::Restore => ("A restore has not finished.", "restore"),
    };
    let remedy = format!(
        "Some keys may be missing or out of date. If `ringkv {command}` is no longer running, run \
         the same command again."
    );
    Problem::new(Kind::DataIncomplete, summary, remedy)
        .with_topic("an-import-or-restore-has-not-finished")
}

/// Reports recent failures, whatever their cause. Those up to `explained_ms` belong to an outage
/// that is over, so they are only a warning.
pub(super) fn failing_commands(facts: &Facts<'_>, explained_ms: u64) -> Option<Problem> {
    let times = &facts.service.fault_times_ms;
    let streak = times.chunk_by(|a, b| a.abs_diff(*b) <= MAX_FAULT_GAP_MS).next_back()?;
    if streak.last()?.abs_diff(facts.now_ms) > MAX_FAULT_GAP_MS {
        return None;
    }
    let n_unexplained = streak.iter().filter(|at| **at > explained_ms).count();
    let problem = if n_unexplained >= MIN_FAILING_SAMPLES {
        let remedy = "The error replies that clients receive name the cause, such as an overloaded \
                      shard, a stalled handoff or the limit on clients.";
        Problem::new(Kind::CommandsFailing, "Commands keep failing.", remedy)
    } else {
        let remedy = "This is normal after a failover or a restart, and clears by itself.";
        Problem::new(Kind::RecentErrors, "Some commands failed in the last few seconds.", remedy)
    };
    Some(problem.with_topic(FAILING_TOPIC))
}
