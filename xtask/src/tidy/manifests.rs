//! Pure. Rules for Cargo.toml files: lints and dependency versions come from the workspace, pure
//! crates have only pure dependencies, and only test builds enable planted bugs.

use super::{File, PURE_CRATES, Violations};

/// The only crate that may have lints of its own, which allow unsafe code.
const MAY_BE_UNSAFE: &str = "crates/foundation/resolver/Cargo.toml";
/// The only dependencies allowed in pure crates. None of them does I/O, blocks or reads the clock.
const PURE_DEPENDENCIES: [&str; 23] = [
    "bytes",
    "ciborium-ll",
    "crc",
    "crc-fast",
    "data-encoding",
    "half",
    "handoff",
    "insta",
    "invariant",
    "judge",
    "md-5",
    "memchr",
    "planted",
    "proptest",
    "raft",
    "resp",
    "ring",
    "serde",
    "serde_json",
    "sha1",
    "slog",
    "thiserror",
    "xxhash-rust",
];

/// The feature that enables planted bugs, split in two so that this file passes its own check.
const PLANTED_FEATURE: &str = concat!("planted/", "planted");
/// Path prefixes of the files that may mention that feature.
const MAY_ENABLE_PLANTED: [&str; 3] =
    ["xtask/src/mutations", "docs/", "testing/simulation/Cargo.toml"];

pub(super) fn check(file: &File, violations: &mut Violations) {
    check_planted(file, violations);
    let is_own_workspace = file.text.contains("[workspace]\n");
    if !file.path.ends_with("/Cargo.toml") || is_own_workspace {
        return;
    }
    if !file.text.contains("[lints]\nworkspace = true") && file.path != MAY_BE_UNSAFE {
        violations.add(file, 0, "lacks `[lints]` with `workspace = true`");
    }
    let is_pure = PURE_CRATES.iter().any(|path| file.path.starts_with(path));
    for (line, name, value) in dependencies(&file.text) {
        if is_pure && !PURE_DEPENDENCIES.contains(&name) {
            violations.add(file, line, format!("may not depend on {name}"));
        }
        if !name.ends_with(".workspace") && !value.contains("workspace = true") {
            let message = format!("{name} does not come from [workspace.dependencies]");
            violations.add(file, line, message);
        }
    }
}

/// Whether the line is a dev-dependency of xtask. Only test builds use those.
fn is_xtask_dev_dependency(file: &File, line: &str) -> bool {
    let dev_dependencies = file.text.split_once("[dev-dependencies]").map_or("", |(_, rest)| rest);
    file.path == "xtask/Cargo.toml" && dev_dependencies.contains(line)
}

/// Checks that only the workspace's test build and `cargo xtask mutations` enable planted bugs.
fn check_planted(file: &File, violations: &mut Violations) {
    let may_plant = MAY_ENABLE_PLANTED.iter().any(|path| file.path.starts_with(path));
    let is_manifest = file.path.ends_with("Cargo.toml");
    let is_own = file.path == "crates/foundation/planted/Cargo.toml";
    for (index, line) in file.text.lines().enumerate() {
        let enables_feature = line.contains(PLANTED_FEATURE) && !may_plant;
        let enables = is_manifest
            && !is_xtask_dev_dependency(file, line)
            && line.contains("planted")
            && line.contains("features");
        let by_default = is_own && line.trim_start().starts_with("default");
        if enables_feature || enables || by_default {
            let message = "enables planted bugs; only `cargo xtask mutations` may do that";
            violations.add(file, index + 1, message);
        }
    }
}

/// Returns the line number, crate name and value of each entry in the dependency tables.
pub(super) fn dependencies(text: &str) -> impl Iterator<Item = (usize, &str, &str)> {
    let mut inside = false;
    text.lines().enumerate().filter_map(move |(index, line)| {
        if line.starts_with('[') {
            inside = line.contains("dependencies]");
            return None;
        }
        let (name, value) = line.split_once('=').filter(|_| inside && !line.starts_with('#'))?;
        let (name, value) = (name.trim(), value.trim());
        match name.strip_suffix(".workspace") {
            Some(name) if value == "true" => Some((index + 1, name, "workspace = true")),
            _ => Some((index + 1, name, value)),
        }
    })
}
