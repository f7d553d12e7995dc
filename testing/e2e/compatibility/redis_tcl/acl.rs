//! Shell. Runs the ACL tests of Redis 7.0. They expect a new server for each block, so each block
//! gets a cluster with the users that it configures.

use std::fs;
use std::path::Path;

use anyhow::ensure;

use super::{SOURCES, copy, run_unit};
use crate::expected::{Results, check};
use crate::{OPEN_DEFAULT_USER, Target, directory_or_skip, with_users};

/// Each unit with its patches (old text, new text), which keep the rest of a test running.
const UNITS: [(&str, &[(&str, &str)]); 2] = [
    // A refusal names its channel or key, where Redis says "one of the channels".
    ("unit/acl", &[("*NOPERM*channels*", "*NOPERM*channel*")]),
    (
        "unit/acl-v2",
        &[
            ("*NOPERM*keys*", "*NOPERM*key*"),
            // An error does not quote a rule, which may be a password, and ends with a remedy.
            ("modifier '(*)*", "modifier*"),
            ("\"*ERR*Syntax error\" $err", "\"*ERR*Syntax error*\" $err"),
        ],
    ),
];
/// ringkv has no MIGRATE, so these lines are dropped from a test that also covers other commands.
const DROPPED_LINES: &str = "DRYRUN command-test MIGRATE";
/// The tests of other units that create users.
const SINGLE_TESTS: [(&str, &str); 2] =
    [("unit/other", "RESET clears authenticated state"), ("unit/scripting", "Script ACL check")];

#[test]
fn redis_tcl_with_users() -> anyhow::Result<()> {
    let Some(sources) = directory_or_skip(SOURCES) else { return Ok(()) };
    let directory = copy(&sources)?;
    let directory = directory.path();
    let mut results = Results::new();
    for (unit, patches) in UNITS {
        let path = directory.join(format!("tests/{unit}.tcl"));
        let text = patch(&fs::read_to_string(&path)?, patches)?;
        let blocks = text.split_inclusive("\n}\n").filter(|block| block.contains("start_server"));
        for block in blocks {
            fs::write(&path, block)?;
            let users = users_of(block, &directory.join("tests/assets"))?;
            with_users(&users, |address| run_unit(directory, address, unit, &[], &mut results))?;
        }
    }
    with_users(OPEN_DEFAULT_USER, |address| {
        SINGLE_TESTS.into_iter().try_for_each(|(unit, test)| {
            run_unit(directory, address, unit, &["--only", test], &mut results)
        })
    })?;
    let list = include_str!("../redis_tcl_acl_failures.txt");
    check("testing/e2e/compatibility/redis_tcl_acl_failures.txt", list, Target::Sharded, &results)
}

fn patch(text: &str, patches: &[(&str, &str)]) -> anyhow::Result<String> {
    let lines = text.split_inclusive('\n').filter(|line| !line.contains(DROPPED_LINES));
    let text = lines.collect::<String>().replace("external:skip", "");
    patches.iter().try_fold(text, |text, (old, new)| {
        ensure!(text.contains(old), "the suite no longer has `{old}`");
        Ok(text.replace(old, new))
    })
}

/// Returns the users that a block configures. Redis adds an open `default` user if they have none,
/// and ringkv does not.
fn users_of(block: &str, assets: &Path) -> anyhow::Result<String> {
    let quoted_after = |start| Some(block.split_once(start)?.1.split_once('"')?.0);
    let users = match (quoted_after("\"aclfile\" \""), quoted_after("overrides {user \"")) {
        (Some(file), _) => fs::read_to_string(assets.join(file))?,
        (None, Some(rules)) => format!("user {rules}"),
        (None, None) => String::new(),
    };
    Ok(if users.contains("user default") { users } else { format!("{users}\n{OPEN_DEFAULT_USER}") })
}
