//! Shell. `cargo xtask instructions` counts the instructions of each hot path with callgrind and
//! compares them with the stored budgets. Unlike timings on a shared machine, the counts are
//! reproducible.

mod budget;

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use stages::{Options, Report, cargo, packages, release, root};

use budget::{change_since, check_budget, per_operation, total};

const PROGRAM: &str = "hot-paths";
/// The file that maps each case to its instructions per operation, relative to the repository root.
const BUDGETS: &str = "testing/hot-paths/budgets.json";
/// The budgets of the last release. They reveal small increases that have added up since.
const RELEASED: &str = "testing/hot-paths/released.json";
/// glibc picks its memcpy and similar functions by CPU features. This setting selects the baseline
/// versions, so that the counts are the same on every CPU.
const BASELINE_CPU: (&str, &str) =
    ("GLIBC_TUNABLES", "glibc.cpu.hwcaps=-AVX,-AVX2,-AVX_Fast_Unaligned_Load,-ERMS");
/// strace arguments that make `prctl` fail. Otherwise rustix finds the kernel's vDSO, which
/// valgrind has unmapped, and crashes on its first clock read. Without `prctl`, rustix falls back
/// to /proc, which valgrind emulates.
const WITHOUT_PRCTL: [&str; 3] =
    ["--output=/dev/null", "--trace=prctl", "--inject=prctl:error=EINVAL"];
const REMEDY: &str = "fix the regression or, if the cost is justified, store the new \
                      numbers with `cargo xtask instructions --update` and say why in the commit";

/// Compare the instruction count of each hot path with its budget and the last release
#[derive(Debug, Default, Args)]
pub(crate) struct Arguments {
    /// Store the measured counts as the new budgets
    #[arg(long)]
    update: bool,
    /// Run only the cases whose names contain one of these strings
    words: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments, options: Options) -> anyhow::Result<()> {
    prepare(options)?;
    build(&mut Report::default(), options)?;
    count(arguments)
}

/// Checks all cases against their budgets as part of the test suite.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    build(report, options)?;
    report.call("instructions of the hot paths", || count(&Arguments::default()))
}

/// Checks or installs valgrind and strace. Fails on platforms other than x86-64 Linux.
pub(crate) fn prepare(options: Options) -> anyhow::Result<()> {
    let is_possible = cfg!(all(target_os = "linux", target_arch = "x86_64"));
    ensure!(is_possible, "the budgets apply only to x86-64 Linux");
    packages::ensure_installed(&[("valgrind", "valgrind"), ("strace", "strace")], options.install)
}

fn build(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let mut build = cargo(options, "build");
    build.args(["-p", PROGRAM, "--bin", PROGRAM]);
    report.run("build of the hot paths", release::release(&mut build))
}

fn count(arguments: &Arguments) -> anyhow::Result<()> {
    let mut budgets = read_counts(BUDGETS)?;
    let released = read_counts(RELEASED)?;
    let (mut cases, mut failed) = (cases()?, Vec::new());
    budgets.retain(|name, _| {
        let is_case = cases.contains_key(name);
        if !is_case {
            failed.push(format!("{name}: has a budget, but no such case exists"));
        }
        is_case
    });
    let filters = &arguments.words;
    cases.retain(|name, _| filters.is_empty() || filters.iter().any(|word| name.contains(word)));
    ensure!(!cases.is_empty(), "no case matches {filters:?}");
    println!("{:>9}  {:>13}  case", "count", "since release");
    for (name, n_operations) in cases {
        let counted = instructions(&name, n_operations)?;
        let verdict = check_budget(counted, budgets.get(&name).copied());
        let remark = verdict.as_ref().unwrap_or_else(|failure| failure);
        let change = change_since(counted, released.get(&name).copied());
        println!("{counted:>9}  {change:>13}  {name:<48} {remark}");
        if let Err(failure) = verdict {
            failed.push(format!("{name}: {counted} instructions, {failure}"));
        }
        budgets.insert(name, counted);
    }
    if arguments.update {
        let budgets = serde_json::to_string_pretty(&budgets)? + "\n";
        fs::write(root().join(BUDGETS), budgets)
            .with_context(|| format!("cannot write {BUDGETS}"))?;
        println!("stored in {BUDGETS}");
        return Ok(());
    }
    ensure!(failed.is_empty(), "{}\n{REMEDY}", failed.join("\n"));
    Ok(())
}

fn read_counts(path: &'static str) -> anyhow::Result<BTreeMap<String, u64>> {
    let text = fs::read_to_string(root().join(path));
    serde_json::from_str(&text.with_context(|| format!("cannot read {path}"))?).context(path)
}

/// Returns the number of operations to count for each case.
fn cases() -> anyhow::Result<BTreeMap<String, u64>> {
    let listed = Command::new(release::program(PROGRAM)).output();
    let listed = String::from_utf8(listed.context("cannot start hot-paths")?.stdout)?;
    let parse = |line: &str| {
        let (n_operations, name) = line.split_once('\t').context("missing operation count")?;
        Ok((name.to_owned(), n_operations.parse()?))
    };
    listed.lines().map(parse).collect()
}

fn instructions(case: &str, n_operations: u64) -> anyhow::Result<u64> {
    let (once, twice) = thread::scope(|scope| {
        let once = scope.spawn(|| run_under_callgrind(case, n_operations));
        let twice = run_under_callgrind(case, 2 * n_operations);
        (once.join(), twice)
    });
    let once = once.map_err(|_| anyhow!("a run of {case} panicked"))??;
    per_operation(once, twice?, n_operations).with_context(|| case.to_owned())
}

fn run_under_callgrind(case: &str, n_operations: u64) -> anyhow::Result<u64> {
    let profile = release::target_directory().join(format!("callgrind.{n_operations}"));
    let mut command = Command::new("strace");
    command.args(WITHOUT_PRCTL).args(["valgrind", "--tool=callgrind", "--quiet"]);
    command.arg(format!("--callgrind-out-file={}", profile.display()));
    command.arg(release::program(PROGRAM)).args([case, &n_operations.to_string()]);
    command.stdin(Stdio::null()).env_clear();
    command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.env(BASELINE_CPU.0, BASELINE_CPU.1);
    let status = command.status().context("cannot start valgrind")?;
    ensure!(status.success(), "{case} failed under valgrind ({status})");
    total(&fs::read_to_string(&profile).with_context(|| profile.display().to_string())?)
}
