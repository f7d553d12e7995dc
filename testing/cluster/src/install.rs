//! Shell. Installs Kubernetes and Helm from conda-forge, once per version.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, ensure};

use crate::command::run;
use crate::image::Image;
use crate::layout::PAUSE_IMAGE;

/// Environment variable that overrides [`DEFAULT_VERSION`].
const VERSION_VARIABLE: &str = "RINGKV_KUBERNETES_VERSION";
const DEFAULT_VERSION: &str = "1.34.3";
const HELM: &str = "kubernetes-helm=4.2.0";

/// Paths of the installed files that `up` needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Installed {
    /// Directory of the binaries.
    pub(crate) programs: PathBuf,
    pub(crate) pause_image: PathBuf,
}

/// Returns the micromamba package specs.
fn packages() -> [String; 2] {
    let version = env::var(VERSION_VARIABLE).ok().filter(|version| !version.is_empty());
    [format!("kubernetes={}", version.as_deref().unwrap_or(DEFAULT_VERSION)), HELM.to_owned()]
}

fn target() -> PathBuf {
    stages::root().join("target/cluster-programs")
}

fn environment() -> PathBuf {
    target().join(packages().join("-"))
}

/// Returns the directory of the selected version's binaries.
pub(crate) fn programs() -> PathBuf {
    environment().join("bin")
}

/// Installs missing packages, or fails if any are missing and `may_install` is false.
pub(crate) fn install(may_install: bool) -> anyhow::Result<Installed> {
    let (target, environment, packages) = (target(), environment(), packages());
    fs::create_dir_all(&target).with_context(|| format!("cannot create {}", target.display()))?;
    if !environment.exists() {
        let names = packages.join(" and ");
        ensure!(may_install, "{names} are not installed; run without --no-install once");
        println!("installing {names}");
        let unfinished = target.join("unfinished");
        let prefix = unfinished.display().to_string();
        let mut words = vec!["create", "--yes", "--quiet", "--override-channels"];
        words.extend(["--channel", "conda-forge", "--prefix", &prefix]);
        words.extend(packages.iter().map(String::as_str));
        run("micromamba", &words).with_context(|| {
            format!("cannot install {names}; `micromamba search kubernetes` lists the versions")
        })?;
        fs::rename(&unfinished, &environment).context("cannot move the installation into place")?;
    }
    Ok(Installed { programs: programs(), pause_image: pause_image(&target)? })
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
