//! Shell. The configuration of a kind cluster, with free ports of this machine.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::RangeInclusive;

use serde_json::{Value, json};

const WORKERS: usize = 3;
/// Each worker publishes all of these, because the host has no route to a rootless engine's nodes.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=30_009;

/// Describes a control plane and its workers, each in its own zone.
pub(super) fn generate() -> io::Result<Value> {
    // Hold every port until all are chosen. kind and podman do not, and may choose one twice.
    let mut held = Vec::new();
    let mut free_port = || {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr().map(|address| address.port());
        held.push(listener);
        port
    };
    let mut nodes = vec![json!({ "role": "control-plane" })];
    for zone in 1..=WORKERS {
        let mappings = NODE_PORTS.map(|port| {
            Ok(json!({
                "containerPort": port,
                "hostPort": free_port()?,
                "listenAddress": "127.0.0.1",
            }))
        });
        nodes.push(json!({
            "role": "worker",
            "labels": { "topology.kubernetes.io/zone": format!("zone-{zone}") },
            "extraPortMappings": mappings.collect::<io::Result<Value>>()?,
        }));
    }
    Ok(json!({
        "kind": "Cluster",
        "apiVersion": "kind.x-k8s.io/v1alpha4",
        "networking": { "apiServerPort": free_port()? },
        "nodes": nodes,
        "kubeadmConfigPatches": [kubeadm_patch().to_string()],
    }))
}

/// The patch has no `apiVersion`, so that kind adapts it to each version of kubeadm.
fn kubeadm_patch() -> Value {
    let node_ports = format!("{}-{}", NODE_PORTS.start(), NODE_PORTS.end());
    json!({
        "kind": "ClusterConfiguration",
        "apiServer": { "extraArgs": { "service-node-port-range": node_ports } },
        // These two would lose their leases and exit whenever a scenario pauses the control plane.
        "controllerManager": { "extraArgs": { "leader-elect": "false" } },
        "scheduler": { "extraArgs": { "leader-elect": "false" } },
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_host_port_is_published_twice() {
        let config = generate().unwrap();
        let nodes = config["nodes"].as_array().unwrap().iter();
        let mappings = nodes.filter_map(|node| node["extraPortMappings"].as_array()).flatten();
        let ports =
            mappings.map(|it| &it["hostPort"]).chain([&config["networking"]["apiServerPort"]]);
        let distinct: BTreeSet<u64> = ports.filter_map(Value::as_u64).collect();
        assert_eq!(distinct.len(), WORKERS * NODE_PORTS.len() + 1);
    }
}
