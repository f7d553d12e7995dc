//! Shell. `cargo xtask simulate` runs `testing/simulation` with many seeds. Each seed gets its own
//! process, so that a crash or a hang is reported like any other violation.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::num::{NonZero, ParseIntError};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Args;
use planted::Bug;
use serde::Deserialize;
use stages::{Options, Report, cargo, root};

/// The environment variable that gives the stage of the test suite a value for `--from`.
const FIRST_SEED_VARIABLE: &str = "RINGKV_FIRST_SEED";
/// About one seed in twenty is replayed. A prime meets every workload and schedule.
const REPLAY_EVERY: u64 = 19;
/// CPU time limit per seed, in seconds. Seeds run at low priority alongside other tests, so the
/// wall-clock limit is much longer and only catches deadlocks.
const SEED_CPU_LIMIT: &str = "--cpu=120";
const SEED_TIMEOUT_SECONDS: &str = "1800";
/// A campaign stops after this many failures.
const MAX_FAILURES: usize = 5;
/// The workloads that unreplicated seeds run in turn.
const WORKLOADS: [&str; 7] =
    ["transactions", "strings", "queues", "cache", "transactions", "pipelines", "queues"];
/// The same for replicated seeds. The length has no factor in common with the periods of their
/// schedules, so each workload meets each schedule.
const REPLICATED_WORKLOADS: [&str; 7] =
    ["transactions", "types", "queues", "transactions", "strings", "pipelines", "cache"];
/// Each of these has a schedule of its own, and also runs with one replicated seed in twenty.
const SPECIAL_RUNS: [&str; 2] = ["--workload users", "--stopped-clock terms"];
const SPECIAL_RUN_EVERY: usize = 20;
/// This many replicated seeds must reach every situation that the simulation counts.
const SEEDS_FOR_FULL_COVERAGE: u64 = 300;
/// The situations that even a short campaign must reach.
const COMMON_SITUATIONS: [&str; 20] = [
    "FailoverDuringHandoff",
    "FieldExpired",
    "FieldTtlsTakenOver",
    "FinalPointCompared",
    "ForwardedBetweenRouters",
    "ForwardedWithinRouter",
    "FunctionReplaced",
    "GaveAndReceived",
    "KeyEvicted",
    "LockUpgraded",
    "ReplicasCompared",
    "RetriesStopped",
    "SharedRetry",
    "SnapshotAmongTransactions",
    "UndeclaredKeys",
    "UnitCommitted",
    "UnitFellBack",
    "UserRevoked",
    "WatchHeld",
    "WriterSharedKey",
];
/// The campaign of a short run.
const SHORT: Campaign = Campaign { seeds: 4, replicated: 7, ..FULL };
const FULL: Campaign =
    Campaign { from: 1, seeds: 300, replicated: 1_000, replay_every: REPLAY_EVERY };

/// Run the simulation with many seeds; the defaults are those of `cargo xtask test --full`
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Campaign {
    /// The first seed, or `random`
    #[arg(long, value_name = "SEED", default_value_t = FULL.from, value_parser = parse_seed)]
    from: u64,
    /// Number of seeds with unreplicated shards
    #[arg(long, value_name = "N", default_value_t = FULL.seeds)]
    seeds: u64,
    /// Number of seeds with replicated shards
    #[arg(long, value_name = "N", default_value_t = FULL.replicated)]
    replicated: u64,
    /// Run the first seed and every Nth one after it twice, to check that they are deterministic
    #[arg(long, value_name = "N", default_value_t = FULL.replay_every)]
    replay_every: u64,
}

fn parse_seed(text: &str) -> Result<u64, ParseIntError> {
    // 32 bits are easy to copy, and leave room for the following seeds.
    if text == "random" { Ok(RandomState::new().hash_one(()) >> 32) } else { text.parse() }
}

impl Campaign {
    /// The flags of each seed, and whether it runs twice.
    fn runs(self) -> Vec<(String, bool)> {
        let is_replayed = |seed: u64| (seed - self.from).is_multiple_of(self.replay_every);
        let unreplicated = (self.from..self.from + self.seeds)
            .map(|seed| (flags(seed, workload_of(seed)), is_replayed(seed)));
        let replicated = (self.from..self.from + self.replicated)
            .map(|seed| (replicated_flags(seed), is_replayed(seed)));
        let special = (self.from..self.from + self.replicated).step_by(SPECIAL_RUN_EVERY);
        let special = special.flat_map(|seed| {
            SPECIAL_RUNS.map(|it| (format!("--seed {seed} {it} --replicated"), is_replayed(seed)))
        });
        unreplicated.chain(replicated).chain(special).collect()
    }

    fn must_reach(self, situation: &str) -> bool {
        self.replicated >= SEEDS_FOR_FULL_COVERAGE
            || self.replicated >= SHORT.replicated && COMMON_SITUATIONS.contains(&situation)
    }
}

/// The flags of the simulation for an unreplicated seed.
pub(crate) fn flags(seed: u64, workload: &str) -> String {
    format!("--seed {seed} --workload {workload}")
}

/// The flags of the simulation for a replicated seed.
pub(crate) fn replicated_flags(seed: u64) -> String {
    let workload = REPLICATED_WORKLOADS[seed as usize % REPLICATED_WORKLOADS.len()];
    format!("{} --replicated", flags(seed, workload))
}

/// Builds the simulation and runs the campaign that the flags describe.
pub(crate) fn run(campaign: Campaign) -> anyhow::Result<()> {
    build(Options::default())?;
    run_campaign(campaign)
}

/// Runs the simulation as part of the test suite.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    report.call("build of the simulation", || build(options))?;
    let mut campaign = if options.full { FULL } else { SHORT };
    if let Ok(seed) = std::env::var(FIRST_SEED_VARIABLE) {
        campaign.from = parse_seed(&seed)
            .with_context(|| format!("{FIRST_SEED_VARIABLE} must be a number or `random`"))?;
    }
    report.call("simulation", || run_campaign(campaign))
}

fn simulation_dir() -> PathBuf {
    root().join("testing/simulation")
}

/// Returns the path of the executable that [`build`] produces.
fn program() -> PathBuf {
    simulation_dir().join("target/debug/ringkv-sim")
}

/// Builds the simulation, with the planted bugs compiled in. A full run also runs its unit tests,
/// which need a second optimized build. Cargo runs in the simulation's directory to pick up its
/// compiler flags.
pub(crate) fn build(options: Options) -> anyhow::Result<()> {
    for subcommand in ["build"].into_iter().chain(options.full.then_some("test")) {
        let mut command = cargo(options, subcommand);
        command.env("CARGO_TARGET_DIR", simulation_dir().join("target"));
        // Lint while compiling, because `cargo clippy` would check every dependency again.
        command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        command.args(["--features", "planted"]);
        let status = command.arg("--quiet").current_dir(simulation_dir()).status()?;
        ensure!(status.success(), "`cargo {subcommand}` in testing/simulation failed");
    }
    Ok(())
}

fn run_campaign(campaign: Campaign) -> anyhow::Result<()> {
    let started = Instant::now();
    println!("the first seed is {}", campaign.from);
    let runs = campaign.runs();
    let next = AtomicUsize::new(0);
    let totals = Mutex::new(Totals::default());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| run_worker(&runs, &next, &totals));
        }
    });
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    println!("{}, {:.0} s", totals.summary(), started.elapsed().as_secs_f64());
    let coverage = &totals.sums.coverage;
    for (situation, count) in coverage {
        println!("{count:>8} {situation}");
    }
    ensure!(
        totals.failures.is_empty(),
        "the simulation found {} violations",
        totals.failures.len()
    );
    ensure!(
        totals.sums.snapshots > 0,
        "no snapshot was checked; run a seed with --trace to see why"
    );
    ensure!(
        totals.sums.pages > 0 || campaign.seeds < SHORT.seeds,
        "no page of a collection was checked; run a seed with --workload queues --trace to see why"
    );
    let missed: Vec<&str> = coverage
        .iter()
        .filter(|&(situation, &count)| count == 0 && campaign.must_reach(situation))
        .map(|(situation, _)| situation.as_str())
        .collect();
    ensure!(
        missed.is_empty(),
        "no seed reached {}; see testing/simulation/src/coverage.rs",
        missed.join(", ")
    );
    Ok(())
}

const fn workload_of(seed: u64) -> &'static str {
    WORKLOADS[seed as usize % WORKLOADS.len()]
}

fn run_worker(runs: &[(String, bool)], next: &AtomicUsize, totals: &Mutex<Totals>) {
    while let Some((flags, is_repeated)) = runs.get(next.fetch_add(1, Ordering::Relaxed)) {
        if totals.lock().unwrap_or_else(PoisonError::into_inner).failures.len() >= MAX_FAILURES {
            return;
        }
        let outcome = run_seed(flags, None);
        // Failures are debugged with `--trace`, so it must not change the run.
        let second_run = is_repeated.then(|| run_seed(&format!("{flags} --trace"), None));
        let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
        totals.add(flags, outcome, second_run);
        if totals.seeds.is_multiple_of(100) {
            println!("{}", totals.summary());
            let _ = std::io::stdout().flush();
        }
    }
}

/// The JSON report that the simulation prints for one seed.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct SeedReport {
    operations: u64,
    errors: u64,
    scales: u64,
    faults: u64,
    snapshots: u64,
    pages: u64,
    simulated_ms: u64,
    coverage: BTreeMap<String, u64>,
    trace: String,
    /// Why the run has failed, and the name of the invariant if it has violated one.
    pub(crate) violation: Option<String>,
    pub(crate) invariant: Option<String>,
}

/// Runs one seed, with a planted bug if one is given. An error describes a crash or a timeout.
pub(crate) fn run_seed(flags: &str, bug: Option<Bug>) -> Result<SeedReport, String> {
    let output = Command::new("timeout")
        .args(["--signal=KILL", SEED_TIMEOUT_SECONDS, "prlimit", SEED_CPU_LIMIT])
        .arg(program())
        .args(flags.split(' '))
        .envs(bug.map(|bug| (planted::VARIABLE, bug.name())))
        // Errors are routine in a run, and capturing their backtraces is slow.
        .env("RUST_LIB_BACKTRACE", "0")
        // With `--trace`, a span filter in the caller's RUST_LOG would change the run.
        .env("RUST_LOG", "info")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| error.to_string())?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let line = stdout.lines().next_back().unwrap_or_default();
    serde_json::from_str(line).map_err(|_| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        format!("{}: {}", output.status, stderr.lines().next_back().unwrap_or_default())
    })
}

#[derive(Default)]
struct Totals {
    seeds: u64,
    /// The counters summed over all seeds.
    sums: SeedReport,
    n_reproduced: u64,
    failures: Vec<String>,
}

impl Totals {
    fn add(
        &mut self,
        flags: &str,
        outcome: Result<SeedReport, String>,
        second_run: Option<Result<SeedReport, String>>,
    ) {
        self.seeds += 1;
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(error) => return self.fail(flags, &error),
        };
        if let Some(violation) = &outcome.violation {
            self.fail(flags, violation);
        }
        match second_run {
            Some(Ok(second_run)) if second_run.trace == outcome.trace => self.n_reproduced += 1,
            Some(Ok(_)) => self.fail(flags, "two runs of the seed produced different traces"),
            Some(Err(error)) => self.fail(flags, &error),
            None => {}
        }
        self.sums.operations += outcome.operations;
        self.sums.errors += outcome.errors;
        self.sums.scales += outcome.scales;
        self.sums.faults += outcome.faults;
        self.sums.snapshots += outcome.snapshots;
        self.sums.pages += outcome.pages;
        self.sums.simulated_ms += outcome.simulated_ms;
        for (situation, count) in outcome.coverage {
            *self.sums.coverage.entry(situation).or_default() += count;
        }
    }

    fn fail(&mut self, flags: &str, why: &str) {
        let failure =
            format!("{why}\n    testing/simulation/target/debug/ringkv-sim {flags} --trace");
        println!("{failure}");
        self.failures.push(failure);
    }

    fn summary(&self) -> String {
        let SeedReport { operations, errors, scales, faults, snapshots, simulated_ms, .. } =
            self.sums;
        let hours = Duration::from_millis(simulated_ms).as_secs_f64() / 3_600.0;
        format!(
            "{} seeds, {operations} operations ({errors} refused or uncertain), {scales} scale \
             changes, {faults} faults, {snapshots} snapshots checked, {hours:.1} simulated \
             hours, {} seeds reproduced, {} violations",
            self.seeds,
            self.n_reproduced,
            self.failures.len()
        )
    }
}
