//! Pure. Checks that versions which are stated in several files agree.

use std::collections::BTreeSet;

use super::{File, Violations};

const SIMULATION_LOCK: &str = "testing/simulation/Cargo.lock";

pub(super) fn check(files: &[File], violations: &mut Violations) {
    let find = |path: &str| files.iter().find(|file| file.path == path);
    if let Some(toolchain) = find("rust-toolchain.toml") {
        check_rust(toolchain, files, violations);
    }
    if let Some(main) = find("Cargo.lock")
        && let Some(simulation) = find(SIMULATION_LOCK)
    {
        check_locks(main, simulation, violations);
    }
}

/// Only the pinned toolchain is tested, so it is also the minimum that the project can promise.
fn check_rust(toolchain: &File, files: &[File], violations: &mut Violations) {
    let channel = value(&toolchain.text, "channel");
    let Some((version, _)) = channel.and_then(|channel| channel.rsplit_once('.')) else {
        return violations.add(toolchain, 0, "the channel must be an exact version");
    };
    for file in files {
        let expected = match file.path.as_str() {
            "Cargo.toml" | "testing/simulation/Cargo.toml" => {
                format!("rust-version = \"{version}\"")
            }
            "README.md" => format!("Rust {version} or newer"),
            _ => continue,
        };
        if !file.text.contains(&expected) {
            violations.add(file, 0, format!("must say `{expected}`, to match the toolchain"));
        }
    }
}

/// The simulation must test the versions of the libraries that are shipped.
fn check_locks(main: &File, simulation: &File, violations: &mut Violations) {
    let shipped = packages(&main.text);
    for (name, version) in packages(&simulation.text).difference(&shipped) {
        let mut versions = shipped.iter().filter(|(other, _)| other == name);
        if let Some((_, wanted)) = versions.find(|(_, other)| series(other) == series(version)) {
            let remedy = format!("cargo update {name}@{version} --precise {wanted}");
            violations.add(simulation, 0, format!("differs from Cargo.lock; run `{remedy}` there"));
        }
    }
}

/// The position and value of the first nonzero number, which compatible versions have in common.
fn series(version: &str) -> Option<(usize, &str)> {
    version.split('.').enumerate().find(|(_, number)| *number != "0")
}

/// The names and versions in a lock file.
fn packages(lock: &str) -> BTreeSet<(&str, &str)> {
    let entries = lock.split("[[package]]");
    entries.filter_map(|entry| value(entry, "name").zip(value(entry, "version"))).collect()
}

/// The value of the first line of the form `key = "value"`.
fn value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(" = \"")?.strip_suffix('"'))
}
