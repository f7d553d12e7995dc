//! Pure. Keeps real threads, waits and clocks out of the code that the simulation runs, where they
//! would hang a run or make it impossible to replay.

use super::source::{has_word, is_test};
use super::{File, Violations};

/// The code that storage processes run in the simulation. They share a runtime.
const STORAGE: [&str; 4] = [
    "crates/communication/net/",
    "crates/communication/shard-api/",
    "crates/data/store/",
    "kvnode/",
];
/// The other code with side effects that the simulation runs.
const OTHERS: [&str; 5] = [
    "crates/data/commands/",
    "crates/control/rebalance/",
    "crates/data/runner/",
    "crates/data/scripting/",
    "router/",
];
/// The files that start a real process's threads, which the simulation does not do.
const EXEMPT: [&str; 5] = [
    "crates/communication/net/src/security/reload.rs",
    "kvnode/src/app.rs",
    "kvnode/src/replication.rs",
    "kvnode/src/server.rs",
    "router/src/app.rs",
];

/// Each forbidden name, and its replacement.
const FORBIDDEN: [(&str, &str); 10] = [
    ("SystemTime::now", "shell::clock"),
    ("block_in_place", "shell::blocking::run"),
    ("blocking_recv", "shell::blocking::receive"),
    ("clock_gettime", "shell::clock"),
    ("spawn_blocking", "shell::blocking::run"),
    ("thread::Builder", "shell::blocking::spawn"),
    ("thread::park", "shell::blocking::Condvar"),
    ("thread::scope", "shell::blocking::spawn"),
    ("thread::sleep", "shell::blocking::sleep"),
    ("thread::spawn", "shell::blocking::spawn"),
];
/// These tasks would outlive a simulated process.
const FORBIDDEN_IN_STORAGE: [(&str, &str); 3] = [
    ("tokio::spawn", "shell::task::spawn"),
    ("tokio::task::spawn", "shell::task::spawn"),
    ("tokio::task::spawn_local", "shell::task::spawn_local"),
];

pub(super) fn check(file: &File, violations: &mut Violations) {
    let is_in = |paths: &[&str]| paths.iter().any(|path| file.path.starts_with(path));
    if !file.path.ends_with(".rs") || is_test(file) {
        return;
    }
    let mut forbidden = Vec::new();
    if is_in(&STORAGE) {
        forbidden.extend(FORBIDDEN_IN_STORAGE);
    }
    if (is_in(&STORAGE) || is_in(&OTHERS)) && !is_in(&EXEMPT) {
        forbidden.extend(FORBIDDEN);
    }
    for (number, line) in (1..).zip(file.text.lines().take_while(|line| *line != "mod tests {")) {
        let code = line.split("//").next().unwrap_or_default();
        for (name, replacement) in forbidden.iter().filter(|(name, _)| has_word(code, name)) {
            violations.add(file, number, format!("{name} cannot be simulated; use {replacement}"));
        }
    }
}
