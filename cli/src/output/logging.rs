//! Shell. Sets up logging to standard error, filtered by `RUST_LOG`.

use tracing_subscriber::EnvFilter;

use crate::failure::Failure;
use crate::output::terminal::Terminal;

/// The default filter for shards and routers. The block module of lsm-tree is silenced because it
/// logs every read of a corrupt block; the store reports those errors with a rate limit.
pub(crate) const FILTER: &str = "info,lsm_tree=warn,lsm_tree::table::block=off,hyper=warn";

/// Installs the global logger. `filter` applies if `RUST_LOG` is unset or empty.
pub(crate) fn start(filter: &str, terminal: &Terminal) -> Result<(), Failure> {
    let given = std::env::var(EnvFilter::DEFAULT_ENV).ok().filter(|text| !text.is_empty());
    let filter = EnvFilter::try_new(given.as_deref().unwrap_or(filter)).map_err(|error| {
        let text = given.unwrap_or_default();
        let what = "is not a valid log filter (example: info,kvnode=debug)";
        Failure::usage(format!("RUST_LOG={text:?} {what}: {error}"))
    })?;
    let writer = terminal.clone();
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(move || writer.clone())
        .with_ansi(terminal.is_interactive())
        .with_target(false)
        // Drop lines that cannot be written, for example to a full disk. Otherwise the logger
        // reports the failure on standard error, and panics if that write fails too.
        .log_internal_errors(false)
        .init();
    Ok(())
}
