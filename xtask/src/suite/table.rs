//! Pure. The stages of the test suite, in the order in which each lane runs them.

use stages::Build;

use super::area::Area::{Console, DataPath, Deployment, Manual, Model, Simulation};
use super::stage::{Level, Stage};
use crate::{
    cargo_tests, compatibility, console, crash, instructions, kubernetes, lints, model, mutations,
    operator_faults, releases, simulation, soak, torture,
};

const WHEN_NEEDED: &[Level] = &[];
const ALWAYS: &[Level] = &[Level::Quick, Level::Default, Level::Ci, Level::All, Level::Full];
const DEFAULT: &[Level] = &[Level::Default, Level::Ci, Level::All, Level::Full];
const CI: &[Level] = &[Level::Ci, Level::All, Level::Full];
const ALL: &[Level] = &[Level::All, Level::Full];
const FULL: &[Level] = &[Level::Full];

const TESTS: &str = "build-tests";
const SUITES: &str = "build-suites";
const OPTIMIZED: &str = "build-optimized";

pub(super) const STAGES: &[Stage] = &[
    Stage::new("format", ALWAYS, lints::format).about("rustfmt, and the repository's own rules"),
    Stage::new(OPTIMIZED, WHEN_NEEDED, cargo_tests::build_optimized)
        .about("the ringkv that clusters run; see --build")
        .in_background(),
    Stage::new("minimal", ALL, lints::minimal_build)
        .about("Clippy without default features")
        .in_background(),
    Stage::new("lints", CI, lints::others)
        .about("cargo-deny, actionlint, the linters of the test applications, and the book")
        .prepare(lints::prepare_others),
    Stage::new(TESTS, WHEN_NEEDED, cargo_tests::build)
        .about("the tests of `cargo test`")
        .prepare(cargo_tests::prepare),
    Stage::new("unit", ALWAYS, cargo_tests::unit)
        .about("unit, property and integration tests")
        .needs(&[TESTS]),
    Stage::new("end-to-end", DEFAULT, cargo_tests::end_to_end)
        .about("local clusters of real processes")
        .covers(&[DataPath, Manual])
        .needs(&[TESTS, OPTIMIZED]),
    Stage::new("unoptimized", FULL, cargo_tests::unoptimized)
        .about("the end-to-end tests, with overflow checks and debug assertions")
        .covers(&[DataPath])
        .needs(&[TESTS]),
    Stage::new(SUITES, WHEN_NEEDED, cargo_tests::build_suites)
        .about("the fault, compatibility and Kubernetes suites")
        .needs(&[TESTS]),
    Stage::new("clippy", &[Level::Quick, Level::Ci, Level::All, Level::Full], lints::clippy)
        .about("Clippy on all code; with --ci, its warnings from the builds of the tests"),
    Stage::new("load", ALL, cargo_tests::load)
        .about("rescaling, crashes and backups under load")
        .covers(&[DataPath])
        .needs(&[TESTS, OPTIMIZED]),
    Stage::new("console", ALL, console::stage)
        .about("the console's lints, types, and tests in Chromium")
        .covers(&[Console, DataPath])
        .prepare(console::prepare)
        .needs(&[OPTIMIZED]),
    Stage::new("crash", CI, crash::stage)
        .about("kills, power losses, damaged files and failing system calls")
        .covers(&[DataPath])
        .prepare(crash::prepare)
        .needs(&[SUITES, OPTIMIZED]),
    Stage::new("torture", ALL, torture::stage)
        .about("linearizability under faults and rescaling")
        .covers(&[DataPath])
        .prepare(torture::prepare)
        .needs(&[SUITES, OPTIMIZED]),
    Stage::new("upgrade", FULL, torture::upgrade_stage)
        .about("no stale read under faults while two releases replicate a shard")
        .covers(&[DataPath])
        .needs(&[OPTIMIZED]),
    Stage::new("rollback", FULL, releases::rollback_stage)
        .about("earlier releases read everything that this one stores before finalization")
        .covers(&[DataPath])
        .needs(&[SUITES, OPTIMIZED]),
    Stage::new("soak", FULL, soak::stage)
        .about("large values and slow readers under the smallest memory limits, and CPU quotas")
        .covers(&[DataPath])
        .needs(&[OPTIMIZED]),
    Stage::new("compatibility", ALL, compatibility::stage)
        .about("comparison with redis-server; with --full, third-party suites and applications")
        .covers(&[DataPath])
        .prepare(compatibility::prepare)
        .needs(&[SUITES, OPTIMIZED]),
    Stage::new("operator-faults", ALL, operator_faults::stage)
        .about("the operator under failing requests and restarts")
        .covers(&[Deployment])
        .build(Build::Kubernetes)
        .prepare(operator_faults::prepare)
        .needs(&[SUITES, OPTIMIZED]),
    Stage::new("kubernetes", CI, kubernetes::stage)
        .about("the main scenarios on Kubernetes; with --ci only the README, and with --full all")
        .covers(&[Deployment])
        .build(Build::Kubernetes)
        .prepare(kubernetes::prepare)
        .needs(&[SUITES, OPTIMIZED]),
    Stage::new("simulation", ALL, simulation::stage)
        .about("the deterministic simulation")
        .covers(&[DataPath, Simulation])
        .in_background(),
    Stage::new("instructions", FULL, instructions::stage)
        .about("the instruction budgets of the hot paths")
        .covers(&[DataPath])
        .prepare(instructions::prepare)
        .in_background(),
    Stage::new("model", FULL, model::stage)
        .about("model checking")
        .covers(&[Model, DataPath])
        .in_background(),
    Stage::new("mutations", FULL, mutations::stage)
        .about("the unit tests catch their planted bugs")
        .covers(&[DataPath, Deployment])
        .needs(&[TESTS]),
    Stage::new("sim-mutations", FULL, mutations::simulated_stage)
        .about("the simulation and the model checker catch their planted bugs")
        .covers(&[DataPath, Model, Simulation])
        .in_background(),
];
