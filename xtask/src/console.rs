//! Shell. `cargo xtask console` lints and type-checks the console and tests it in Chromium, or
//! benchmarks it or takes screenshots. The work is done by the npm scripts of `testing/console`.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, thread};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use stages::processes::output_of;
use stages::{Build, Options, Report, conda, packages, release, root};

/// The oldest major version of Node.js that runs the tests.
const MIN_NODE_VERSION: u32 = 26;
/// The environment variable that names a browser to use instead of `chromium`.
const BROWSER_VARIABLE: &str = "RINGKV_CHROMIUM";
/// A file of the font that the console uses if it is installed, and its Debian package.
const PREFERRED_FONT: (&str, &str) = ("/usr/share/doc/fonts-inter/copyright", "fonts-inter");

/// Lint and type-check the console, and test it in headless Chromium
///
/// Uses `chromium` from PATH, or the program that RINGKV_CHROMIUM names.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    task: Option<Task>,
    /// The ringkv binary [default: build one; for a subcommand, with the dist profile]
    #[arg(long, value_name = "FILE", global = true)]
    program: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Task {
    /// Write docs/figures/console.png, and more screenshots to target/console
    Screenshots,
    /// Time the first pages of the key browser, and count their requests
    Benchmark {
        /// The number of keys in the database
        #[arg(long, value_name = "N", default_value = "5000000")]
        keys: NonZeroU32,
        /// The number of elements in the list
        #[arg(long, value_name = "N", default_value = "1000000")]
        elements: NonZeroU32,
        /// How many times to open each page
        #[arg(long, value_name = "N", default_value = "5")]
        runs: NonZeroU32,
    },
}

pub(crate) fn run(arguments: Arguments, options: Options) -> anyhow::Result<()> {
    let Arguments { task, program } = arguments;
    let mut report = Report::default();
    let npm = Npm::new();
    report.call("install Chromium and npm packages", || npm.install(options))?;
    let program = if program.is_none() && task.is_none() {
        Build::Test.compile(&mut report, options)?;
        Build::Test.program("ringkv")
    } else {
        release::given_or_built(program.as_deref())?
    };
    match task {
        None => check(&mut report, &npm, &program)?,
        Some(Task::Benchmark { keys, elements, runs }) => {
            let mut script = npm.script("benchmark");
            script.args([keys, elements, runs].map(|number| number.to_string()));
            report.run("benchmark", script.env("RINGKV_BIN", program))?;
        }
        Some(Task::Screenshots) => {
            if let Err(why) = packages::ensure_installed(&[PREFERRED_FONT], options.install) {
                println!("using a fallback font: {why:#}");
            }
            let mut script = npm.script("screenshots");
            script.arg(root().join("docs/figures/console.png"));
            script.arg(release::target_directory().join("console"));
            report.run("screenshots", script.env("RINGKV_BIN", program))?;
        }
    }
    report.finish();
    Ok(())
}

/// Checks or installs Chromium, Node.js and the npm packages.
pub(crate) fn prepare(options: Options) -> anyhow::Result<()> {
    Npm::new().install(options)
}

/// Checks the console as part of the test suite, using the existing build.
pub(crate) fn stage(report: &mut Report, options: Options) -> anyhow::Result<()> {
    check(report, &Npm::new(), &options.build.program("ringkv"))
}

fn check(report: &mut Report, npm: &Npm, program: &Path) -> anyhow::Result<()> {
    report.run_all(["lint", "types", "test"].map(|name| {
        let mut script = npm.script(name);
        script.env("RINGKV_BIN", program);
        (name, script)
    }))
}

/// Runs npm for the package in `testing/console`.
struct Npm {
    package: PathBuf,
    /// The Node.js to install and use if the system has none that is recent enough.
    own_node: Option<conda::Environment>,
}

impl Npm {
    fn new() -> Self {
        let version = output_of(Command::new("node").arg("--version")).unwrap_or_default();
        let is_usable = is_recent(&version) && packages::exists("npm");
        let own_node = (!is_usable).then(|| conda::Environment::new("node", &["nodejs=26.10.0"]));
        Self { package: root().join("testing/console"), own_node }
    }

    fn command(&self) -> Command {
        let mut npm = Command::new("npm");
        if let Some(node) = &self.own_node {
            let mut path = node.programs().into_os_string();
            path.push(":");
            path.push(env::var_os("PATH").unwrap_or_default());
            npm.env("PATH", path);
        }
        npm.arg("--prefix").arg(&self.package).arg("--no-update-notifier");
        npm
    }

    fn script(&self, name: &str) -> Command {
        let mut npm = self.command();
        npm.args(["run", "--silent", name]);
        npm
    }

    /// Installs whatever is missing, the browser and the packages in parallel.
    fn install(&self, options: Options) -> anyhow::Result<()> {
        let has_own_browser = env::var_os(BROWSER_VARIABLE).is_some();
        let browser: &[_] = if has_own_browser { &[] } else { &[("chromium", "chromium")] };
        thread::scope(|scope| {
            let browser = scope.spawn(|| packages::ensure_installed(browser, options.install));
            self.install_packages(options)?;
            browser.join().expect("the installation of Chromium panicked")
        })
    }

    fn install_packages(&self, options: Options) -> anyhow::Result<()> {
        if let Some(node) = &self.own_node {
            node.install(options.install)?;
        }
        let lock = self.package.join("package-lock.json");
        let wanted = fs::read(&lock).with_context(|| lock.display().to_string())?;
        let installed = self.package.join("node_modules/.installed-lock");
        if fs::read(&installed).is_ok_and(|installed| installed == wanted) {
            return Ok(());
        }
        ensure!(options.install, "the npm packages of testing/console are missing; pass --install");
        output_of(self.command().args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]))?;
        fs::write(&installed, wanted).with_context(|| installed.display().to_string())
    }
}

/// Whether the output of `node --version` names at least [`MIN_NODE_VERSION`].
fn is_recent(version: &str) -> bool {
    let major = version.trim_start_matches('v').split('.').next().unwrap_or_default();
    major.parse::<u32>().is_ok_and(|major| major >= MIN_NODE_VERSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_node_are_compared_by_number() {
        assert_eq!(["v26.0.0\n", "v27.1.0\n", "v100.0.0\n"].map(is_recent), [true; 3]);
        assert_eq!(["v25.9.0\n", "v8.17.0\n", ""].map(is_recent), [false; 3]);
    }
}
