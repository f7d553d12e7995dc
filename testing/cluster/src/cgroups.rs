//! Shell. Creates and removes each node's cgroup in every cgroup v1 hierarchy.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

use crate::daemons;
use crate::layout::{Layout, NAMESPACE_PREFIX, Node};
use crate::records::{Mount, cgroup_hierarchies};
use crate::wait::{self, Poll};

const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// Creates the nodes' cgroups. The kubelet creates the pods' cgroups inside them.
pub(crate) fn create(layout: &Layout, mounts: &[Mount]) -> anyhow::Result<()> {
    for hierarchy in cgroup_hierarchies(mounts, &["cgroup"]) {
        for node in layout.nodes_with_spare() {
            let cgroup = hierarchy.join(node.namespace());
            fs::create_dir_all(&cgroup)
                .with_context(|| format!("cannot create {}", cgroup.display()))?;
            // A new cpuset has no CPUs and no memory nodes, so copy the parent's.
            for file in ["cpuset.cpus", "cpuset.mems"] {
                if let Ok(value) = fs::read(hierarchy.join(file)) {
                    fs::write(cgroup.join(file), value)
                        .with_context(|| format!("cannot write {file}"))?;
                }
            }
        }
    }
    Ok(())
}

/// Kills every process in the nodes' cgroups, then removes the cgroups.
pub(crate) fn remove(mounts: &[Mount]) -> anyhow::Result<()> {
    // If cgroup v2 is mounted as well, runc also creates cgroups there.
    let hierarchies = cgroup_hierarchies(mounts, &["cgroup", "cgroup2"]);
    let roots: Vec<PathBuf> = hierarchies.flat_map(nodes_in).collect();
    kill_all(&roots)?;
    wait::until("the cgroups to be removed", KILL_TIMEOUT, None, || {
        for directory in roots.iter().flat_map(|root| directories_below(root)).rev() {
            if let Err(error) = fs::remove_dir(&directory)
                && error.kind() != std::io::ErrorKind::NotFound
            {
                return Ok(Poll::Pending(format!("{}: {error}", directory.display())));
            }
        }
        Ok(Poll::Ready(()))
    })
}

/// Kills every process in one node's cgroups.
pub(crate) fn kill_node_processes(node: Node, mounts: &[Mount]) -> anyhow::Result<()> {
    let roots = cgroup_hierarchies(mounts, &["cgroup"]).map(|it| it.join(node.namespace()));
    kill_all(&roots.collect::<Vec<_>>())
}

fn kill_all(roots: &[PathBuf]) -> anyhow::Result<()> {
    wait::until("the containers to exit", KILL_TIMEOUT, None, || {
        let pids: Vec<i32> = roots.iter().flat_map(|root| processes_in(root)).collect();
        pids.iter().try_for_each(|pid| daemons::kill(*pid))?;
        Ok(Poll::ready_if(pids.is_empty(), "some processes are still running"))
    })
}

fn nodes_in(hierarchy: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(hierarchy).into_iter().flatten().flatten();
    let nodes =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(NAMESPACE_PREFIX));
    nodes.map(|entry| entry.path()).collect()
}

/// Lists `root` and all directories below it, parents first.
fn directories_below(root: &Path) -> Vec<PathBuf> {
    let mut found = vec![root.to_path_buf()];
    let mut next = 0;
    while let Some(directory) = found.get(next).cloned() {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        found.extend(entries.map(|entry| entry.path()).filter(|path| path.is_dir()));
        next += 1;
    }
    found
}

fn processes_in(root: &Path) -> Vec<i32> {
    let read = |cgroup: PathBuf| fs::read_to_string(cgroup.join("cgroup.procs"));
    let texts = directories_below(root).into_iter().filter_map(|cgroup| read(cgroup).ok());
    let pids = texts
        .flat_map(|text| text.lines().filter_map(|line| line.parse().ok()).collect::<Vec<i32>>());
    pids.filter(|pid| *pid > 0).collect()
}
