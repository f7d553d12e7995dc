//! Pure. Decides which stages run, and when.

use std::fmt;
use std::time::Duration;

use super::stage::{Lane, Level, Stage};

/// The stages that the user asked for.
pub(super) struct Selection<'a> {
    pub(super) level: Level,
    /// If not empty, these replace the stages of the level.
    pub(super) only: &'a [String],
    pub(super) skip: &'a [String],
    pub(super) from: Option<&'a str>,
    /// The changed files, if only the stages that they affect are wanted.
    pub(super) changed: Option<&'a [String]>,
}

impl Selection<'_> {
    /// Returns the selected stages and those that they need, in the order of `table`.
    pub(super) fn apply<'t>(&self, table: &'t [Stage]) -> Vec<&'t Stage> {
        let first = table.iter().position(|stage| Some(stage.name) == self.from).unwrap_or(0);
        let mut selected: Vec<&Stage> = Vec::new();
        for (index, stage) in table.iter().enumerate().rev() {
            let is_in = |names: &[String]| names.iter().any(|name| name == stage.name);
            let is_wanted = match self.only {
                [] => {
                    stage.levels.contains(&self.level)
                        && self.changed.is_none_or(|paths| stage.is_affected_by(paths))
                }
                only => is_in(only),
            };
            let is_needed = selected.iter().any(|later| later.needs.contains(&stage.name));
            if is_needed || (is_wanted && index >= first && !is_in(self.skip)) {
                selected.push(stage);
            }
        }
        selected.reverse();
        selected
    }
}

/// How a stage ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The stage ran. `failure` says why it failed, if it did, and `skips` lists skipped tests.
    /// `cpu` is the CPU time of its processes, apart from daemons.
    Ran { took: Duration, cpu: Duration, failure: Option<String>, skips: Vec<String> },
    /// This machine lacks a prerequisite.
    Skipped(String),
    /// The stage needs the named one, which did not pass.
    Blocked(&'static str),
}

impl Outcome {
    pub(super) const fn is_pass(&self) -> bool {
        matches!(self, Self::Ran { failure: None, .. })
    }

    pub(super) const fn is_failure(&self) -> bool {
        matches!(self, Self::Ran { failure: Some(_), .. } | Self::Blocked(_))
    }

    /// Turns a pass with skipped tests into a failure.
    pub(super) fn forbid_skips(mut self) -> Self {
        if let Self::Ran { failure, skips, .. } = &mut self
            && !skips.is_empty()
        {
            failure.get_or_insert_with(|| "--ci may not skip any test".to_owned());
        }
        self
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ran { took, cpu, failure, skips } => {
                let verdict = if failure.is_some() { "FAILED" } else { "passed" };
                write!(f, "{verdict} in {} s (CPU {} s)", took.as_secs(), cpu.as_secs())?;
                if skips.is_empty() { Ok(()) } else { write!(f, ", {} skipped", skips.len()) }
            }
            Self::Skipped(reason) => write!(f, "skipped: {reason}"),
            Self::Blocked(need) => write!(f, "NOT RUN, because {need} did not pass"),
        }
    }
}

enum State {
    Pending,
    Running,
    Ended(Outcome),
}

/// The progress of one run of the suite.
pub(super) struct Schedule<'t>(Vec<(&'t Stage, State)>);

impl<'t> Schedule<'t> {
    pub(super) fn new(stages: &[&'t Stage]) -> Self {
        Self(stages.iter().map(|stage| (*stage, State::Pending)).collect())
    }

    /// Returns a stage that can start now, and marks it as running.
    pub(super) fn start_next(&mut self) -> Option<&'t Stage> {
        let stage = self.ready(Lane::Background).or_else(|| self.ready(Lane::Foreground))?;
        self.set(stage.name, State::Running);
        Some(stage)
    }

    /// Like [`Self::start_next`], for a stage that can run while prerequisites are being installed.
    pub(super) fn start_early(&mut self) -> Option<&'t Stage> {
        let stage = self.ready(Lane::Background).filter(|stage| stage.prepare.is_none())?;
        self.set(stage.name, State::Running);
        Some(stage)
    }

    /// The first unfinished stage of a lane, unless it is running or waits for the other lane.
    fn ready(&self, lane: Lane) -> Option<&'t Stage> {
        let unfinished = || self.0.iter().filter(|(_, state)| !matches!(state, State::Ended(_)));
        let (stage, state) = unfinished().find(|(stage, _)| stage.lane == lane)?;
        let must_wait = unfinished().any(|(other, _)| stage.needs.contains(&other.name));
        (matches!(state, State::Pending) && !must_wait).then_some(stage)
    }

    /// Records an outcome. Unless it is a pass, the stages that need this one are blocked.
    pub(super) fn finish(&mut self, name: &'static str, outcome: Outcome) {
        let is_pass = outcome.is_pass();
        self.set(name, State::Ended(outcome));
        let is_dependent = |(stage, state): &&(&Stage, State)| {
            matches!(state, State::Pending) && stage.needs.contains(&name)
        };
        while !is_pass && let Some((stage, _)) = self.0.iter().find(is_dependent) {
            self.finish(stage.name, Outcome::Blocked(name));
        }
    }

    fn set(&mut self, name: &str, new: State) {
        if let Some((_, state)) = self.0.iter_mut().find(|(stage, _)| stage.name == name) {
            *state = new;
        }
    }

    /// The stages that have ended, in the order of the table.
    pub(super) fn outcomes(&self) -> Vec<(&'static str, &Outcome)> {
        let ended = self.0.iter().filter_map(|(stage, state)| match state {
            State::Ended(outcome) => Some((stage.name, outcome)),
            State::Pending | State::Running => None,
        });
        ended.collect()
    }
}
