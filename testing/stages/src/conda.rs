//! Shell. Installs programs from conda-forge with micromamba, once per set of versions.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::processes::output_of;
use crate::{packages, root, skips};

const REMEDY: &str = "install micromamba, and pass --install to `cargo xtask`";

/// A set of conda-forge packages, installed together under `target`.
#[derive(Clone, Debug)]
pub struct Environment {
    parent: PathBuf,
    packages: Vec<String>,
}

/// The servers that the tests of backups and imports run: Garage, for S3, and Valkey.
#[must_use]
pub fn test_servers() -> Environment {
    Environment::new("test-servers", &["garage=2.2.0", "valkey-server=9.1.0"])
}

/// A Redis with the commands that Debian's version lacks. Valkey's package has programs of the same
/// names, so the two cannot share an environment.
#[must_use]
pub fn redis() -> Environment {
    Environment::new("redis", &["redis-server=8.8.0"])
}

/// The test runner cargo-nextest.
#[must_use]
pub fn nextest() -> Environment {
    Environment::new("nextest-runner", &["cargo-nextest=0.9.132"])
}

/// A Prometheus with Kubernetes service discovery, which Debian's build omits.
#[must_use]
pub fn prometheus() -> Environment {
    Environment::new("prometheus", &["prometheus=2.34.0"])
}

impl Environment {
    /// Describes an environment in `target/DIRECTORY`. Each package is given as `NAME=VERSION`.
    #[must_use]
    pub fn new(directory: &str, packages: &[&str]) -> Self {
        let packages = packages.iter().map(|package| (*package).to_owned()).collect();
        Self { parent: root().join("target").join(directory), packages }
    }

    fn prefix(&self) -> PathBuf {
        self.parent.join(self.packages.join("-"))
    }

    /// Returns the directory of the installed binaries.
    #[must_use]
    pub fn programs(&self) -> PathBuf {
        self.prefix().join("bin")
    }

    /// Returns the path of a program if the environment is installed. Otherwise returns its bare
    /// name, so that it is looked up on `PATH`.
    #[must_use]
    pub fn program(&self, name: &str) -> PathBuf {
        Some(self.programs().join(name)).filter(|path| path.exists()).unwrap_or_else(|| name.into())
    }

    /// Whether [`Self::program`] exists. If not, records that the current test is skipped.
    #[must_use]
    pub fn provides(&self, name: &str) -> bool {
        let is_found = packages::exists(&self.program(name).to_string_lossy());
        if !is_found {
            skips::record(format!("{name} is not installed; {REMEDY}"));
        }
        is_found
    }

    /// Installs the packages unless they are installed already.
    ///
    /// # Errors
    /// Fails if they are missing, and installing them is not allowed or does not succeed.
    pub fn install(&self, may_install: bool) -> anyhow::Result<()> {
        if self.prefix().exists() {
            return Ok(());
        }
        let names = self.packages.join(", ");
        ensure!(may_install && packages::exists("micromamba"), "missing {names}; {REMEDY}");
        println!("installing {names} from conda-forge into {}", self.parent.display());
        fs::create_dir_all(&self.parent)
            .with_context(|| format!("cannot create {}", self.parent.display()))?;
        let unfinished = self.parent.join("unfinished");
        let mut micromamba = Command::new("micromamba");
        micromamba.args(["create", "--yes", "--quiet", "--override-channels"]);
        micromamba.args(["--channel", "conda-forge", "--prefix"]).arg(&unfinished);
        output_of(micromamba.args(&self.packages)).with_context(|| {
            format!("cannot install {names}; `micromamba search NAME` lists the versions")
        })?;
        fs::rename(&unfinished, self.prefix()).context("cannot move the installation into place")
    }
}
