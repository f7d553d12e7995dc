//! Shell. Installs Kubernetes and Helm from conda-forge, once per version.

use std::env;
use std::path::{Path, PathBuf};

use stages::conda::Environment;

use crate::command::run;
use crate::image::Image;
use crate::layout::PAUSE_IMAGE;

/// Environment variable that overrides [`DEFAULT_VERSION`].
const VERSION_VARIABLE: &str = "RINGKV_KUBERNETES_VERSION";
const DEFAULT_VERSION: &str = "1.34.3";
const HELM: &str = "kubernetes-helm=4.2.0";
/// Where everything is installed, relative to `target`.
const DIRECTORY: &str = "cluster-programs";

/// Paths of the installed files that `up` needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Installed {
    /// Directory of the binaries.
    pub(crate) programs: PathBuf,
    pub(crate) pause_image: PathBuf,
}

fn environment() -> Environment {
    let version = env::var(VERSION_VARIABLE).ok().filter(|version| !version.is_empty());
    let kubernetes = format!("kubernetes={}", version.as_deref().unwrap_or(DEFAULT_VERSION));
    Environment::new(DIRECTORY, &[&kubernetes, HELM])
}

/// Returns the directory of the selected version's binaries.
pub(crate) fn programs() -> PathBuf {
    environment().programs()
}

/// Returns the path of a program such as Helm if it is installed, whether or not a cluster is
/// running. Otherwise returns its bare name, so that it is looked up on `PATH`.
#[must_use]
pub fn program(name: &str) -> PathBuf {
    environment().program(name)
}

/// Installs missing packages, or fails if any are missing and `may_install` is false.
pub(crate) fn install(may_install: bool) -> anyhow::Result<Installed> {
    environment().install(may_install)?;
    let pause_image = pause_image(&stages::root().join("target").join(DIRECTORY))?;
    Ok(Installed { programs: programs(), pause_image })
}

/// Builds the pause image if it is missing, and returns the path of its archive.
fn pause_image(target: &Path) -> anyhow::Result<PathBuf> {
    let image = target.join("pause.tar");
    if !image.exists() {
        let source = stages::root().join("testing/cluster/pause.rs").display().to_string();
        let program = target.join("pause");
        let output = program.display().to_string();
        run("rustc", &["-O", "-C", "target-feature=+crt-static", "-o", &output, &source])?;
        Image { program: &program, file: "pause", user: "" }.pack(&[PAUSE_IMAGE], &image)?;
    }
    Ok(image)
}
