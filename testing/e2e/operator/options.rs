//! Pure. The command-line options, which select the cases to run.

use std::num::NonZeroUsize;

use clap::Parser;

use crate::workflow::{Case, WORKFLOWS, Workflow};

/// The unreplicated workflows that run by default.
const SHORT: [&str; 3] = ["create", "3-to-5", "5-to-3"];

/// Test the operator under faults. By default, runs a subset of the faults in three unreplicated
/// workflows, and a sample of the crashes in each replicated workflow.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask operator-faults")]
pub(crate) struct Options {
    /// Cases to run, such as 3-to-5/crash-before.3, image-roll/late.pods.2 or delete/none
    #[arg(value_name = "CASE")]
    pub(crate) cases: Vec<Case>,
    /// Run every fault of this workflow; may be repeated
    #[arg(long = "workflow", value_name = "NAME")]
    whole: Vec<Case>,
    /// Run every fault of every workflow
    #[arg(long)]
    all: bool,
    /// With --workflow or --all: only crash the operator, before and after every write request
    #[arg(long)]
    pub(crate) crashes: bool,
    /// Seed for sampling the crashes
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,
    /// Restart an operator with ten clusters N times, and also test restarts on settled clusters
    #[arg(long, value_name = "N")]
    pub(crate) restarts: Option<usize>,
    /// Instead of testing, benchmark one cluster-wide operator with N clusters
    #[arg(long, value_name = "N", exclusive = true)]
    pub(crate) scale: Option<NonZeroUsize>,
    /// Instead of injecting faults, change and revert every field of the spec, or the named ones
    #[arg(long, value_name = "FIELD", num_args = 0..)]
    pub(crate) sweep: Option<Vec<String>>,
    /// Instead of injecting faults, run a drill such as replicated/delete/secrets/demo-auth, a
    /// group such as replicated/delete or quota, or all; may be repeated
    #[arg(long = "drill", value_name = "NAME")]
    #[arg(conflicts_with_all = ["cases", "whole", "all", "restarts", "sweep"])]
    pub(crate) drills: Vec<String>,
}

impl Options {
    /// Whether to run every fault of the selected workflows.
    pub(crate) fn is_exhaustive(&self) -> bool {
        self.all || !self.whole.is_empty()
    }

    /// The selected workflows, ordered so that each can start from the result of an earlier one.
    pub(crate) fn workflows(&self) -> impl Iterator<Item = &'static Workflow> {
        let named = self.cases.iter().chain(&self.whole).map(|case| case.workflow.name);
        let names: Vec<&str> = named.collect();
        WORKFLOWS.iter().filter(move |one| match names[..] {
            [] if self.all => true,
            [] if self.sweep.is_some() => one.name == "create",
            [] if self.restarts.is_some() => false,
            [] => SHORT.contains(&one.name) || one.is_replicated(),
            _ => names.contains(&one.name),
        })
    }
}
