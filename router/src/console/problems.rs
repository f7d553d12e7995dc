//! Pure. Describes what is wrong with a cluster, and what to do about it.
//!
//! Each cause yields one problem. Shards and replicas are briefly unavailable whenever a cluster
//! starts or changes, so such problems have a grace period, which [`Onsets`] enforces.

use std::collections::BTreeMap;
use std::time::Duration;

use rebalance::Status;
use serde::Serialize;

use crate::routing::table::Table;

mod keys;
mod security;
mod shards;

pub(crate) use self::security::{Certificate, Credentials};

/// How long a problem must last if it may be a normal part of a startup or a change.
const TRANSITION_GRACE: Duration = Duration::from_secs(5);
/// How long after the router's start the rest of the cluster may still be starting.
const MAX_STARTUP_TIME: Duration = Duration::from_secs(30);
/// The number of names that a sentence lists before it counts the rest.
const MAX_NAMES: usize = 4;

/// Something that needs a person's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Problem {
    pub(crate) severity: Severity,
    /// What is wrong. It identifies a problem that has a grace period, so it must then be stable.
    pub(crate) summary: String,
    pub(crate) remedy: String,
    pub(crate) command: Option<String>,
    /// An anchor in docs/troubleshooting.md.
    pub(crate) topic: Option<&'static str>,
    /// How long the problem must last before it is reported.
    #[serde(skip)]
    pub(crate) grace: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Commands are failing, or data is at risk.
    Critical,
    Warning,
}

impl Problem {
    pub(crate) fn new(
        severity: Severity,
        summary: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let (summary, remedy) = (summary.into(), remedy.into());
        Self { severity, summary, remedy, command: None, topic: None, grace: Duration::ZERO }
    }

    pub(crate) fn with_command(self, command: impl Into<Option<String>>) -> Self {
        Self { command: command.into(), ..self }
    }

    pub(crate) fn with_topic(self, topic: &'static str) -> Self {
        Self { topic: Some(topic), ..self }
    }

    pub(crate) fn with_grace(self, grace: Duration) -> Self {
        Self { grace, ..self }
    }
}

/// Everything that problems are derived from.
pub(crate) struct Facts<'a> {
    /// `None` if the status cannot be obtained.
    pub(crate) status: Option<&'a Status>,
    pub(crate) table: &'a Table,
    pub(crate) kubernetes: Option<Kubernetes>,
    pub(crate) credentials: Credentials,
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
pub(crate) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut problems = match facts.status {
        Some(status) => shards::problems(facts, status),
        None => vec![missing_status(facts)],
    };
    problems.extend(facts.kubernetes.iter().flat_map(|cluster| cluster.problems.clone()));
    problems.extend(security::problems(facts));
    problems.extend(facts.status.into_iter().flat_map(keys::problems));
    problems.sort_by_key(|problem| problem.severity);
    problems
}

fn missing_status(facts: &Facts<'_>) -> Problem {
    let summary = facts.either(
        "The coordinator is not responding.",
        "This router could not poll the shards in time.",
    );
    let remedy = facts.either(
        "Keys are still served, but the cluster cannot scale or fail over. Check that `ringkv \
         local` is running, and restart it if necessary.",
        "Check the router's log, and whether it is short of CPU.",
    );
    let grace = if facts.is_starting() { TRANSITION_GRACE } else { Duration::ZERO };
    Problem::new(Severity::Warning, summary, remedy).with_grace(grace)
}

/// When each current problem was first seen, by summary.
#[derive(Default)]
pub(crate) struct Onsets(BTreeMap<String, Duration>);

impl Onsets {
    /// Records the current problems, and returns those that have outlasted their grace periods.
    /// `now` is monotonic time.
    pub(crate) fn lasting(&mut self, now: Duration, mut problems: Vec<Problem>) -> Vec<Problem> {
        let before = std::mem::take(&mut self.0);
        problems.retain(|problem| {
            let onset = before.get(&problem.summary).copied().unwrap_or(now);
            self.0.insert(problem.summary.clone(), onset);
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
