//! Shell. Runs the test suite of redis-py, the Python Redis client, against ringkv.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::expected::{Results, check};
use crate::{OPEN_DEFAULT_USER, Target, directory_or_skip, with_users};

/// The test files that need only a standalone Redis server.
const FILES: [&str; 8] = [
    "tests/test_commands.py",
    "tests/test_pipeline.py",
    "tests/test_pubsub.py",
    "tests/test_scripting.py",
    "tests/test_lock.py",
    "tests/test_encoding.py",
    "tests/test_connection_pool.py",
    "tests/test_command_parser.py",
];
const MARKS: &str = "not onlycluster and not redismod and not ssl and not experimental";
/// The prefixes of tests that fail on a busy machine. The first allows only 100 ms for starting a
/// thread, reconnecting and running a command. The others expect that no command has been slow.
const TIMING_SENSITIVE: [&str; 2] = [
    "tests/test_commands.py::TestRedisCommands::test_interrupted_command",
    "tests/test_commands.py::TestRedisCommands::test_latency_",
];
/// Selects the tests that create users, which takes a cluster with a users file.
const WITH_USERS: &str = "test_acl_ or test_auth or test_client_kill_filter_by_user";
const JSON_MERGE: &str = "tests/test_json.py::test_json_merge";
/// Timeout of each test.
const TEST_SECONDS: &str = "30";
/// Environment variable for the directory with redis-py's sources and virtual environment.
const DIRECTORY: &str = "RINGKV_REDIS_PY";

#[test]
fn redis_py_through_the_router() -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(DIRECTORY) else { return Ok(()) };
    Target::Sharded.run(async |address| suite(&directory, Target::Sharded, address))
}

#[test]
fn redis_py_in_a_colocated_database() -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(DIRECTORY) else { return Ok(()) };
    Target::Colocated.run(async |address| suite(&directory, Target::Colocated, address))
}

#[test]
fn acl_in_redis_py() -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(DIRECTORY) else { return Ok(()) };
    ["--protocol=2", "--protocol=3"].into_iter().try_for_each(|protocol| {
        with_users(OPEN_DEFAULT_USER, |address| {
            let arguments = [&[protocol, "-m", MARKS, "-k", WITH_USERS][..], &FILES].concat();
            let results = pytest(&directory, address, &arguments)?;
            let list = include_str!("redis_py_acl_failures.txt");
            let path = "testing/e2e/compatibility/redis_py_acl_failures.txt";
            check(path, list, Target::Sharded, &results).context(protocol)
        })
    })
}

#[test]
fn json_in_redis_py() -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(DIRECTORY) else { return Ok(()) };
    Target::Sharded.run(async |address| {
        ["--protocol=2", "--protocol=3"].into_iter().try_for_each(|protocol| {
            let results = pytest(&directory, address, &[protocol, "tests/test_json.py"])?;
            // The suite skips this test unless INFO lists the module with version 2.6 or later.
            ensure!(results.contains_key(JSON_MERGE), "{JSON_MERGE} did not run");
            let list = include_str!("redis_py_json_failures.txt");
            let path = "testing/e2e/compatibility/redis_py_json_failures.txt";
            check(path, list, Target::Sharded, &results).context(protocol)
        })
    })
}

fn suite(directory: &Path, target: Target, address: &str) -> anyhow::Result<()> {
    let others = format!("not ({WITH_USERS})");
    let results =
        pytest(directory, address, &[&["-m", MARKS, "-k", &others][..], &FILES].concat())?;
    let list = include_str!("redis_py_failures.txt");
    check("testing/e2e/compatibility/redis_py_failures.txt", list, target, &results)
}

fn pytest(directory: &Path, address: &str, arguments: &[&str]) -> anyhow::Result<Results> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR")).join("compatibility");
    let report = tempfile::NamedTempFile::new()?;
    let output = Command::new(directory.join("venv/bin/python"))
        .args(["-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "redis_py_report"])
        .args(["--tb=line", "--timeout", TEST_SECONDS])
        .args(TIMING_SENSITIVE.map(|prefix| format!("--deselect={prefix}")))
        .arg(format!("--redis-url=redis://{address}/0"))
        .arg(format!("--redis-mod-url=redis://{address}/0"))
        .args(arguments)
        .env("PYTHONPATH", here)
        .env("RINGKV_REPORT", report.path())
        .current_dir(directory.join("sources"))
        .output()
        .context("cannot start pytest")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let results = read(&fs::read_to_string(report.path())?);
    ensure!(!results.is_empty(), "no test ran:\n{text}");
    Ok(results)
}

/// Parses lines of the form `outcome name`, ignoring tests that the suite skipped.
fn read(report: &str) -> Results {
    let lines = report.lines().filter_map(|line| line.split_once(' '));
    let results = lines.filter(|(outcome, _)| *outcome != "skipped");
    results.map(|(outcome, name)| (name.to_owned(), outcome == "passed")).collect()
}

#[test]
fn parses_the_report() {
    let results = read("passed a.py::b\nfailed a.py::c[x y]\nskipped a.py::d\n");
    let expected = [("a.py::b".to_owned(), true), ("a.py::c[x y]".to_owned(), false)];
    assert_eq!(results, Results::from(expected));
}
