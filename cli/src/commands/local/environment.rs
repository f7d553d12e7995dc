//! Shell. Keeps the environment of `ringkv local` from overriding what it tells its components.

use std::env;
use std::os::unix::process::CommandExt as _;

use anyhow::Context as _;

use crate::output::terminal::Terminal;
use crate::variables::CommandLine;

/// It sets no password, but shows that the user expects one.
pub(super) const PASSWORD_VARIABLE: &str = "RINGKV_PASSWORD";
/// The variables of hosts and routers for which `ringkv local` has no option.
const POD_VARIABLES: [&str; 2] = ["RINGKV_INTERNAL_TLS_DIR", "RINGKV_METRICS_ADDRESS"];
/// Their other variables.
const SHARED_VARIABLES: [&str; 5] = [
    "RINGKV_LOG_FORMAT",
    "RINGKV_PASSWORD_FILE",
    "RINGKV_TLS_DIR",
    "RINGKV_TOKEN_FILE",
    "RINGKV_USERS_FILE",
];

/// If any of these variables is set, replaces this process with one that has none of them, and
/// gets their options from `line`. Clearing them for child processes is not enough, because shards
/// and the router also run as threads.
pub(super) fn drop_component_variables(
    line: &CommandLine,
    terminal: &Terminal,
) -> anyhow::Result<()> {
    if !line.variables.is_empty() {
        terminal.eprintln(&line.note());
    }
    let variables = POD_VARIABLES.into_iter().chain(SHARED_VARIABLES);
    if !variables.clone().any(is_set) {
        return Ok(());
    }
    for name in POD_VARIABLES.into_iter().filter(|name| is_set(name)) {
        terminal.eprintln(&format!("note: ignoring {name}, which applies only to pods"));
    }
    let mut command = shell::program::command().context("cannot locate ringkv")?;
    command.args(line.words.iter().skip(1));
    let unknown = line.unknown.keys().filter(|name| *name != PASSWORD_VARIABLE);
    let reported = line.variables.iter().chain(unknown);
    for name in variables.map(str::to_owned).chain(reported.cloned()) {
        command.env_remove(name);
    }
    Err(command.exec()).context("cannot restart without the RINGKV variables; unset them")
}

/// Whether the variable has a value.
pub(super) fn is_set(name: &str) -> bool {
    env::var_os(name).is_some_and(|value| !value.is_empty())
}
