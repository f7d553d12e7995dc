//! Shell. Test settings from environment variables: the cluster, the tools and the images.
//!
//! | variable | meaning |
//! |---|---|
//! | `KUBECONFIG` | the cluster; without it these tests are skipped |
//! | `RINGKV_REQUIRE_KUBERNETES` | `1`: fail instead of skipping if there is no cluster |
//! | `KUBECTL`, `HELM` | the binaries to use instead of those on `PATH` |
//! | `RINGKV_IMAGE` | the ringkv image to use instead of the chart's default |
//! | `RINGKV_NEXT_IMAGE` | the same image under another name, for rolling updates |
//! | `RINGKV_LOAD_IMAGE` | the image of `ringkv-load` |
//! | `RINGKV_TEST_CLUSTER` | `1`: `cargo xtask cluster` runs the cluster; nodes may be broken |
//! | `RINGKV_KIND_CLUSTER` | the name of the kind cluster, if any; nodes may be killed |
//! | `RINGKV_FIRST_IMAGE`, `RINGKV_FIRST_CHART` | the build of commit dfd6aa0, to upgrade from |
//! | `RINGKV_PREVIOUS_IMAGE`, `RINGKV_PREVIOUS_CHART` | the same for commit 6987668 |
//! | `RINGKV_LONG` | `1`: run the replication tests at full size, and fail on long pauses |

use std::env;
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::{Context, ensure};
pub(crate) use stages::root;

/// The settings read from the environment.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) kubectl: PathBuf,
    pub(crate) helm: PathBuf,
    /// The image under test, as `repository:tag`.
    pub(crate) image: String,
    pub(crate) next_image: String,
    pub(crate) load_image: String,
    /// Whether nodes may be cut off and processes killed.
    pub(crate) own_cluster: bool,
    pub(crate) kind_cluster: Option<String>,
    /// The image and chart directory of each earlier release to upgrade from.
    pub(crate) first_release: Option<(String, String)>,
    pub(crate) previous_release: Option<(String, String)>,
    pub(crate) is_long: bool,
    /// The directory in which the sample applications are built.
    pub(crate) applications: PathBuf,
}

/// Returns the settings, or `None` if there is no cluster and tests may be skipped.
pub(crate) fn settings() -> anyhow::Result<Option<&'static Settings>> {
    static SETTINGS: OnceLock<Settings> = OnceLock::new();
    if env::var_os("KUBECONFIG").is_none_or(|value| value.is_empty()) {
        let required = is_set("RINGKV_REQUIRE_KUBERNETES");
        ensure!(!required, "RINGKV_REQUIRE_KUBERNETES is set, but KUBECONFIG is not");
        println!("    skipped: no Kubernetes; set KUBECONFIG, or run `cargo xtask e2e`");
        return Ok(None);
    }
    Ok(Some(SETTINGS.get_or_init(read)))
}

fn read() -> Settings {
    let text = |name: &str, default: String| env::var(name).unwrap_or(default);
    let image = text("RINGKV_IMAGE", chart_image());
    let release = |name: &str| {
        let variable = |suffix: &str| env::var(format!("RINGKV_{name}_{suffix}")).ok();
        variable("IMAGE").zip(variable("CHART"))
    };
    Settings {
        kubectl: text("KUBECTL", "kubectl".to_owned()).into(),
        helm: text("HELM", "helm".to_owned()).into(),
        next_image: text("RINGKV_NEXT_IMAGE", format!("{image}-next")),
        load_image: text("RINGKV_LOAD_IMAGE", "localhost/ringkv-load:e2e".to_owned()),
        own_cluster: is_set("RINGKV_TEST_CLUSTER"),
        kind_cluster: env::var("RINGKV_KIND_CLUSTER").ok(),
        first_release: release("FIRST"),
        previous_release: release("PREVIOUS"),
        is_long: is_set("RINGKV_LONG"),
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
    /// Whether this is our own test cluster, whose nodes may be broken. Reports a skip if not.
    pub(crate) fn can_break_nodes(&self, what: &str) -> bool {
        if !self.own_cluster {
            println!("    skipped: {what}; only on the cluster of `cargo xtask cluster`");
        }
        self.own_cluster
    }

    /// Whether nodes and processes can be killed, which kind allows too. Reports a skip if not.
    pub(crate) fn can_kill(&self, what: &str) -> bool {
        self.kind_cluster.is_some() || self.can_break_nodes(what)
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
