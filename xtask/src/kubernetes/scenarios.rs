//! Shell. Selects the scenarios, and builds the command that runs them.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use clap::Args;
use stages::Options;

use super::releases::{RELEASES, Release};
use crate::filters;

/// The cargo arguments that select the test program.
const SUITE: [&str; 2] = ["--test", "kubernetes"];
/// The only scenario that `--ci` runs: the steps of the README and of the guide that continues it.
const README_SCENARIO: &str = "the_readme_is_true";
/// Substrings of the names of the scenarios that a pull request must pass.
const MAIN_SCENARIOS: [&str; 7] = [
    README_SCENARIO,
    "three_five_two_four",
    "a_minimal_manifest",
    "charts_are_clean",
    "monitoring::definitions",
    "nodes_die",
    "tls_is_switched_on",
];

/// The test that runs Prometheus, as a path within the `scenarios` module.
const PROMETHEUS_SCENARIO: &str = "monitoring::scraping::prometheus_has_data_for_every_query";

#[derive(Debug, Default, Args)]
pub(super) struct Scenarios {
    /// Run only the scenarios whose names contain one of these
    filters: Vec<String>,
    /// Run the scenarios at full size, one at a time, and fail if they are slow
    #[arg(long)]
    pub(super) long: bool,
    /// Test this ringkv binary instead of building one
    #[arg(long, value_name = "FILE", value_parser = |path: &str| std::fs::canonicalize(path))]
    pub(super) program: Option<PathBuf>,
}

impl Scenarios {
    /// Unless there are filters or this is a full run, selects the main scenarios, or in CI only
    /// that of the README.
    pub(super) fn or_main(mut self, options: Options) -> Self {
        if self.filters.is_empty() && !options.full {
            let names: &[&str] = if options.ci { &[README_SCENARIO] } else { &MAIN_SCENARIOS };
            self.filters = names.iter().copied().map(str::to_owned).collect();
        }
        self
    }

    /// The releases that the selected scenarios upgrade from.
    pub(super) fn releases(&self) -> impl Iterator<Item = Release> {
        RELEASES.into_iter().filter(|it| {
            (self.long || !it.needs_long) && it.scenarios.iter().any(|test| self.contains(test))
        })
    }

    pub(super) fn is_only_readme(&self) -> bool {
        self.filters == [README_SCENARIO]
    }

    pub(super) fn need_prometheus(&self) -> bool {
        self.contains(PROMETHEUS_SCENARIO)
    }

    /// Whether a test is selected, given as a path within the `scenarios` module.
    fn contains(&self, scenario: &str) -> bool {
        let test = format!("scenarios::{scenario}");
        self.filters.is_empty() || self.filters.iter().any(|filter| test.contains(filter))
    }

    /// The binary under test.
    pub(super) fn ringkv(&self, options: Options) -> PathBuf {
        self.program.clone().unwrap_or_else(|| options.build.program("ringkv"))
    }

    /// Builds the test program, and fails if a filter matches no scenario.
    pub(super) fn build(&self, options: Options) -> anyhow::Result<()> {
        let mut names = RELEASES.map(|release| release.scenarios).concat();
        names.push(PROMETHEUS_SCENARIO);
        names.extend(self.filters.iter().map(String::as_str));
        filters::require_matches(options.build.tests(options, &SUITE), &names)
    }

    /// Returns the command that runs the scenarios. The caller adds the cluster.
    pub(super) fn command(&self, options: Options) -> anyhow::Result<Command> {
        let threads = if self.long { "--test-threads=1" } else { "--test-threads=3" };
        let mut tests = options.build.tests(options, &SUITE);
        tests.args(["--", "--nocapture", threads]).args(&self.filters);
        if !self.long && self.filters.is_empty() {
            for release in RELEASES.iter().filter(|release| release.needs_long) {
                tests.args(release.scenarios.iter().flat_map(|test| ["--skip", test]));
            }
        }
        tests.env("RINGKV_LONG", if self.long { "1" } else { "0" });
        tests.env("RINGKV_BIN", self.ringkv(options)).env("XTASK", env::current_exe()?);
        // These allow the scenarios to kill nodes, so they must never be inherited.
        tests.env_remove("RINGKV_TEST_CLUSTER").env_remove("RINGKV_KIND_CLUSTER");
        Ok(tests)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_releases_of_selected_scenarios_are_built() {
        let needed = |filters: &str, long, options| {
            let filters = filters.split_whitespace().map(str::to_owned).collect();
            let scenarios = Scenarios { filters, long, program: None }.or_main(options);
            scenarios.releases().map(|release| release.name).collect::<Vec<_>>()
        };
        assert_eq!(needed("", false, Options::full()), ["older", "previous"]);
        assert_eq!(needed("drain upgraded", false, Options::default()), ["previous"]);
        assert_eq!(
            needed("replication::", true, Options::full()),
            ["first", "second", "older", "previous"]
        );
        assert!(needed("", false, Options::default()).is_empty());
    }
}
