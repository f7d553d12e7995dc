//! Pure. Renders the cluster's configuration files from templates.

use crate::certificates::AUTHORITY;
use crate::layout::{Layout, Node, PAUSE_IMAGE};

/// Renders a node's containerd configuration.
pub(crate) fn containerd(layout: &Layout, node: Node) -> String {
    render(include_str!("templates/containerd.toml"), layout, node)
}

/// Renders a node's CNI configuration.
pub(crate) fn cni(layout: &Layout, node: Node) -> String {
    render(include_str!("templates/cni.json"), layout, node)
}

/// Renders a node's kubelet configuration.
pub(crate) fn kubelet(layout: &Layout, node: Node) -> String {
    render(include_str!("templates/kubelet.yaml"), layout, node)
}

/// Renders a kubeconfig that authenticates with the client certificate `name`.
pub(crate) fn kubeconfig(layout: &Layout, name: &str) -> String {
    include_str!("templates/kubeconfig.yaml")
        .replace("${SERVER}", &layout.api_server())
        .replace("${CA}", &layout.certificate(AUTHORITY).display().to_string())
        .replace("${USER}", name)
        .replace("${CERTIFICATE}", &layout.certificate(name).display().to_string())
        .replace("${KEY}", &layout.key(name).display().to_string())
}

fn render(template: &str, layout: &Layout, node: Node) -> String {
    template
        .replace("${NODE}", &layout.node_directory(node).display().to_string())
        .replace("${SOCKET}", &layout.socket(node).display().to_string())
        .replace("${NAMESPACE}", &node.namespace())
        .replace("${POD_SUBNET}", &node.pod_subnet())
        .replace("${CA}", &layout.certificate(AUTHORITY).display().to_string())
        .replace("${PAUSE_IMAGE}", PAUSE_IMAGE)
}
