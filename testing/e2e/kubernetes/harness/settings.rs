//! Shell. Test settings from environment variables: the cluster, the tools and the images.
//! `KUBECONFIG` is ignored, because it may name a cluster that the scenarios must not damage.
//!
//! | variable | meaning |
//! |---|---|
//! | `RINGKV_KUBECONFIG` | the cluster; without it these tests are skipped |
//! | `KUBECTL`, `HELM` | the binaries to use instead of those on `PATH` |
//! | `RINGKV_IMAGE` | the ringkv image to use instead of the chart's default |
//! | `RINGKV_NEXT_IMAGE` | the same image under another name, for rolling updates |
//! | `RINGKV_LOAD_IMAGE` | the image of `ringkv-load` |
//! | `RINGKV_TEST_CLUSTER` | `1`: `cargo xtask cluster` runs the cluster; nodes may be broken |
//! | `RINGKV_KIND_CLUSTER`, `RINGKV_KIND_ENGINE` | set by `cargo xtask kind`; nodes may be killed |
//! | `RINGKV_FIRST_IMAGE`, `RINGKV_FIRST_CHART` | the build of commit dfd6aa0, to upgrade from |
//! | `RINGKV_SECOND_IMAGE`, `RINGKV_SECOND_CHART` | the same for commit 6987668 |
//! | `RINGKV_OLDER_IMAGE`, `RINGKV_OLDER_CHART` | the same for 0.4.0 |
//! | `RINGKV_PREVIOUS_IMAGE`, `RINGKV_PREVIOUS_CHART` | the same for the latest release |
//! | `RINGKV_LONG` | `1`: run the replication tests at full size, and fail on long pauses |

use std::env;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, ensure};
use stages::processes::select_cluster;
pub(crate) use stages::root;
use stages::skips;

use super::kind::Kind;

/// The settings read from the environment.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// An absolute path.
    pub(crate) kubeconfig: PathBuf,
    pub(crate) kubectl: PathBuf,
    pub(crate) helm: PathBuf,
    /// The image under test, as `repository:tag`.
    pub(crate) image: String,
    pub(crate) next_image: String,
    pub(crate) load_image: String,
    /// Whether nodes may be cut off and processes killed.
    pub(crate) own_cluster: bool,
    pub(crate) kind: Option<Kind>,
    /// The image and chart directory of each earlier release to upgrade from.
    pub(crate) first_release: Option<(String, String)>,
    pub(crate) second_release: Option<(String, String)>,
    pub(crate) older_release: Option<(String, String)>,
    pub(crate) previous_release: Option<(String, String)>,
    pub(crate) is_long: bool,
    /// The directory in which the sample applications are built.
    pub(crate) applications: PathBuf,
}

/// Returns the settings, or records a skip and returns `None` if there is no cluster.
pub(crate) fn settings() -> anyhow::Result<Option<&'static Settings>> {
    static SETTINGS: OnceLock<Settings> = OnceLock::new();
    let Some(kubeconfig) = env::var_os("RINGKV_KUBECONFIG") else {
        skips::record("no Kubernetes cluster; run `cargo xtask kind`");
        return Ok(None);
    };
    // If the file were missing, kubectl would fall back to a default cluster.
    let kubeconfig = std::fs::canonicalize(kubeconfig).context("RINGKV_KUBECONFIG")?;
    Ok(Some(SETTINGS.get_or_init(|| read(kubeconfig))))
}

/// Whether this is a long run, the only kind in which a scenario fails for being slow.
pub(super) fn is_long() -> bool {
    is_set("RINGKV_LONG")
}

fn read(kubeconfig: PathBuf) -> Settings {
    let text = |name: &str, default: String| env::var(name).unwrap_or(default);
    let image = text("RINGKV_IMAGE", chart_image());
    let release = |name: &str| {
        let variable = |suffix: &str| env::var(format!("RINGKV_{name}_{suffix}")).ok();
        variable("IMAGE").zip(variable("CHART"))
    };
    let kind = env::var("RINGKV_KIND_CLUSTER").ok().zip(env::var("RINGKV_KIND_ENGINE").ok());
    Settings {
        kubeconfig,
        kubectl: text("KUBECTL", "kubectl".to_owned()).into(),
        helm: text("HELM", "helm".to_owned()).into(),
        next_image: text("RINGKV_NEXT_IMAGE", format!("{image}-next")),
        load_image: text("RINGKV_LOAD_IMAGE", "localhost/ringkv-load:e2e".to_owned()),
        own_cluster: is_set("RINGKV_TEST_CLUSTER"),
        kind: kind.map(|(name, engine)| Kind { name, engine }),
        first_release: release("FIRST"),
        second_release: release("SECOND"),
        older_release: release("OLDER"),
        previous_release: release("PREVIOUS"),
        is_long: is_long(),
        applications: root().join("target/applications"),
        image,
    }
}

fn is_set(name: &str) -> bool {
    env::var_os(name).is_some_and(|value| value == "1")
}

/// The chart's default image.
fn chart_image() -> String {
    format!("ghcr.io/ringkv/ringkv:{}", env!("CARGO_PKG_VERSION"))
}

impl Settings {
    /// Returns a command whose environment selects the cluster under test, and no other.
    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        select_cluster(&mut command, &self.kubeconfig);
        command
    }

    /// Whether this is our own test cluster, whose nodes may be broken. Reports a skip if not.
    pub(crate) fn can_break_nodes(&self, what: &str) -> bool {
        if !self.own_cluster {
            skips::record(format!("{what}; only on the cluster of `cargo xtask cluster`"));
        }
        self.own_cluster
    }

    /// Whether nodes and processes can be killed, which kind allows too. Reports a skip if not.
    pub(crate) fn can_kill(&self, what: &str) -> bool {
        self.kind.is_some() || self.can_break_nodes(what)
    }
}

/// Lists the files in a directory of the repository, sorted. Fails if there are none.
pub(crate) fn files_in(folder: &str) -> anyhow::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(root().join(folder)).with_context(|| folder.to_owned())?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    files.sort();
    ensure!(!files.is_empty(), "{folder} is empty");
    Ok(files)
}
