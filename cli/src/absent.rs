//! Pure. Placeholders for features that this build omits. They explain how to get a full build.

use std::ffi::OsString;
#[cfg(not(feature = "kubernetes"))]
use std::str::FromStr;

use clap::Args;

use crate::failure::Failure;

const REMEDY: &str = "this build omits that feature; for a full build, run \
    `cargo install --locked --profile dist --path cli`";

/// Not included in this build
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct AbsentArgs {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    _given: Vec<OsString>,
}

#[cfg(not(feature = "kubernetes"))]
pub(crate) type CrdArgs = AbsentArgs;
#[cfg(not(feature = "kubernetes"))]
pub(crate) type OperatorArgs = AbsentArgs;
#[cfg(not(feature = "plot"))]
pub(crate) type PlotArgs = AbsentArgs;

pub(crate) fn run<A>(_: A) -> Result<(), Failure> {
    Err(Failure::usage(REMEDY))
}

/// Fails if the binary runs as the kubectl plugin.
#[cfg(not(feature = "kubernetes"))]
pub(crate) fn run_as(program: &std::ffi::OsStr) -> Option<Result<u8, Failure>> {
    let is_plugin = program == crate::PLUGIN_NAME || program == crate::COMPLETER_NAME;
    let text = format!("the kubectl plugin needs the feature `kubernetes`, but {REMEDY}");
    is_plugin.then(|| Err(Failure::usage(text)))
}

/// An uninhabited stand-in for the name of a KvCluster. Parsing one always fails.
#[cfg(not(feature = "kubernetes"))]
#[derive(Clone, Debug)]
pub(crate) enum ClusterName {}

#[cfg(not(feature = "kubernetes"))]
impl FromStr for ClusterName {
    type Err = &'static str;

    fn from_str(_: &str) -> Result<Self, Self::Err> {
        Err(REMEDY)
    }
}

#[cfg(not(feature = "kubernetes"))]
impl From<ClusterName> for kvnode::RingSource {
    fn from(cluster: ClusterName) -> Self {
        match cluster {}
    }
}

#[cfg(not(feature = "kubernetes"))]
impl From<ClusterName> for router::Source {
    fn from(cluster: ClusterName) -> Self {
        match cluster {}
    }
}
