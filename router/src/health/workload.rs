//! Pure. Problems that one user's long requests cause for the others, and aborted scripts.

use std::collections::BTreeMap;

use router_protocol::workload::{Culprit, Workload};

use super::{Facts, Kind, Problem};

const TOPIC: &str = "commands-are-slow";
const ABORTS_TOPIC: &str = "scripts-are-aborted";

/// What delays requests on the shards and on this router, and what they have aborted.
#[derive(Clone, Default)]
pub(crate) struct Workloads {
    pub(crate) shards: BTreeMap<String, Workload>,
    pub(crate) router: Workload,
    /// The names of the users, by their IDs. It may be empty if there is nothing to report.
    pub(crate) user_names: BTreeMap<u32, String>,
}

impl Workloads {
    fn describe(&self, Culprit { user, request }: &Culprit) -> String {
        match self.user_names.get(user) {
            Some(name) => format!("{request} of user {name}"),
            None => request.clone(),
        }
    }
}

/// Only the remedies name users and scripts, because the summaries need no login.
pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let workloads = &facts.service.workloads;
    let mut problems = Vec::new();
    for (shard, workload) in &workloads.shards {
        let Some(culprit) = &workload.blocked_by else { continue };
        let summary = format!("Long scripts or commands are blocking shard {shard}.");
        let remedy = format!(
            "The cause is {}. Other commands on that shard wait for it. On a new connection, \
             SCRIPT KILL aborts a script, and CLIENT KILL USER also drops the user's queued \
             commands.",
            workloads.describe(culprit)
        );
        problems.push(Problem::new(Kind::ShardBlocked, summary, remedy).with_topic(TOPIC));
    }
    let all = workloads.shards.values().chain([&workloads.router]);
    let aborted = Vec::from_iter(all.clone().filter_map(|it| it.aborted.as_ref()));
    let mut limited =
        Vec::from_iter(all.flat_map(|it| &it.limited).map(|it| workloads.describe(it)));
    limited.sort_unstable();
    limited.dedup();
    if !limited.is_empty() {
        let summary = "Scripts that timed out or were killed have a shorter time limit for now.";
        let remedy = format!(
            "The cause is {}. Fix the script, or stop the application that calls it.",
            super::list(&Vec::from_iter(limited.iter().map(String::as_str)))
        );
        problems.push(Problem::new(Kind::ScriptsLimited, summary, remedy).with_topic(TOPIC));
    }
    if let Some(example) = aborted.iter().max_by_key(|it| it.count) {
        let summary = match aborted.iter().fold(0, |sum, it| it.count.saturating_add(sum)) {
            1 => "1 script was aborted recently.".to_owned(),
            count => format!("{count} scripts were aborted recently."),
        };
        let remedy = format!(
            "They changed nothing, and their libraries may hide the error. For example, {} got \
             \"{}\".",
            workloads.describe(&example.latest),
            example.error
        );
        problems.push(Problem::new(Kind::ScriptsAborted, summary, remedy).with_topic(ABORTS_TOPIC));
    }
    problems
}
