//! Shell. Keeps the environment variables that configure pods away from a local cluster.

use std::env;
use std::os::unix::process::CommandExt as _;

use anyhow::Context as _;

use crate::output::terminal::Terminal;

const TLS_VARIABLES: [&str; 2] = ["RINGKV_TLS_DIR", "RINGKV_INTERNAL_TLS_DIR"];
pub(crate) const USERS_VARIABLE: &str = "RINGKV_USERS_FILE";

/// If any of the variables is set, replaces this process with one that has none of them. Clearing
/// them for child processes is not enough, because shards and the router also run as threads.
///
/// The users file becomes an option, unless `has_users_option` says that there is one already.
pub(super) fn drop_pod_variables(
    has_users_option: bool,
    terminal: &Terminal,
) -> anyhow::Result<()> {
    let value = |name: &str| env::var_os(name).filter(|value| !value.is_empty());
    let variables = TLS_VARIABLES.into_iter().chain([USERS_VARIABLE]);
    if variables.clone().all(|name| env::var_os(name).is_none()) {
        return Ok(());
    }
    for name in TLS_VARIABLES.into_iter().filter(|name| value(name).is_some()) {
        terminal.eprintln(&format!("note: ignoring {name}; `ringkv local` takes only --tls-dir"));
    }
    let mut command = shell::program::command().context("cannot locate ringkv")?;
    command.args(env::args_os().skip(1));
    if let Some(path) = value(USERS_VARIABLE).filter(|_| !has_users_option) {
        command.arg("--users-file").arg(path);
    }
    variables.for_each(|name| _ = command.env_remove(name));
    Err(command.exec()).context("cannot restart without the RINGKV variables; unset them")
}
