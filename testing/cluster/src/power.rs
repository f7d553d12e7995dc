//! Shell. Simulates node failures: power off, power on, and permanent loss.

use anyhow::anyhow;

use crate::layout::Layout;
use crate::{cgroups, daemons, host, network, programs, up, volumes};

/// The name that selects the API server instead of a node.
const CONTROL_PLANE: &str = "control-plane";

/// Disconnects a node and kills its kubelet and containers, or kills the API server.
pub(crate) fn off(layout: &Layout, machine: &str) -> anyhow::Result<()> {
    if machine == CONTROL_PLANE {
        return daemons::remove(layout, &programs::api_server(layout));
    }
    let node = layout.node(machine).map_err(|error| anyhow!(error))?;
    network::connect(node, false)?;
    for program in programs::of_node(layout, node) {
        daemons::remove(layout, &program)?;
    }
    cgroups::kill_node_processes(node, &host::mounts()?)
}

/// Starts a node or the API server. The spare, or a removed node, registers as a new Node.
pub(crate) fn on(layout: &Layout, machine: &str) -> anyhow::Result<()> {
    if machine == CONTROL_PLANE {
        daemons::start(layout, &programs::api_server(layout))?;
        return up::wait_for_api_server(layout);
    }
    let node = layout.node(machine).map_err(|error| anyhow!(error))?;
    network::connect(node, true)?;
    programs::of_node(layout, node).iter().try_for_each(|program| {
        daemons::remove(layout, program)?;
        daemons::start(layout, program)
    })
}

/// Removes a node permanently: powers it off, deletes its Node and wipes its node-bound volumes.
pub(crate) fn remove(layout: &Layout, name: &str) -> anyhow::Result<()> {
    let node = layout.node(name).map_err(|error| anyhow!(error))?;
    off(layout, name)?;
    up::kubectl(layout, &["delete", "node", name, "--ignore-not-found"])?;
    volumes::wipe(layout, node)
}
