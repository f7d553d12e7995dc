//! Tests of the selection, order and reporting of stages.

use std::io::{BufRead as _, BufReader, Read as _};

use clap::Parser as _;

use super::*;
use crate::{Cli, Task};

fn parse(flags: &str) -> Arguments {
    match Cli::parse_from(format!("xtask test {flags}").split_whitespace()).task {
        Task::Test(arguments) => arguments,
        task => unreachable!("{task:?}"),
    }
}

fn select(flags: &str) -> Vec<&'static Stage> {
    parse(flags).selection(None).apply(STAGES)
}

fn names(flags: &str) -> String {
    select(flags).iter().map(|stage| stage.name).collect::<Vec<_>>().join(" ")
}

fn ran(failure: Option<&str>, skips: &[&str]) -> Outcome {
    let skips = skips.iter().map(ToString::to_string).collect();
    let failure = failure.map(str::to_owned);
    Outcome::Ran { took: Duration::from_secs(2), cpu: Duration::from_secs(3), failure, skips }
}

fn start_all(schedule: &mut Schedule<'_>) -> Vec<&'static str> {
    std::iter::from_fn(|| schedule.start_next()).map(|stage| stage.name).collect()
}

fn shell(script: &str, directory: &Path, timeout: Duration) -> StageProcess {
    let mut command = Command::new("sh");
    command.args(["-c", script]).current_dir(directory);
    StageProcess::start(command, &directory.join("stage.log"), timeout).unwrap()
}

#[test]
fn flags_select_stages_together_with_their_builds() {
    assert_eq!(names(""), "format build-optimized build-tests unit end-to-end");
    assert_eq!(names("--quick"), "format build-tests unit clippy");
    assert_eq!(names("--skip unit,end-to-end"), "format");
    assert_eq!(names("--only crash"), "build-optimized build-tests build-suites crash");
    assert_eq!(names("--full --from model"), "build-tests model mutations sim-mutations");
    assert_eq!(names("--ci"), names("--only format,lints,unit,end-to-end,clippy,crash,kubernetes"));
    assert_eq!(names("--ci --all"), names("--all"));
    assert_eq!(select("--full").len(), STAGES.len());
}

#[test]
fn a_change_selects_the_stages_that_it_can_affect() {
    let selected = |paths: &str| {
        let paths: Vec<String> = paths.split_whitespace().map(str::to_owned).collect();
        let stages = parse("--full").selection(Some(&paths)).apply(STAGES);
        stages.iter().map(|stage| stage.name).collect::<Vec<_>>().join(" ")
    };
    let always = "format,clippy,minimal,lints,unit";
    for (paths, flags) in [
        ("", format!("--only {always}")),
        ("docs/operate/backup.md", format!("--only {always},end-to-end")),
        (
            "router/console/a.js docs/operate/console.md",
            format!("--only {always},console,end-to-end"),
        ),
        ("operator/src/a.rs", format!("--only {always},operator-faults,kubernetes,mutations")),
        ("router/src/data.rs", "--full --skip operator-faults,kubernetes".to_owned()),
        ("router/src/database.rs", "--full".to_owned()),
        ("docs/operate/backup.md Cargo.lock", "--full".to_owned()),
    ] {
        assert_eq!(selected(paths), names(&flags), "{paths}");
    }
}

#[test]
fn every_path_of_an_area_exists_and_belongs_to_it() {
    for (area, paths) in area::PATHS {
        for path in paths {
            assert!(stages::root().join(path).exists(), "{path}");
            assert_eq!(area::Area::of(path), Some(area), "{path}");
        }
    }
}

#[test]
fn changes_include_uncommitted_files_and_both_names_of_a_moved_one() {
    let directory = tempfile::tempdir().unwrap();
    let script = "commit() { git add .; git -c user.name=t -c user.email=t commit -m t; }
        git init -b base; for name in same moved edited; do echo $name > $name; done; commit
        git branch work; touch upstream; commit
        git switch work; git mv moved 'mövéd here'; commit; echo >> edited; touch new";
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(&directory);
    stages::processes::output_of(&mut shell).unwrap();
    let changed = changes::since(directory.path(), "base").unwrap();
    assert_eq!(changed, ["edited", "moved", "mövéd here", "new"]);
    assert!(changes::since(directory.path(), "same").is_err());
}

#[test]
fn a_run_uses_the_smallest_build_that_suffices() {
    let build = |flags| Some(parse(flags).mode.options(&select(flags), None).ok()?.build);
    assert_eq!(build(""), Some(Build::Minimal));
    assert_eq!(build("--all"), Some(Build::Kubernetes));
    assert_eq!(build("--full --only crash"), Some(Build::Complete));
    assert_eq!(build("--full --build dist"), Some(Build::Dist));
    assert_eq!(build("--all --build minimal"), None);
}

#[test]
fn every_stage_follows_its_builds_and_is_documented() {
    let manual = include_str!("../../../docs/internals/testing.md");
    for (index, stage) in STAGES.iter().enumerate() {
        for need in stage.needs {
            assert!(STAGES[..index].iter().any(|earlier| earlier.name == *need), "{need}");
        }
        assert!(manual.contains(&format!("`{}`", stage.name)), "{}", stage.name);
    }
}

#[test]
fn the_workflows_run_every_stage() {
    let workflows = [
        ("--all", include_str!("../../../.github/workflows/ci.yml")),
        ("--full", include_str!("../../../.github/workflows/nightly.yml")),
    ];
    for (level, workflow) in workflows {
        let jobs = workflow.lines().filter_map(|line| line.trim().strip_prefix("- stages: "));
        let only = jobs.collect::<Vec<_>>().join(",");
        // The Kubernetes scenarios have a workflow of their own.
        assert_eq!(names(&format!("--only {only},kubernetes")), names(level));
    }
}

#[test]
fn each_lane_runs_one_stage_and_continues_after_a_failure() {
    let mut schedule = Schedule::new(&select("--only format,lints,console,simulation"));
    assert_eq!(start_all(&mut schedule), ["build-optimized", "format"]);
    schedule.finish("format", ran(Some("untidy"), &[]));
    assert_eq!(start_all(&mut schedule), ["lints"]);
    schedule.finish("lints", ran(None, &[]));
    assert!(start_all(&mut schedule).is_empty(), "the console waits for its build");
    schedule.finish("build-optimized", ran(None, &[]));
    assert_eq!(start_all(&mut schedule), ["simulation", "console"]);
}

#[test]
fn only_a_background_stage_without_prerequisites_starts_early() {
    let early = |flags| Schedule::new(&select(flags)).start_early().map(|stage| stage.name);
    assert_eq!(
        ["--all", "--only instructions", "--only unit"].map(early),
        [Some("build-optimized"), None, None]
    );
}

#[test]
fn a_failed_build_blocks_only_the_stages_that_need_it() {
    let mut schedule = Schedule::new(&select("--only console,crash"));
    assert_eq!(start_all(&mut schedule), ["build-optimized", "build-tests"]);
    schedule.finish("build-optimized", ran(None, &[]));
    schedule.finish("build-tests", ran(Some("no such crate"), &[]));
    assert_eq!(start_all(&mut schedule), ["console"]);
    assert_eq!(schedule.outcomes().last(), Some(&("crash", &Outcome::Blocked("build-suites"))));
}

#[test]
fn a_missing_prerequisite_or_a_skipped_test_fails_unless_skips_are_allowed() {
    let stage = Stage::new("a", &[], |_, _| Ok(())).prepare(|_| anyhow::bail!("no root"));
    for may_skip in [false, true] {
        let mut schedule = Schedule::new(&[&stage]);
        let result = check_prerequisites(&[&stage], &mut schedule, Options::default(), may_skip);
        assert_eq!(result.is_ok(), may_skip);
        assert_eq!(schedule.outcomes(), [("a", &Outcome::Skipped("no root".into()))]);
    }
    assert!(ran(None, &["no root"]).forbid_skips().is_failure());
    assert!(ran(None, &[]).forbid_skips().is_pass());
}

#[test]
fn the_summary_lists_every_failure_and_skip() {
    let outcomes = [
        ("unit", &ran(Some("a failed\nb failed"), &[])),
        ("load", &ran(None, &["c: no root"])),
        ("console", &Outcome::Skipped("no browser".into())),
    ];
    let text = summary::render(&outcomes, &["model"], Duration::from_secs(4));
    for part in [
        "unit failed:\n  a failed\n  b failed\n",
        "load skipped:\n  c: no root\n",
        "passed in 2 s (CPU 3 s), 1 skipped\n",
        "skipped: no browser\n",
        "not selected: model\nstages: 1 passed, 1 failed, 1 skipped\n",
    ] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[test]
fn failures_are_extracted_without_backtraces() {
    let output = "test a ... ok\ntest b ... FAILED\nError: lost\n  two keys\n\nnoise\n\
                  thread 'b' panicked at b.rs:1:\nunequal\nstack backtrace:\n 1: end";
    assert_eq!(
        summary::failures(output),
        "test b ... FAILED\nError: lost\n  two keys\nthread 'b' panicked at b.rs:1:\nunequal"
    );
}

#[test]
fn a_process_reports_its_errors_and_skips() {
    let directory = tempfile::tempdir().unwrap();
    let script = "echo 'a: no root' >> $RINGKV_SKIP_LOG; echo 'error: lost' >&2; exit 1";
    let mut process = shell(script, directory.path(), Duration::from_mins(1));
    let outcome = std::iter::repeat_with(|| process.poll().unwrap()).flatten().next();
    let Some(Outcome::Ran { failure, skips, .. }) = outcome else { unreachable!() };
    assert_eq!(failure.as_deref(), Some("error: lost"));
    assert_eq!(skips, ["a: no root"]);
}

#[test]
fn a_stage_that_times_out_is_killed_with_its_descendants() {
    let directory = tempfile::tempdir().unwrap();
    let fifo = directory.path().join("fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let script = "(echo started; sleep 100; echo survived) > fifo & wait";
    let mut process = shell(script, directory.path(), Duration::ZERO);
    let mut descendant = BufReader::new(File::open(fifo).unwrap());
    let mut output = String::new();
    descendant.read_line(&mut output).unwrap();
    assert!(process.poll().unwrap().unwrap().is_failure());
    drop(process);
    descendant.read_to_string(&mut output).unwrap();
    assert_eq!(output, "started\n");
}
