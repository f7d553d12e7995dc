//! Shell. Checks that test name filters select at least one test. `cargo test` succeeds if a filter
//! matches nothing, so a renamed test would otherwise drop out of a stage unnoticed.

use std::process::{Command, Stdio};

use anyhow::bail;
use stages::processes::output_of;
use stages::root;

/// Builds the tests that a `cargo test` command selects, and fails if a filter matches none of
/// them. The first flag in `filters` and everything after it are for the test harness, and are
/// ignored.
pub(crate) fn require_matches(
    mut cargo_test: Command,
    filters: &[impl AsRef<str>],
) -> anyhow::Result<()> {
    cargo_test.args(["--", "--list"]).current_dir(root()).stderr(Stdio::inherit());
    match first_unmatched(&output_of(&mut cargo_test)?, filters) {
        Some(filter) => bail!("no test name contains `{filter}`"),
        None => Ok(()),
    }
}

fn first_unmatched<'a>(list: &str, filters: &'a [impl AsRef<str>]) -> Option<&'a str> {
    let names: Vec<&str> = list.lines().filter_map(|line| line.strip_suffix(": test")).collect();
    let filters = filters.iter().map(AsRef::<str>::as_ref);
    filters
        .take_while(|filter| !filter.starts_with('-'))
        .find(|filter| !names.iter().any(|name| name.contains(*filter)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_filter_must_match_a_listed_test() {
        let list = "drain::one_node: test\nscaling::up: test\n\n2 tests, 0 benchmarks\n";
        assert_eq!(first_unmatched(list, &["drain::", "up"]), None);
        assert_eq!(first_unmatched(list, &["drain", "down"]), Some("down"));
        assert_eq!(first_unmatched(list, &["benchmarks"]), Some("benchmarks"));
        assert_eq!(first_unmatched(list, &["drain", "--test-threads", "1"]), None);
    }
}
