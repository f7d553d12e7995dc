//! Shell. Runs the Tcl test suite of Redis 7.0 against ringkv as an external server.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::cluster::Options;

use crate::expected::{Results, check};
use crate::{Target, directory_or_skip};

mod acl;

const UNITS: [&str; 28] = [
    "unit/type/string",
    "unit/type/incr",
    "unit/type/hash",
    "unit/scripting",
    "unit/bitops",
    "unit/bitfield",
    "unit/geo",
    "unit/expire",
    "unit/keyspace",
    "unit/scan",
    "unit/dump",
    "unit/protocol",
    "unit/quit",
    "unit/introspection",
    "unit/introspection-2",
    "unit/functions",
    "unit/multi",
    "unit/other",
    "unit/type/list",
    "unit/type/list-3",
    "unit/type/set",
    "unit/type/zset",
    "unit/type/stream",
    "unit/type/stream-cgroups",
    "unit/hyperloglog",
    "unit/sort",
    "unit/pubsub",
    "unit/pubsubshard",
];
/// Patches (file, old text, new text) for problems that would fail a whole unit: a failed test
/// leaves its transaction and its watched keys to the next; script tests run first with FUNCTION,
/// which a shard lacks; one script reaches ringkv's time limit; and external servers skip sharded
/// pub/sub.
const CHANGES: [(&str, &str, &str); 12] = [
    // These tests expect scores with 17 digits, which is how `expr` prints them.
    ("type/zset.tcl", "[r zscore zscoretest $i]", "[expr [r zscore zscoretest $i]]"),
    ("type/zset.tcl", "[r zmscore zscoretest $i]", "[expr [r zmscore zscoretest $i]]"),
    // This test checks a variable that a skipped one sets.
    ("tracking.tcl", "test {Able to redirect", "set reply {proto 3}\ntest {Able to redirect"),
    ("multi.tcl", "\n    test {", "\n    catch {r discard}; catch {r unwatch}\n    test {"),
    ("introspection-2.tcl", "\n    test {", "\n    catch {r discard}\n    test {"),
    ("scripting.tcl", "foreach is_eval {0 1}", "foreach is_eval {1}"),
    ("scripting.tcl", "for i=1, 100000 do", "for i=1, 10000 do"),
    ("pubsubshard.tcl", "external:skip\"}} {\n    test \"SPUBLISH", "\"}} {\n    test \"SPUBLISH"),
    // The test before this one fails, and leaves its client out of step.
    ("scripting.tcl", "test {Script check unpack", "reconnect\ntest {Script check unpack"),
    // A blocked client pops in a step of its own, so two tests must wait for their clients.
    ("type/list.tcl", "r rpush list1{t} foo\n\n", "r rpush list1{t} foo; $rd1 read; $rd2 read\n"),
    // This test assumes that concurrent commands of two connections run in the order of sending.
    ("type/list.tcl", "target1{t} 0\n", "target1{t} 0; wait_for_blocked_clients_count 1\n"),
    ("type/list.tcl", "target2{t} 0\n", "target2{t} 0; wait_for_blocked_clients_count 2\n"),
];
const TAGS: &str = "-needs:debug -needs:pfdebug -needs:repl -slow";
/// Timeout of each unit.
const UNIT_SECONDS: &str = "300";
/// The exit status of `timeout` when it had to stop the suite.
const TIMED_OUT: i32 = 124;
const SKIPPED: &str = include_str!("redis_tcl_skipped.txt");
const SHIM: &str = include_str!("redis_tcl_shim.tcl");
/// Environment variable for the directory of the Redis sources.
const SOURCES: &str = "RINGKV_REDIS_SOURCES";

#[test]
fn redis_tcl_through_the_router() -> anyhow::Result<()> {
    run(Target::Sharded, &UNITS)
}

#[test]
fn redis_tcl_in_a_colocated_database() -> anyhow::Result<()> {
    // The tracking tests expect one message for the keys of a command, which takes one shard.
    run(Target::Colocated, &[&UNITS[..], &["unit/tracking"]].concat())
}

fn run(target: Target, units: &[&str]) -> anyhow::Result<()> {
    let Some(sources) = directory_or_skip(SOURCES) else { return Ok(()) };
    // Many tests assume that concurrent commands of two connections run in the order of sending.
    let options = Options { router_threads: 1, ..target.options() };
    target.run_with(options, async |address| suite(&sources, target, address, units))
}

fn suite(sources: &Path, target: Target, address: &str, units: &[&str]) -> anyhow::Result<()> {
    let directory = copy(sources)?;
    remove_hash_tags(directory.path(), units)?;
    let mut results = Results::new();
    for unit in units {
        run_unit(directory.path(), address, unit, &[], &mut results)?;
    }
    let list = include_str!("redis_tcl_failures.txt");
    // The tests of other units become comments, so that the line numbers stay the same.
    let list = list.lines().map(|line| match line.split_once(": ") {
        Some((unit, _)) if unit.starts_with("unit/") && !units.contains(&unit) => "#",
        _ => line,
    });
    let list = list.collect::<Vec<_>>().join("\n");
    check("testing/e2e/compatibility/redis_tcl_failures.txt", &list, target, &results)
}

/// Runs a unit of the copy in `directory`, with more `arguments` for the suite.
fn run_unit(
    directory: &Path,
    address: &str,
    unit: &str,
    arguments: &[&str],
    results: &mut Results,
) -> anyhow::Result<()> {
    let (host, port) = address.rsplit_once(':').context("no port")?;
    let skipped = SKIPPED.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let output = Command::new("timeout")
        .args([UNIT_SECONDS, "tclsh", "tests/test_helper.tcl", "--host", host, "--port", port])
        .args(["--ignore-encoding", "--ignore-digest", "--durable"])
        .args(skipped.flat_map(|name| ["--skiptest", name]))
        .args(["--tags", TAGS, "--single", unit])
        .args(arguments)
        .current_dir(directory)
        .output()
        .context("cannot start tclsh; on Debian: apt-get install tcl")?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    // Ignore other exit statuses, because some failures are expected.
    let before = results.len();
    read(unit, &text, results);
    let has_finished = output.status.code() != Some(TIMED_OUT) && results.len() > before;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(has_finished, "{unit} did not finish:\n{text}{errors}");
    Ok(())
}

/// Copies the suite, which writes to its own directory, then adds the shim and the patches.
fn copy(sources: &Path) -> anyhow::Result<tempfile::TempDir> {
    let directory = tempfile::Builder::new().prefix("ringkv-tcl-").tempdir()?;
    let tests = sources.join("tests");
    let copied = Command::new("cp").arg("-r").arg(tests).arg(directory.path()).status()?;
    ensure!(copied.success(), "cannot copy {}", sources.display());
    let procedures: PathBuf = directory.path().join("tests/support/util.tcl");
    let text = fs::read_to_string(&procedures)?;
    fs::write(&procedures, format!("{text}\n{SHIM}"))?;
    for (unit, old, new) in CHANGES {
        let path = directory.path().join("tests/unit").join(unit);
        let text = fs::read_to_string(&path)?;
        fs::write(&path, text.replace(old, new))?;
    }
    Ok(directory)
}

/// Renames the keys that the suite tags for Redis Cluster, so that they spread over the shards.
fn remove_hash_tags(directory: &Path, units: &[&str]) -> anyhow::Result<()> {
    for file in units.iter().chain(&["support/util"]) {
        let path = directory.join(format!("tests/{file}.tcl"));
        fs::write(&path, fs::read_to_string(&path)?.replace("{t}", "-t-"))?;
    }
    Ok(())
}

/// Parses coloured lines such as `[ok]: name (5 ms)` and `[err]: name in tests/unit/x.tcl`. A test
/// that runs several times passes only if every run passes.
fn read(unit: &str, text: &str, results: &mut Results) {
    for line in strip_colours(text).lines() {
        let passed = line.starts_with("[ok]: ");
        let Some((_, rest)) = line
            .split_once("]: ")
            .filter(|(kind, _)| matches!(*kind, "[ok" | "[err" | "[exception"))
        else {
            continue;
        };
        let end = if passed { rest.rfind(" (") } else { rest.rfind(" in tests/") };
        let name = format!("{unit}: {}", &rest[..end.unwrap_or(rest.len())]);
        *results.entry(name).or_insert(true) &= passed;
    }
}

/// Strips ANSI colour codes.
fn strip_colours(text: &str) -> String {
    let (start, rest) = text.split_once('\u{1b}').unwrap_or((text, ""));
    let behind_colours = rest.split('\u{1b}').filter_map(|part| part.split_once('m'));
    [start].into_iter().chain(behind_colours.map(|(_, text)| text)).collect()
}

#[test]
fn parses_the_suite_output() {
    let mut results = Results::new();
    let printed = "[\u{1b}[0;32mok\u{1b}[0m]: GET (a) (5 ms)\n\
                   [\u{1b}[0;31merr\u{1b}[0m]: SET in tests/unit/a.tcl\nwhy [err]: no\n\
                   [\u{1b}[0;32mok\u{1b}[0m]: SET (1 ms)\n[ignore]: x\n";
    read("unit/a", printed, &mut results);
    let expected = [("unit/a: GET (a)".to_owned(), true), ("unit/a: SET".to_owned(), false)];
    assert_eq!(results, Results::from(expected));
}
