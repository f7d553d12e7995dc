//! Pure. Compares the results of a third-party test suite with a list of expected failures.
//!
//! In the list, a line that starts with `#` gives a reason, and the lines below it name tests. A
//! test that fails only against some targets has them in front of it, as in `[Sharded Shard] name`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::ensure;

use crate::Target;

/// Whether each test passed, by name.
pub(crate) type Results = BTreeMap<String, bool>;

/// Checks the results against the list. The error says which lines of the file at `path` to fix.
pub(crate) fn check(
    path: &str,
    list: &str,
    target: Target,
    results: &Results,
) -> anyhow::Result<()> {
    let passed = results.values().filter(|passed| **passed).count();
    println!("    {passed} tests passed, {} failed", results.len() - passed);
    let mut lines = BTreeMap::new();
    let mut has_reason = false;
    for (line, text) in (1..).zip(list.lines()) {
        match text.trim() {
            "" => has_reason = false,
            reason if reason.starts_with('#') => has_reason = true,
            entry => {
                ensure!(has_reason, "{path}:{line}: no reason is given above this test");
                let Some(name) = name_for(target, entry) else { continue };
                ensure!(lines.insert(name, line).is_none(), "{path}:{line}: duplicate entry");
            }
        }
    }
    let mut report = String::new();
    for (name, _) in results.iter().filter(|(_, passed)| !**passed) {
        if lines.remove(name.as_str()).is_none() {
            let _ = writeln!(report, "  unexpected failure: {name}");
        }
    }
    for (name, line) in lines {
        let what = if results.contains_key(name) { "passes" } else { "did not run" };
        let _ = writeln!(report, "  {what}, so delete {path}:{line}: {name}");
    }
    ensure!(report.is_empty(), "the results differ from {path}:\n{report}");
    Ok(())
}

/// Returns the name of an entry's test, unless the entry is for other targets.
fn name_for(target: Target, entry: &str) -> Option<&str> {
    let Some((targets, name)) = entry.strip_prefix('[').and_then(|rest| rest.split_once("] "))
    else {
        return Some(entry);
    };
    targets.split(' ').any(|listed| listed == format!("{target:?}")).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str =
        "# It is not there.\nfirst\nsecond one\n\n# By design.\n[Shard] third\n[Sharded] more\n";

    fn error_of(list: &str, results: &[(&str, bool)]) -> String {
        let results = results.iter().map(|(name, passed)| ((*name).to_owned(), *passed)).collect();
        check("list", list, Target::Shard, &results)
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn reports_every_difference_from_the_list() {
        let as_listed = [("first", false), ("second one", false), ("third", false), ("more", true)];
        assert_eq!(error_of(LIST, &as_listed), "");
        let new = [&as_listed[..3], &[("more", false)]].concat();
        assert!(error_of(LIST, &new).contains("unexpected failure: more"));
        let fixed = [&as_listed[..2], &[("third", true)]].concat();
        assert!(error_of(LIST, &fixed).contains("passes, so delete list:6: third"));
        assert!(error_of(LIST, &as_listed[1..]).contains("did not run, so delete list:2: first"));
        assert!(error_of("first\n", &as_listed[..1]).contains("list:1: no reason"));
        assert!(error_of("# Why.\nfirst\nfirst\n", &as_listed[..1]).contains("list:3: duplicate"));
        assert!(error_of("# Why.\n\nfirst\n", &as_listed[..1]).contains("list:3: no reason"));
    }
}
