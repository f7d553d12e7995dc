//! Shell. `cargo xtask compatibility` runs third-party Redis tests and applications against ringkv.
//!
//! A full run needs redis-server, Redis' Tcl suite, redis-py with its tests, and the applications.
//! Node.js comes from micromamba, and Ruby and PHP from Debian. Python 3.15, Go 1.27, Java 25 and
//! Maven 3.10 must be on `PATH`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use anyhow::{Context, ensure};
use clap::Args;
use stages::{Options, Report, conda, packages, root};

use crate::filters;

/// Number of random commands in a short run.
const SHORT_COMMANDS: u64 = 10_000;
const REDIS_SERVER: (&str, &str) = ("redis-server", "redis-server");
/// Required programs and files, each with the Debian package that provides it.
const PROGRAMS: [(&str, &str); 11] = [
    REDIS_SERVER,
    ("tclsh", "tcl"),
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
/// The setup scripts in `compatibility/`: the name of each, what it installs, and the environment
/// variable that passes the installation directory to the tests.
const SETUP_SCRIPTS: [(&str, &str, &str); 8] = [
    ("django_cacheops", "the tests of django-cacheops", "RINGKV_DJANGO_CACHEOPS"),
    ("go_applications", "Go libraries for Redis", "RINGKV_GO_APPLICATIONS"),
    ("go_operations", "Vault's Redis plugin and redis_exporter", "RINGKV_GO_OPERATIONS"),
    ("java_applications", "Java libraries for Redis", "RINGKV_JAVA_APPLICATIONS"),
    ("node_applications", "Node.js libraries for Redis", "RINGKV_NODE_APPLICATIONS"),
    ("python_applications", "Python applications for Redis", "RINGKV_PYTHON_APPLICATIONS"),
    ("redis_sources", "the Tcl suite of Redis", "RINGKV_REDIS_SOURCES"),
    ("redis_py", "the tests of redis-py", "RINGKV_REDIS_PY"),
];

/// Run third-party Redis tests and applications against ringkv
#[derive(Debug, Default, Args)]
pub(crate) struct Arguments {
    /// Number of random commands whose replies are compared with redis-server's
    #[arg(long, value_name = "N")]
    commands: Option<u64>,
    /// Seed for the random commands
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Run only the tests whose names contain one of these strings
    words: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments, options: Options) -> anyhow::Result<()> {
    prepare(options)?;
    let mut report = Report::default();
    options.build.compile(&mut report, options)?;
    tests(&mut report, options, arguments)?;
    report.finish();
    Ok(())
}

/// Runs these tests as part of the test suite, using the existing build. A short run only compares
/// the results of random commands and scripts with redis-server's.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    let short =
        Arguments { commands: Some(SHORT_COMMANDS), seed: Some(1), words: vec!["random_".into()] };
    tests(report, options, &if options.full { Arguments::default() } else { short })
}

/// Checks or installs the third-party software. Outside CI, only redis-server is required.
pub(crate) fn prepare(options: Options) -> anyhow::Result<()> {
    packages::ensure_installed(&[REDIS_SERVER], options.install)?;
    let mut errors = Vec::from_iter(conda::redis().install(options.install).err());
    if options.full {
        errors.extend(locations(options).into_iter().filter_map(Result::err));
    }
    for missing in errors {
        ensure!(!options.ci, missing);
        println!("optional: {missing:#}");
    }
    Ok(())
}

fn tests(report: &mut Report, options: Options, arguments: &Arguments) -> anyhow::Result<()> {
    let suite = ["--test", "compatibility"];
    filters::require_matches(options.build.tests(options, &suite), &arguments.words)?;
    let mut command = options.build.runner(options);
    command.args(suite).arg("--").args(&arguments.words);
    // One test at a time, with its output, under either runner.
    command.envs([("RUST_TEST_THREADS", "1"), ("RUST_TEST_NOCAPTURE", "1")]);
    command.envs([("NEXTEST_TEST_THREADS", "1"), ("NEXTEST_SUCCESS_OUTPUT", "immediate")]);
    if options.full {
        command.envs(locations(options).into_iter().flatten());
    }
    for (name, number) in [
        ("RINGKV_COMPATIBILITY_COMMANDS", arguments.commands),
        ("RINGKV_COMPATIBILITY_SEED", arguments.seed),
    ] {
        command.envs(number.map(|number| (name, number.to_string())));
    }
    report.run("third-party Redis tests", &mut command)
}

/// Returns the environment variables that locate the third-party software, after installing it if
/// the options allow that. A test whose variable is missing records a skip.
fn locations(options: Options) -> Vec<anyhow::Result<(&'static str, PathBuf)>> {
    let debian = packages::ensure_installed(&PROGRAMS, options.install);
    let mut locations = vec![debian.map(|()| ("RINGKV_DEBIAN_APPLICATIONS", applications()))];
    thread::scope(|scope| {
        let threads = SETUP_SCRIPTS.map(|(script, what, variable)| {
            scope.spawn(move || Ok((variable, set_up(script, options).context(what)?)))
        });
        locations.extend(threads.map(|thread| thread.join().expect("a setup thread panicked")));
    });
    locations
}

/// The directory of the applications' tests.
pub(crate) fn applications() -> PathBuf {
    root().join("testing/e2e/compatibility/applications")
}

/// Runs a setup script in its own directory, and returns that directory. Only the first run needs
/// `--install`. Later ones keep the directory up to date.
fn set_up(script: &str, options: Options) -> anyhow::Result<PathBuf> {
    let directory = root().join("target/compatibility").join(script);
    ensure!(
        options.install || directory.exists(),
        "pass --install to set them up in {}",
        directory.display()
    );
    fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;
    let path = root().join("xtask/src/compatibility").join(script).with_extension("sh");
    let status =
        Command::new("sh").arg(&path).arg(applications()).current_dir(&directory).status()?;
    ensure!(status.success(), "{} failed ({status})", path.display());
    Ok(directory)
}
