//! A process keeps running if it cannot write its log output, for example on a full disk.

use std::fs::OpenOptions;
use std::process::Stdio;
use std::time::Duration;

use anyhow::ensure;
use e2e::cluster::{binary, free_address};
use e2e::{http, scenario, wait};
use tokio::process::{Child, Command};
use tokio::time::timeout;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// `EX_UNAVAILABLE` from sysexits.h.
const UNAVAILABLE: i32 = 69;

#[test]
fn a_router_keeps_serving_when_its_log_is_unwritable() -> anyhow::Result<()> {
    scenario(async {
        let (resp, http) = (free_address()?, free_address()?);
        let mut router = start(&resp, &http)?;
        let healthy = wait::until("the router responds", RESPONSE_TIMEOUT, || {
            http::request(&http, "GET", "/healthz", "", b"")
        });
        let response = tokio::select! {
            response = healthy => response?,
            status = router.wait() => anyhow::bail!("the router exited: {status:?}"),
        };
        ensure!(response.status == 200, "{}", response.text());

        let status = timeout(RESPONSE_TIMEOUT, start(&resp, &http)?.wait()).await??;
        ensure!(status.code() == Some(UNAVAILABLE), "expected EX_UNAVAILABLE, got {status}");
        Ok(())
    })
}

/// Starts a router that has no coordinator and logs to `/dev/full`.
fn start(resp: &str, http: &str) -> anyhow::Result<Child> {
    let full = OpenOptions::new().write(true).open("/dev/full")?;
    let mut router = Command::new(binary()?);
    router.args(["router", "--resp", resp, "--http", http, "--coordinator", "http://127.0.0.1:1"]);
    router.stdin(Stdio::null()).stdout(Stdio::null()).stderr(full);
    Ok(router.kill_on_drop(true).spawn()?)
}
