//! Shell. `cargo xtask foreign` runs third-party Redis tests and applications against ringkv.
//!
//! It first installs redis-server, Redis' Tcl suite, redis-py with its tests, and the applications.
//! Node.js and Go come from micromamba, and Ruby and PHP from Debian. Anything unavailable is
//! reported as skipped, or fails the run if skipping is not allowed.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use anyhow::{Context, ensure};
use clap::Parser;
use stages::{Options, Report, conda, packages, release, root};

use crate::filters;

/// Number of random commands in a short run.
const SHORT_COMMANDS: u64 = 10_000;
const REDIS_SERVER: (&str, &str) = ("redis-server", "redis-server");
/// Required programs and files, each with the Debian package that provides it.
const PROGRAMS: [(&str, &str); 12] = [
    REDIS_SERVER,
    ("tclsh", "tcl"),
    ("/usr/share/doc/python3-venv/copyright", "python3-venv"),
    ("php", "php-cli"),
    ("/usr/share/doc/php-illuminate-cache/copyright", "php-illuminate-cache"),
    ("/usr/share/doc/php-illuminate-redis/copyright", "php-illuminate-redis"),
    ("/usr/share/doc/php-redis/copyright", "php-redis"),
    ("/usr/share/doc/php-symfony-cache/copyright", "php-symfony-cache"),
    ("/usr/share/doc/ruby-activesupport/copyright", "ruby-activesupport"),
    ("/usr/share/doc/ruby-rack-attack/copyright", "ruby-rack-attack"),
    ("/usr/share/doc/ruby-redis/copyright", "ruby-redis"),
    ("sidekiq", "ruby-sidekiq"),
];
/// The setup scripts in `foreign/`: the name of each, what it installs, and the environment
/// variable that passes the installation directory to the tests.
const SETUP_SCRIPTS: [(&str, &str, &str); 5] = [
    ("go_applications", "Go libraries for Redis", "RINGKV_GO_APPLICATIONS"),
    ("node_applications", "Node.js libraries for Redis", "RINGKV_NODE_APPLICATIONS"),
    ("python_applications", "Python applications for Redis", "RINGKV_PYTHON_APPLICATIONS"),
    ("redis_sources", "the Tcl suite of Redis", "RINGKV_REDIS_SOURCES"),
    ("redis_py", "the tests of redis-py", "RINGKV_REDIS_PY"),
];

/// Run third-party Redis tests and applications against ringkv
#[derive(Debug, Default, Parser)]
#[command(bin_name = "cargo xtask foreign", no_binary_name = true)]
struct Arguments {
    /// Number of random commands whose replies are compared with redis-server's
    #[arg(long, value_name = "N")]
    commands: Option<u64>,
    /// Seed for the random commands
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Run only the tests whose names contain one of these strings
    words: Vec<String>,
}

pub(crate) fn run(flags: &[String]) -> anyhow::Result<()> {
    let arguments = Arguments::parse_from(flags);
    let (mut report, options) = (Report::default(), Options::full());
    release::build(&mut report, options)?;
    tests(&mut report, options, &arguments)?;
    report.finish();
    Ok(())
}

/// Runs these tests as part of the test suite, using the existing build. A short run only compares
/// the results of random commands and scripts with redis-server's.
pub(crate) fn stages(report: &mut Report, options: Options) -> anyhow::Result<()> {
    lint(report, options)?;
    let short =
        Arguments { commands: Some(SHORT_COMMANDS), seed: Some(1), words: vec!["random_".into()] };
    tests(report, options, &if options.full { Arguments::default() } else { short })
}

/// Lints the applications' Python, Go and Ruby. Biome checks their JavaScript with the console's.
fn lint(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let linters = conda::Environment::new("linters", &["ruff=0.16.9", "go-nocgo=1.26.3"]);
    let installed = report.call("install Ruff, Go and RuboCop", || {
        linters.install(!options.no_install)?;
        packages::ensure_installed(&[("rubocop", "rubocop")], !options.no_install)
    });
    if let Err(why) = installed {
        return options.skip("the lints of the applications", &why);
    }
    let mut script = Command::new("sh");
    script.arg(root().join("xtask/src/foreign/lint_applications.sh")).arg(linters.programs());
    report.run("lints of the applications", script.arg(applications()))
}

fn tests(report: &mut Report, options: Options, arguments: &Arguments) -> anyhow::Result<()> {
    let suite = || options.build().tests(options, &["--test", "foreign"]);
    filters::require_matches(suite(), &arguments.words)?;
    let mut command = suite();
    report.call("install third-party Redis tests", || install(options, &mut command))?;
    command.args(["--", "--nocapture", "--test-threads=1"]).args(&arguments.words);
    for (name, number) in
        [("RINGKV_FOREIGN_COMMANDS", arguments.commands), ("RINGKV_FOREIGN_SEED", arguments.seed)]
    {
        command.envs(number.map(|number| (name, number.to_string())));
    }
    if options.ci {
        command.env("RINGKV_REQUIRE_FOREIGN", "1");
    }
    report.run("third-party Redis tests", &mut command)
}

/// Installs the third-party software and passes its locations to the tests.
fn install(options: Options, tests: &mut Command) -> anyhow::Result<()> {
    if !options.full {
        let provided = packages::ensure_installed(&[REDIS_SERVER], !options.no_install);
        return provided.or_else(|why| options.skip("the comparison with redis-server", &why));
    }
    match packages::ensure_installed(&PROGRAMS, !options.no_install) {
        Ok(()) => drop(tests.env("RINGKV_DEBIAN_APPLICATIONS", applications())),
        Err(why) => options.skip("some or all third-party Redis tests", &why)?,
    }
    let results = thread::scope(|scope| {
        let results = SETUP_SCRIPTS.map(|(script, ..)| scope.spawn(|| run_setup_script(script)));
        results.map(|installed| installed.join().expect("a setup thread panicked"))
    });
    for ((_, what, variable), installed) in SETUP_SCRIPTS.into_iter().zip(results) {
        match installed {
            Ok(directory) => drop(tests.env(variable, directory)),
            Err(why) => options.skip(what, &why)?,
        }
    }
    Ok(())
}

fn applications() -> PathBuf {
    root().join("testing/e2e/foreign/applications")
}

/// Runs a setup script in its own directory, and returns that directory.
fn run_setup_script(script: &str) -> anyhow::Result<PathBuf> {
    let directory = root().join("target/foreign").join(script);
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    let path = root().join("xtask/src/foreign").join(script).with_extension("sh");
    let status =
        Command::new("sh").arg(&path).arg(applications()).current_dir(&directory).status()?;
    ensure!(status.success(), "{} failed ({status})", path.display());
    Ok(directory)
}
