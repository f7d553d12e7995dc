//! Shell. Disconnects, drains, powers off, adds and removes Kubernetes nodes.

use std::collections::BTreeMap;
use std::env;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;

use super::kubectl::{Kubectl, run};
use super::pod::{has_condition, name};
use super::settings::{Settings, root};
use super::undo::Undo;
use super::wait;

/// Time for Kubernetes to notice that a node has failed or recovered.
pub(crate) const DETECTION_TIMEOUT: Duration = Duration::from_secs(90);
/// The label that holds a node's zone.
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";
/// The taints of a node that is down or has only just recovered.
const NOT_READY: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Returns the names of the schedulable nodes.
pub(crate) fn names(settings: &'static Settings) -> anyhow::Result<Vec<String>> {
    let nodes = Kubectl::cluster(settings).list(&["nodes"])?;
    let usable = nodes.iter().filter(|node| {
        let taints = node["spec"]["taints"].as_array();
        taints.is_none_or(|taints| taints.iter().all(|taint| taint["effect"] != "NoSchedule"))
    });
    Ok(usable.map(|node| name(node).to_owned()).collect())
}

/// Returns the zone of each node that has one.
pub(crate) fn zones(settings: &'static Settings) -> anyhow::Result<BTreeMap<String, String>> {
    let nodes = Kubectl::cluster(settings).list(&["nodes"])?;
    let zones = nodes.iter().filter_map(|node| {
        Some((name(node).to_owned(), node["metadata"]["labels"][ZONE].as_str()?.to_owned()))
    });
    Ok(zones.collect())
}

/// Disconnects a node from the network until the guard is dropped.
pub(crate) fn disconnect(node: &str) -> anyhow::Result<Undo> {
    xtask(&["cluster", "disconnect", node])?;
    let node = node.to_owned();
    Ok(Undo::new("cannot reconnect node", move || xtask(&["cluster", "connect", &node])))
}

/// Powers off a node, or the API server for `control-plane`, until the guard is dropped.
pub(crate) fn power_off(settings: &'static Settings, node: &str) -> anyhow::Result<Undo> {
    let node = node.to_owned();
    let switch = move |is_on: bool| match &settings.kind {
        Some(kind) => kind.set_power(&node, is_on),
        None => xtask(&["cluster", if is_on { "power-on" } else { "power-off" }, &node]),
    };
    switch(false)?;
    Ok(Undo::new("cannot power the node on", move || switch(true)))
}

/// Adds the test cluster's spare node until the guard is dropped, and returns its name.
pub(crate) fn add_spare(settings: &'static Settings) -> anyhow::Result<(String, Undo)> {
    let spare = format!("node{}", Kubectl::cluster(settings).list(&["nodes"])?.len() + 1);
    let name = spare.clone();
    let added = Undo::new("cannot remove the spare node", move || {
        xtask(&["cluster", "remove", &name])?;
        // Kubernetes takes a minute to collect the pods of a deleted Node.
        let there = format!("--field-selector=spec.nodeName={name}");
        let delete = ["delete", "pods", "--all-namespaces", &there, "--force"];
        Kubectl::cluster(settings).run(&delete).map(drop)
    });
    xtask(&["cluster", "power-on", &spare])?;
    wait_ready(settings, &spare, true)?;
    Ok((spare, added))
}

/// Removes a node of the test cluster, with its Node object and its node-bound volumes. When the
/// guard is dropped, an empty node of the same name joins.
pub(crate) fn lose(node: &str) -> anyhow::Result<Undo> {
    xtask(&["cluster", "remove", node])?;
    let node = node.to_owned();
    Ok(Undo::new("cannot re-add node", move || xtask(&["cluster", "power-on", &node])))
}

/// Returns a node's internal IP address.
pub(crate) fn address(settings: &'static Settings, node: &str) -> anyhow::Result<String> {
    let path = r#"--output=jsonpath={.status.addresses[?(@.type=="InternalIP")].address}"#;
    Kubectl::cluster(settings).run(&["get", "node", node, path])
}

/// Returns the address at which this machine reaches a NodePort of a node.
pub(crate) fn node_port(
    settings: &'static Settings,
    node: &str,
    port: u16,
) -> anyhow::Result<SocketAddr> {
    match &settings.kind {
        Some(kind) => kind.published(node, port),
        None => Ok(SocketAddr::new(address(settings, node)?.parse()?, port)),
    }
}

/// Cordons a node until the guard is dropped.
pub(crate) fn cordon(settings: &'static Settings, node: &str) -> anyhow::Result<Undo> {
    let (kubectl, name) = (Kubectl::cluster(settings), node.to_owned());
    kubectl.run(&["cordon", node])?;
    Ok(Undo::new("cannot uncordon node", move || kubectl.run(&["uncordon", &name]).map(drop)))
}

/// Runs `kubectl drain`, which respects disruption budgets. Dropping the guard uncordons the node.
pub(crate) fn drain(settings: &'static Settings, node: &str) -> anyhow::Result<Undo> {
    let drained = cordon(settings, node)?;
    let flags = ["--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout=5m"];
    Kubectl::cluster(settings)
        .run(&[&["drain", node, "--pod-selector=app!=load"], &flags[..]].concat())?;
    Ok(drained)
}

/// Waits until a node's `Ready` condition matches `is_ready`.
pub(crate) fn wait_ready(
    settings: &'static Settings,
    node: &str,
    is_ready: bool,
) -> anyhow::Result<()> {
    let kubectl = Kubectl::cluster(settings);
    wait::until(&format!("node {node} ready: {is_ready}"), DETECTION_TIMEOUT, || {
        let found = kubectl.get(&["node", node])?;
        let is_met = has_condition(&found, "Ready", "True") == is_ready;
        ensure!(is_met, "{}", found["status"]["conditions"]);
        Ok(())
    })
}

/// Waits until nodes that an earlier scenario broke are schedulable again.
pub(crate) fn wait_all_ready(settings: &'static Settings) -> anyhow::Result<()> {
    wait::until("all nodes are ready", DETECTION_TIMEOUT, || {
        let taints = "--output=jsonpath={.items[*].spec.taints[*].key}";
        let taints = Kubectl::cluster(settings).run(&["get", "nodes", taints])?;
        ensure!(!NOT_READY.iter().any(|taint| taints.contains(taint)), "{taints}");
        Ok(())
    })
}

/// Runs xtask: the binary that `XTASK` names, or else through Cargo.
fn xtask(arguments: &[&str]) -> anyhow::Result<()> {
    let mut command = match env::var_os("XTASK") {
        Some(program) => Command::new(program),
        None => {
            let mut cargo = Command::new(env::var_os("CARGO").unwrap_or("cargo".into()));
            cargo.args(["run", "--quiet", "--package", "xtask", "--"]);
            cargo
        }
    };
    let outcome = run(command.args(arguments).current_dir(root()), None)?;
    ensure!(outcome.succeeded, "xtask {}: {}", arguments.join(" "), outcome.stderr);
    Ok(())
}
