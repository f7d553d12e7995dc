//! Pure. The definition of a stage of the test suite.

use std::fmt;
use std::time::Duration;

use stages::{Build, Options, Report};

use super::area::Area;

/// These limits only end a stage that hangs. They are several times what the longest stage takes.
const TIMEOUT: Duration = Duration::from_hours(1);
const FULL_TIMEOUT: Duration = Duration::from_hours(4);

/// How much of the suite a run selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Level {
    Quick,
    Default,
    Ci,
    All,
    Full,
}

/// Each lane runs one stage at a time, so stages with deadlines never compete with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Foreground,
    /// For stages that have no deadlines and do not build in `target/debug`. They use the CPU time
    /// that the foreground leaves idle.
    Background,
}

impl Lane {
    pub(super) const fn niceness(self) -> &'static str {
        match self {
            Self::Foreground => "0",
            Self::Background => "19",
        }
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Foreground => "foreground",
            Self::Background => "background",
        })
    }
}

type Prepare = fn(Options) -> anyhow::Result<()>;
type Run = fn(&mut Report, Options) -> anyhow::Result<()>;

/// A part of the suite that passes or fails by itself.
pub(super) struct Stage {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    /// The levels that select it. A build has none, and runs whenever another stage needs it.
    pub(super) levels: &'static [Level],
    pub(super) lane: Lane,
    /// The earlier stages that must have passed.
    pub(super) needs: &'static [&'static str],
    /// The smallest build of `ringkv` with which it can run.
    pub(super) build: Build,
    /// The areas whose changes can affect it, if not all can.
    pub(super) areas: Option<&'static [Area]>,
    /// Checks the stage's prerequisites, and installs them if the options allow it.
    pub(super) prepare: Option<Prepare>,
    pub(super) run: Run,
}

impl Stage {
    pub(super) const fn new(name: &'static str, levels: &'static [Level], run: Run) -> Self {
        Self {
            name,
            about: "",
            levels,
            lane: Lane::Foreground,
            needs: &[],
            build: Build::Minimal,
            areas: None,
            prepare: None,
            run,
        }
    }

    pub(super) const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    pub(super) const fn needs(self, needs: &'static [&'static str]) -> Self {
        Self { needs, ..self }
    }

    pub(super) const fn build(self, build: Build) -> Self {
        Self { build, ..self }
    }

    pub(super) const fn covers(self, areas: &'static [Area]) -> Self {
        Self { areas: Some(areas), ..self }
    }

    pub(super) const fn prepare(self, prepare: Prepare) -> Self {
        Self { prepare: Some(prepare), ..self }
    }

    pub(super) const fn in_background(self) -> Self {
        Self { lane: Lane::Background, ..self }
    }

    /// Whether a change of these files can change the stage's result.
    pub(super) fn is_affected_by(&self, paths: &[String]) -> bool {
        self.areas.is_none_or(|areas| {
            paths.iter().any(|path| Area::of(path).is_none_or(|area| areas.contains(&area)))
        })
    }

    /// A stage in the background may get no CPU time for as long as the foreground is busy.
    pub(super) fn timeout(&self, options: Options) -> Duration {
        if options.full || self.lane == Lane::Background { FULL_TIMEOUT } else { TIMEOUT }
    }
}
