//! Pure. Describes what is wrong with a cluster, and what to do about it.
//!
//! Each cause yields one problem. Shards and replicas are briefly unavailable whenever a cluster
//! starts or changes, so such problems have a grace period, which [`Onsets`] enforces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rebalance::Status;
pub(crate) use shard_api::health::{Kind, Problem};

use crate::routing::table::Table;

mod capacity;
mod gray_failures;
mod keys;
mod security;
mod service;
mod shards;
mod workload;

pub(crate) use self::security::{Certificate, Credentials};
pub(crate) use self::service::{Marker, Service};
pub(crate) use self::workload::Workloads;

/// How long a problem must last if it may be a normal part of a startup or a change.
const TRANSITION_GRACE: Duration = Duration::from_secs(5);
/// How long after the router's start the rest of the cluster may still be starting.
const MAX_STARTUP_TIME: Duration = Duration::from_secs(30);
/// The number of names that a sentence lists before it counts the rest.
const MAX_NAMES: usize = 4;

/// Everything that problems are derived from.
pub(crate) struct Facts<'a> {
    /// `None` if the status cannot be obtained.
    pub(crate) status: Option<&'a Status>,
    pub(crate) table: &'a Table,
    pub(crate) kubernetes: Option<Kubernetes>,
    pub(crate) credentials: Credentials,
    pub(crate) service: Service,
    /// The router's URL, for `ringkv` commands.
    pub(crate) url: &'a str,
    pub(crate) uptime: Duration,
    pub(crate) now_ms: u64,
}

/// The additional facts about a cluster on Kubernetes.
#[derive(Default)]
#[cfg_attr(not(feature = "kubernetes"), allow(dead_code))]
pub(crate) struct Kubernetes {
    pub(crate) name: String,
    pub(crate) namespace: String,
    /// The command that accepts the loss of a shard's volume or quorum, by shard.
    pub(crate) loss_commands: BTreeMap<String, String>,
    /// The problems that only the operator can see.
    pub(crate) problems: Vec<Problem>,
    /// Whether those include the expiry of the clients' CA.
    pub(crate) reports_client_ca: bool,
}

impl Facts<'_> {
    /// A kubectl command in the cluster's namespace, or `None` for a local cluster.
    fn kubectl(&self, arguments: &str) -> Option<String> {
        self.kubernetes
            .as_ref()
            .map(|cluster| format!("kubectl {arguments} -n {}", cluster.namespace))
    }

    /// The kubectl command that shows the KvCluster's conditions and events.
    fn describe(&self) -> Option<String> {
        self.kubectl(&format!("describe kvcluster/{}", self.kubernetes.as_ref()?.name))
    }

    /// Chooses the wording for this platform.
    fn either<'t>(&self, local: &'t str, kubernetes: &'t str) -> &'t str {
        if self.kubernetes.is_some() { kubernetes } else { local }
    }

    fn is_starting(&self) -> bool {
        self.uptime < MAX_STARTUP_TIME
    }
}

/// Lists the current problems, most severe first, regardless of their grace periods.
#[inline]
fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut problems = match facts.status {
        Some(status) => shards::problems(facts, status),
        None => vec![missing_status(facts)],
    };
    problems.extend(service::unreachable(facts, &problems));
    problems.extend(capacity::problems(facts));
    problems.extend(facts.kubernetes.iter().flat_map(|cluster| cluster.problems.clone()));
    problems.extend(service::problems(facts, &problems));
    problems.extend(workload::problems(facts));
    problems.extend(gray_failures::problems(facts));
    problems.extend(security::problems(facts));
    problems.extend(facts.status.into_iter().flat_map(keys::problems));
    problems.extend(facts.service.most_contended.as_ref().and_then(keys::contention));
    problems.sort_by_key(|problem| problem.severity);
    problems
}

fn missing_status(facts: &Facts<'_>) -> Problem {
    let summary = facts.either(
        "The coordinator is not responding.",
        "This router could not poll the shards in time.",
    );
    let remedy = facts.either(
        "Without it, the cluster cannot scale or fail over. Check that `ringkv local` is running, \
         and restart it if necessary.",
        "Check the router's log, and whether it is short of CPU.",
    );
    let grace = if facts.is_starting() { TRANSITION_GRACE } else { Duration::ZERO };
    Problem::new(Kind::CoordinatorDown, summary, remedy).with_grace(grace)
}

/// Derives the list of problems from the facts, and from how long they have lasted.
#[derive(Default)]
pub(crate) struct Tracker {
    onsets: Onsets,
    /// When the list last had an outage with a known cause, in Unix milliseconds.
    explained_ms: u64,
}

impl Tracker {
    /// Returns the problems to report now, most severe first. Call it every few seconds.
    pub(crate) fn update(&mut self, facts: &Facts<'_>) -> Vec<Problem> {
        let mut problems = self.onsets.lasting(facts.uptime, problems(facts));
        // The wall clock may have been set back.
        self.explained_ms = self.explained_ms.min(facts.now_ms);
        if problems.iter().any(|problem| problem.kind.is_outage()) {
            self.explained_ms = facts.now_ms;
        } else {
            problems.extend(service::failing_commands(facts, self.explained_ms));
            problems.sort_by_key(|problem| problem.severity);
        }
        problems
    }
}

/// When each current problem was first seen, by summary. Outages share the entry `None`.
#[derive(Default)]
struct Onsets(BTreeMap<Option<String>, Duration>);

impl Onsets {
    /// Records the current problems, and returns those that have outlasted their grace periods.
    /// `now` is monotonic time.
    fn lasting(&mut self, now: Duration, mut problems: Vec<Problem>) -> Vec<Problem> {
        let before = std::mem::take(&mut self.0);
        problems.retain(|problem| {
            // An outage that spreads, or whose symptom changes, gets no new grace period. The
            // advice to accept a loss always does.
            let is_shared = problem.kind.is_outage()
                && problem.kind != Kind::DataLost
                && !problem.grace.is_zero();
            let identity = (!is_shared).then(|| problem.summary.clone());
            let onset = before.get(&identity).copied().unwrap_or(now);
            self.0.insert(identity, onset);
            now.saturating_sub(onset) >= problem.grace
        });
        problems
    }
}

/// Joins names for a sentence, as in `a, b and c`.
fn list(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [name] => (*name).to_owned(),
        [others @ .., last] if names.len() <= MAX_NAMES => {
            format!("{} and {last}", others.join(", "))
        }
        _ => {
            let (listed, rest) = names.split_at(MAX_NAMES - 1);
            format!("{} and {} others", listed.join(", "), rest.len())
        }
    }
}

/// Names these shards or hosts, if there are any, as in `host a` or `hosts a and b`.
fn named<'a>(noun: &str, names: impl Iterator<Item = &'a str>) -> Option<String> {
    let names = Vec::from_iter(names.collect::<BTreeSet<_>>());
    let plural = if names.len() == 1 { "" } else { "s" };
    (!names.is_empty()).then(|| format!("{noun}{plural} {}", list(&names)))
}

/// Turns a log-style message into a sentence. A leading name, such as `kv-0` or `spec.tls`, is not
/// capitalized.
pub(crate) fn sentence(message: &str) -> String {
    let mut text = message.trim().trim_end_matches('.').to_owned();
    let is_word = |word: &str| word.bytes().all(|byte| byte.is_ascii_lowercase());
    if text.split(' ').next().is_some_and(is_word)
        && let Some(initial) = text.get_mut(..1)
    {
        initial.make_ascii_uppercase();
    }
    text + "."
}

#[cfg(test)]
pub(crate) mod tests;
