//! Shell. The cluster's network: a namespace per node, veth pairs to a bridge, and routes to the
//! pod subnets.

use std::fs;
use std::path::Path;

use anyhow::Context;

use crate::command::{run, run_words};
use crate::layout::{BRIDGE, HOST_ADDRESS, Layout, NAMESPACE_PREFIX, Node};

/// Sysctls for each node's namespace: enable forwarding, and pass bridged traffic through iptables
/// so that Service addresses also work between pods on the same node.
const NODE_SYSCTLS: &str = "echo 1 > /proc/sys/net/ipv4/ip_forward && \
     echo 1 > /proc/sys/net/bridge/bridge-nf-call-iptables";

/// Creates the network.
pub(crate) fn create(layout: &Layout) -> anyhow::Result<()> {
    run_words(&format!("ip link add {BRIDGE} type bridge"))?;
    run_words(&format!("ip address add {HOST_ADDRESS}/24 dev {BRIDGE}"))?;
    run_words(&format!("ip link set {BRIDGE} up"))?;
    for rule in forward_rules() {
        run_words(&format!("iptables -w -I {rule}"))?;
    }
    fs::write("/proc/sys/net/ipv4/ip_forward", "1").context("cannot enable IP forwarding")?;
    layout.nodes_with_spare().into_iter().try_for_each(create_node)
}

fn create_node(node: Node) -> anyhow::Result<()> {
    let (namespace, link, address) = (node.namespace(), node.link(), node.address());
    run_words(&format!("ip netns add {namespace}"))?;
    run_words(&format!("ip link add {link} type veth peer name eth0 netns {namespace}"))?;
    run_words(&format!("ip -n {namespace} address add {address}/24 dev eth0"))?;
    run_words(&format!("ip -n {namespace} link set eth0 up"))?;
    run_words(&format!("ip -n {namespace} link set lo up"))?;
    run_words(&format!("ip link set {link} master {BRIDGE} up"))?;
    run_words(&format!("ip -n {namespace} route add default via {HOST_ADDRESS}"))?;
    run_words(&format!("ip route add {} via {address}", node.pod_subnet()))?;
    let enter = format!("--net=/run/netns/{namespace}");
    run("nsenter", &[&enter, "sh", "-c", NODE_SYSCTLS]).map(drop)
}

/// Brings a node's link up or down.
pub(crate) fn connect(node: Node, connected: bool) -> anyhow::Result<()> {
    let state = if connected { "up" } else { "down" };
    run_words(&format!("ip link set {} {state}", node.link())).map(drop)
}

/// Whether a test cluster's bridge exists.
pub(crate) fn exists() -> bool {
    Path::new("/sys/class/net").join(BRIDGE).exists()
}

/// Removes whatever exists of the network. Routes disappear with their interfaces.
pub(crate) fn remove() -> anyhow::Result<()> {
    for namespace in namespaces() {
        run_words(&format!("ip netns delete {namespace}"))?;
    }
    // The kernel frees deleted namespaces asynchronously, and their links linger until then.
    for link in (1..=super::layout::MAX_NODES).map(|number| Node(number).link()) {
        if Path::new("/sys/class/net").join(&link).exists() {
            // The kernel may remove the link concurrently.
            let _ = run_words(&format!("ip link delete {link}"));
        }
    }
    if exists() {
        run_words(&format!("ip link delete {BRIDGE}"))?;
    }
    for rule in forward_rules() {
        while run_words(&format!("iptables -w -D {rule}")).is_ok() {}
    }
    Ok(())
}

/// Keeps traffic on the bridge. Packets to an unassigned address, such as that of a deleted
/// Service, must not leave through the machine's default route.
fn forward_rules() -> [String; 2] {
    [
        format!("FORWARD -i {BRIDGE} -o {BRIDGE} -j ACCEPT"),
        format!("FORWARD -i {BRIDGE} ! -o {BRIDGE} -j DROP"),
    ]
}

fn namespaces() -> Vec<String> {
    let entries = fs::read_dir("/run/netns").into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with(NAMESPACE_PREFIX)).collect()
}
