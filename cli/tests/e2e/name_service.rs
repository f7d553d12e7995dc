//! Host names in the static binary, which crashes if it loads the machine's name service modules.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, binary};
use e2e::scenario;

/// Runs its arguments with the file `$0` as nsswitch.conf, and without the socket of nscd.
const WITH_NSSWITCH: &str =
    r#"mount --bind "$0" /etc/nsswitch.conf; mount -t tmpfs none /run; exec "$@""#;

#[test]
fn only_a_dynamic_binary_follows_nsswitch_conf() -> anyhow::Result<()> {
    let may_mount = Command::new("unshare").args(["--mount", "true"]).output();
    if !may_mount.is_ok_and(|output| output.status.success()) {
        stages::skips::record("a mount namespace requires root");
        return Ok(());
    }
    let libraries = Command::new("ldd").arg(binary()?).output()?.stdout;
    let is_static = !String::from_utf8_lossy(&libraries).contains("libc.so");
    scenario(async {
        let mut cluster = LocalCluster::start(Options::shards(1)).await?;
        let port = cluster.http.rsplit(':').next().unwrap_or_default();
        let nsswitch = tempfile::NamedTempFile::new()?;
        for (services, resolves) in [("files", true), ("missing_module", is_static)] {
            fs::write(&nsswitch, format!("hosts: {services}\n"))?;
            let mut status = Command::new("unshare");
            status.args(["--mount", "sh", "-ec", WITH_NSSWITCH]).arg(nsswitch.path());
            status.arg(binary()?).args(["status", &format!("--url=localhost:{port}")]);
            let output = status.output()?;
            ensure!(output.status.success() == resolves, "{services}: {output:?}");
        }
        cluster.stop().await
    })
}
