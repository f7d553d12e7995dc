//! Shell. `cargo xtask cluster`: a multi-node Kubernetes cluster on this machine, for tests. Each
//! node has its own network namespace, containerd, kubelet and kube-proxy.

mod arguments;
mod certificates;
mod cgroups;
mod classes;
mod command;
mod configs;
mod control_plane;
mod daemons;
mod down;
mod host;
mod image;
mod install;
mod layout;
mod network;
mod packages;
mod power;
mod programs;
mod records;
mod requirements;
#[cfg(test)]
mod tests;
mod up;
mod volumes;
mod wait;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, anyhow, bail, ensure};
use stages::Cleanup;

pub use arguments::Arguments;
use arguments::{Action, DEFAULT_NODES};
pub use control_plane::ControlPlane;
pub use image::Image;
pub use install::program;
use layout::Layout;
use requirements::check_requirements;

/// File that holds the number of nodes. It also marks a directory as a test cluster's.
const NODES_FILE: &str = "nodes";

/// Runs a subcommand of `cargo xtask cluster`.
///
/// # Errors
/// Fails if the subcommand fails.
pub fn run(arguments: Arguments, may_install: bool) -> anyhow::Result<()> {
    let directory = match arguments.directory {
        Some(directory) => std::path::absolute(directory).context("cannot resolve --dir")?,
        None => directory(),
    };
    match arguments.action {
        Action::Up { nodes } => up(&Layout::new(&directory, nodes), may_install),
        Action::Down => down(&directory),
        Action::StopControlPlane => {
            daemons::stop(&daemons::records(&Layout::without_nodes(&directory)))
        }
        Action::Status => status(&existing(&directory)?),
        Action::ProvideVolumes => volumes::run_provisioner(&existing(&directory)?),
        Action::LoadImage { archives } => {
            let layout = existing(&directory)?;
            archives.iter().try_for_each(|archive| up::load_image(&layout, archive))
        }
        Action::Disconnect { node } => connect(&existing(&directory)?, &node, false),
        Action::Connect { node } => connect(&existing(&directory)?, &node, true),
        Action::PowerOff { machine } => power::off(&existing(&directory)?, &machine),
        Action::PowerOn { machine } => power::on(&existing(&directory)?, &machine),
        Action::Remove { node } => power::remove(&existing(&directory)?, &node),
    }
}

/// The cluster's default directory. It holds the `kubeconfig`, and kubectl and Helm in `bin`.
#[must_use]
pub fn directory() -> PathBuf {
    stages::root().join("target/cluster")
}

/// Starts the cluster in [`directory`], loads the image archives, and calls `work`. Stops the
/// cluster afterwards, unless it was running already. Installs nothing; see [`prepare`].
///
/// # Errors
/// Fails if any of these steps does.
pub fn with_running(
    images: &[PathBuf],
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let layout = Layout::new(&directory(), DEFAULT_NODES);
    let was_running = is_running(&layout.directory);
    up(&layout, false)?;
    let cleanup = (!was_running).then(|| schedule("down", &layout.directory)).transpose()?;
    let loaded = images.iter().try_for_each(|archive| up::load_image(&layout, archive));
    let result = loaded.and_then(|()| work());
    let Some(cleanup) = cleanup else {
        println!("\nthe test cluster was already running, so it stays up");
        return result;
    };
    result.and(cleanup.run())
}

/// Schedules a subcommand for when this process ends. The daemons do not receive Ctrl-C.
fn schedule(action: &str, directory: &Path) -> anyhow::Result<Cleanup> {
    let mut xtask = Command::new(std::env::current_exe()?);
    xtask.args(["cluster", action, "--dir"]).arg(directory);
    Cleanup::schedule(&xtask, &directory.with_extension("cleanup.log"))
}

/// Checks that a test cluster can start, after installing its programs if `may_install` is set.
///
/// # Errors
/// Names what is missing.
pub fn prepare(may_install: bool) -> anyhow::Result<()> {
    can_run()?;
    packages::ensure_installed(may_install)?;
    install::install(may_install).map(drop)
}

/// Fails with the first requirement that this machine does not meet.
fn can_run() -> anyhow::Result<()> {
    check_requirements([
        cfg!(target_os = "linux"),
        rustix::process::geteuid().is_root(),
        Path::new("/etc/debian_version").exists(),
        host::mounts().is_ok_and(|mounts| records::has_memory_hierarchy(&mounts)),
        stages::packages::exists("micromamba"),
    ])
}

/// Like [`prepare`], for a [`ControlPlane`], which needs neither root nor cgroups.
///
/// # Errors
/// Names what is missing.
pub fn prepare_without_nodes(may_install: bool) -> anyhow::Result<()> {
    ensure!(cfg!(target_os = "linux"), "a control plane needs Linux");
    packages::ensure_installed_without_nodes(may_install)?;
    install::install(may_install).map(drop)
}

/// Whether a cluster is running in `directory`.
fn is_running(directory: &Path) -> bool {
    existing(directory).is_ok_and(|layout| daemons::records(&layout).iter().any(daemons::is_alive))
}

fn up(layout: &Layout, may_install: bool) -> anyhow::Result<()> {
    can_run()?;
    layout.check().map_err(|error| anyhow!(error))?;
    if is_already_running(layout)? {
        println!("the cluster is already running");
        return print_usage(layout);
    }
    packages::ensure_installed(may_install)?;
    let installed = install::install(may_install)?;
    let started_at = Instant::now();
    fs::create_dir_all(&layout.directory)
        .with_context(|| format!("cannot create {}", layout.directory.display()))?;
    fs::write(layout.path(NODES_FILE), layout.nodes.len().to_string())
        .context("cannot write to the cluster's directory")?;
    up::start(layout, &installed, started_at).with_context(|| {
        let directory = layout.directory.display();
        format!(
            "the cluster did not start; to clean up, run\n\
             cargo xtask cluster down --dir {directory}\ncause"
        )
    })?;
    print_usage(layout)
}

/// Whether the requested cluster is already running and healthy. Removes a stale or different
/// cluster, but fails if one is running in another directory.
fn is_already_running(layout: &Layout) -> anyhow::Result<bool> {
    let is_running = |layout: &Layout| {
        let records = daemons::records(layout);
        records.iter().any(daemons::is_alive)
    };
    match host::current() {
        Some(other) if other != layout.directory => {
            if is_running(&Layout::new(&other, layout::MAX_NODES)) {
                bail!(
                    "another cluster is running; stop it with: cargo xtask cluster down --dir {}",
                    other.display()
                );
            }
            println!("removing a stale cluster in {}", other.display());
            down::tear_down(&other)?;
        }
        Some(_) => {
            let is_healthy = daemons::records(layout).iter().all(daemons::is_alive)
                && existing(&layout.directory).is_ok_and(|running| running == *layout)
                && fs::read_link(layout.path("bin")).is_ok_and(|bin| bin == install::programs())
                && up::kubectl(layout, &["get", "--raw", "/readyz"]).is_ok();
            if is_healthy {
                return Ok(true);
            }
            println!("recreating the cluster: it is incomplete, or its size or version differs");
            down::tear_down(&layout.directory)?;
        }
        None if network::exists() => down::tear_down(&layout.directory)?,
        None => {}
    }
    let mut entries = fs::read_dir(&layout.directory).into_iter().flatten();
    if entries.next().is_some() && !layout.path(NODES_FILE).exists() {
        bail!(
            "{} is not empty and is not the directory of a test cluster",
            layout.directory.display()
        );
    }
    if layout.directory.exists() {
        fs::remove_dir_all(&layout.directory).context("cannot empty the directory")?;
    }
    Ok(false)
}

fn down(directory: &Path) -> anyhow::Result<()> {
    let ours = directory.join(NODES_FILE).exists();
    if !ours && host::current().is_none_or(|current| current != directory) {
        match host::current() {
            Some(current) => bail!(
                "a different cluster is running: cargo xtask cluster down --dir {}",
                current.display()
            ),
            None if network::exists() => {}
            None => {
                println!("no cluster is running");
                return Ok(());
            }
        }
    }
    if directory.exists() && !ours {
        bail!("{} is not the directory of a test cluster", directory.display());
    }
    down::tear_down(directory)
}

fn existing(directory: &Path) -> anyhow::Result<Layout> {
    let nodes = fs::read_to_string(directory.join(NODES_FILE))
        .ok()
        .and_then(|text| text.trim().parse().ok())
        .context("no cluster found; start one with `cargo xtask cluster up`")?;
    Ok(Layout::new(directory, nodes))
}

fn connect(layout: &Layout, node: &str, connected: bool) -> anyhow::Result<()> {
    let node = layout.node(node).map_err(|error| anyhow!(error))?;
    network::connect(node, connected)
}

fn status(layout: &Layout) -> anyhow::Result<()> {
    for record in daemons::records(layout) {
        let state = if daemons::is_alive(&record) { "running" } else { "exited" };
        println!("{:<26} {state}, process {}", record.name, record.pid);
    }
    print!("\n{}", up::kubectl(layout, &["get", "nodes", "--output", "wide"])?);
    print_usage(layout)
}

fn print_usage(layout: &Layout) -> anyhow::Result<()> {
    let bin: PathBuf = layout.path("bin");
    println!(
        "\nexport KUBECONFIG={} PATH={}:$PATH",
        layout.admin_kubeconfig().display(),
        bin.display()
    );
    Ok(())
}
