//! Shell. Tears down a cluster, even a partially started one, and restores the machine.

use std::path::Path;
use std::time::Instant;

use anyhow::bail;

use crate::command::run;
use crate::layout::{Layout, MAX_NODES};
use crate::{cgroups, daemons, host, network, programs};

/// Tears down the cluster in `directory`.
pub(crate) fn tear_down(directory: &Path) -> anyhow::Result<()> {
    let started_at = Instant::now();
    let report = |what: &str| println!("{:>6.1} s  {what}", started_at.elapsed().as_secs_f64());
    let layout = Layout::new(directory, MAX_NODES);
    let records = daemons::records(&layout);
    // Continue after a failed step, but delete the directory only if every step succeeded.
    let mut failures = Vec::new();
    let mut record_failure = |result: anyhow::Result<()>| {
        if let Err(error) = result {
            failures.push(format!("{error:#}"));
        }
    };
    record_failure(daemons::stop(&records));
    for node in &layout.nodes {
        record_failure(daemons::kill_shims(&layout.socket(*node)));
    }
    record_failure(host::mounts().and_then(|mounts| cgroups::remove(&mounts)));
    report("stopped the processes");
    if layout.log(&programs::host_proxy(&layout).name).exists() {
        let proxy = layout.binary("kube-proxy").display().to_string();
        // The cleanup of kube-proxy 1.33 fails if nftables is not installed. Ignore that, because
        // the cluster uses iptables mode.
        let is_unused = |error: &anyhow::Error| format!("{error:#}").contains("nftables binary");
        record_failure(
            run(&proxy, &["--cleanup"]).err().filter(|it| !is_unused(it)).map_or(Ok(()), Err),
        );
    }
    record_failure(host::unmount(&layout));
    record_failure(network::remove());
    record_failure(host::restore(&layout));
    report("removed the mounts and the network");
    if !failures.is_empty() {
        bail!("the teardown is incomplete:\n{}", failures.join("\n"));
    }
    host::remove_directory(&layout)?;
    report("removed the cluster");
    Ok(())
}
