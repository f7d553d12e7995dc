//! Pure. The parts of the repository whose changes affect only some stages. A file in no area
//! affects every stage, so a missing entry costs time, but never coverage.

use std::path::Path;

/// A set of files that the same stages test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Area {
    /// The code that executes commands, which is the same with and without Kubernetes.
    DataPath,
    /// What is used only on Kubernetes, and the pages that its scenarios check.
    Deployment,
    Console,
    Simulation,
    Model,
    Manual,
}

/// The files and directories of each area. The first match counts.
pub(super) const PATHS: [(Area, &[&str]); 6] = [
    (Area::DataPath, DATA_PATH),
    (Area::Deployment, DEPLOYMENT),
    (Area::Console, &["router/console", "testing/console"]),
    (Area::Simulation, &["testing/simulation"]),
    (Area::Model, &["testing/model"]),
    (Area::Manual, MANUAL),
];

const DATA_PATH: &[&str] = &[
    "cli/tests",
    "crates/data/btree",
    "crates/data/commands",
    "crates/data/engine",
    "crates/tools/import",
    "crates/protocols/rdb",
    "crates/protocols/renaming",
    "crates/protocols/resp",
    "crates/data/runner",
    "crates/data/scripting",
    "crates/data/store",
    "crates/data/transactions",
    "kvnode/src/eviction",
    "kvnode/src/executor",
    "kvnode/src/server",
    "router/src/commands",
    "router/src/data",
    "router/src/memory",
    "router/tests",
    "testing/e2e/compatibility",
    "testing/hot-paths",
];

const DEPLOYMENT: &[&str] = &[
    "README.md",
    "charts",
    "cli/src/plugin",
    "crates/control/crd",
    "crds",
    "docs/reference/metrics.md",
    "docs/start/getting-started.md",
    "docs/troubleshooting.md",
    "examples",
    "operator",
    "router/src/kubernetes",
    "testing/cluster",
    "testing/e2e/kubernetes",
    "testing/e2e/operator",
];

const MANUAL: &[&str] =
    &[".github/ISSUE_TEMPLATE", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "docs"];

impl Area {
    /// Returns the area of a file, given relative to the root. `a.rs` belongs to the directory `a`.
    pub(super) fn of(path: &str) -> Option<Self> {
        let path = Path::new(path.strip_suffix(".rs").unwrap_or(path));
        let contains = |parents: &[&str]| parents.iter().any(|parent| path.starts_with(parent));
        PATHS.into_iter().find_map(|(area, parents)| contains(parents).then_some(area))
    }
}
