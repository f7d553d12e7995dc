//! Checks that every file that names the oldest supported Kubernetes version names the same one.

use std::fs;
use std::path::Path;

/// The version whose `k8s-openapi` types are compiled in.
const OLDEST: &str = "1.33";

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    fs::read_to_string(root.join(path)).unwrap_or_default()
}

#[test]
fn every_place_names_the_same_versions_of_kubernetes() {
    let range = format!("Kubernetes {OLDEST} or newer");
    for (file, expected) in [
        ("Cargo.toml", format!("\"v{}\"", OLDEST.replace('.', "_"))),
        ("README.md", range.clone()),
        ("docs/start/getting-started.md", range.clone()),
        ("charts/ringkv/README.md", range),
        (".github/workflows/e2e.yml", format!("node: v{OLDEST}.")),
    ] {
        assert!(read(file).contains(&expected), "{file} does not contain {expected:?}");
    }
}
