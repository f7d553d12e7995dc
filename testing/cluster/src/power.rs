//! Shell. Machines that die, and are started again.

use anyhow::anyhow;

use crate::layout::Layout;
use crate::{cgroups, daemons, host, network, programs, up};

/// The machine of the API server.
const CONTROL_PLANE: &str = "control-plane";

/// Cuts its network, and kills its kubelet and containers.
pub(crate) fn off(layout: &Layout, machine: &str) -> anyhow::Result<()> {
    if machine == CONTROL_PLANE {
        return daemons::remove(layout, &programs::api_server(layout));
    }
    let node = layout.node(machine).map_err(|wrong| anyhow!(wrong))?;
    network::connect(node, false)?;
    daemons::remove(layout, &programs::kubelet(layout, node))?;
    cgroups::empty(node, &host::mounts()?)
}

/// Ends that.
pub(crate) fn on(layout: &Layout, machine: &str) -> anyhow::Result<()> {
    if machine == CONTROL_PLANE {
        daemons::start(layout, &programs::api_server(layout))?;
        return up::wait_for_api_server(layout);
    }
    let node = layout.node(machine).map_err(|wrong| anyhow!(wrong))?;
    network::connect(node, true)?;
    daemons::start(layout, &programs::kubelet(layout, node))
}
