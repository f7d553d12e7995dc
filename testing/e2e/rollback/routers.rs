//! Shell. Starts routers of either release beside a local cluster.

use std::path::Path;
use std::process::Stdio;

use e2e::cluster::{LocalCluster, SETTLE_TIMEOUT, free_address};
use e2e::resp::Client;
use e2e::wait;
use tokio::process::{Child, Command};

/// Returns the address of a new router, and the command that starts it. The process is killed on
/// drop.
pub(crate) fn command(program: &Path, cluster: &LocalCluster) -> anyhow::Result<(String, Command)> {
    let address = free_address()?;
    let mut command = Command::new(program);
    command
        .args(["router", "--threads=2", "--resp", &address, "--http", &free_address()?])
        .arg(format!("--coordinator=http://{}", cluster.coordinator))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true);
    Ok((address, command))
}

/// Starts a router without a login, and waits until it serves. Returns its address and process.
pub(crate) async fn start(
    program: &Path,
    cluster: &LocalCluster,
) -> anyhow::Result<(String, Child)> {
    let (address, mut command) = command(program, cluster)?;
    let process = command.spawn()?;
    wait::until("the router serves", SETTLE_TIMEOUT, async || {
        Client::connect(&address).await?.require("EXISTS none", "0").await
    })
    .await?;
    Ok((address, process))
}
