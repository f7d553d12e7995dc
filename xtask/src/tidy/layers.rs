//! Pure. Checks that dependencies follow the layers of docs/internals/architecture.md.

use std::collections::BTreeMap;

use super::manifests::dependencies;
use super::{File, Violations};

/// The directories of each layer, lowest first. A crate may depend on the layers below its own, and
/// on the crates that share its directory.
const LAYERS: [&[&str]; 10] = [
    &["crates/foundation/"],
    &["crates/protocols/"],
    &["crates/communication/"],
    &["crates/data/"],
    &["crates/control/"],
    &["kvnode/", "router/", "operator/"],
    &["crates/tools/"],
    &["cli/"],
    &["testing/"],
    &["xtask/"],
];

pub(super) fn check(files: &[File], violations: &mut Violations) {
    let manifests = || files.iter().filter(|file| file.path.ends_with("/Cargo.toml"));
    let layers: BTreeMap<&str, (usize, &str)> =
        manifests().filter_map(|file| Some((package_name(file)?, layer_of(&file.path)?))).collect();
    for file in manifests() {
        let Some((own_level, own_directory)) = layer_of(&file.path) else {
            violations.add(file, 0, "is in no layer; move it into a subdirectory of crates");
            continue;
        };
        for (line, name, _) in dependencies(&file.text) {
            let table = file.text.lines().take(line).filter(|line| line.starts_with('[')).last();
            let is_allowed = layers
                .get(name)
                .is_none_or(|(level, directory)| *level < own_level || *directory == own_directory);
            if !is_allowed && table != Some("[dev-dependencies]") {
                violations.add(file, line, format!("may not depend on {name}"));
            }
        }
    }
}

/// Returns the index of the layer that contains `path`, and the directory that does.
fn layer_of(path: &str) -> Option<(usize, &'static str)> {
    LAYERS.into_iter().enumerate().find_map(|(level, directories)| {
        Some((level, *directories.iter().find(|directory| path.starts_with(**directory))?))
    })
}

fn package_name(manifest: &File) -> Option<&str> {
    manifest.text.lines().find_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"'))
}
