//! Shell. Tears down a cluster, even a partially started one, and restores the machine.

use std::path::Path;
use std::time::Instant;

use anyhow::bail;

use crate::command::run;
use crate::layout::{Layout, MAX_NODES};
use crate::{cgroups, daemons, host, network, programs};

/// Tears down the cluster in `directory`.
pub(crate) fn end(directory: &Path) -> anyhow::Result<()> {
    let began = Instant::now();
    let say = |what: &str| println!("{:>6.1} s  {what}", began.elapsed().as_secs_f64());
    let layout = Layout::new(directory, MAX_NODES);
    let records = daemons::records(&layout);
    // Continue after a failed step, but delete the directory only if every step succeeded.
    let mut failures = Vec::new();
    let mut note = |result: anyhow::Result<()>| {
        if let Err(error) = result {
            failures.push(format!("{error:#}"));
        }
    };
    note(daemons::end(&records));
    for node in &layout.nodes {
        note(daemons::end_shims(&layout.socket(*node)));
    }
    note(host::mounts().and_then(|mounts| cgroups::remove(&mounts)));
    say("stopped the processes");
    if layout.log(&programs::host_proxy(&layout).name).exists() {
        let proxy = layout.binary("kube-proxy").display().to_string();
        // kube-proxy 1.33 also fails if tools for unused proxy modes are missing.
        let is_unused = |error: &anyhow::Error| format!("{error:#}").contains("nftables binary");
        note(run(&proxy, &["--cleanup"]).err().filter(|it| !is_unused(it)).map_or(Ok(()), Err));
    }
    note(host::unmount(&layout));
    note(network::remove());
    note(host::restore(&layout));
    say("removed the mounts and the network");
    if !failures.is_empty() {
        bail!("the teardown is incomplete:\n{}", failures.join("\n"));
    }
    host::forget(&layout)?;
    say("removed the cluster");
    Ok(())
}
