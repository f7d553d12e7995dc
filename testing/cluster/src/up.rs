//! Shell. Starts a cluster, step by step.

use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, bail};

use crate::classes::{self, CLASSES, Medium};
use crate::command::run;
use crate::install::Installed;
use crate::layout::{API_SERVICE_ADDRESS, Layout};
use crate::programs::{self, Program};
use crate::wait::{self, Poll};
use crate::{certificates, cgroups, configs, daemons, host, network};

const API_SERVER_TIMEOUT: Duration = Duration::from_secs(90);
const CONTAINERD_TIMEOUT: Duration = Duration::from_secs(30);
const NODES_TIMEOUT: Duration = Duration::from_secs(120);
const SERVICES_TIMEOUT: Duration = Duration::from_secs(60);
/// Every kubelet replaces this socket, and exits if another does so at the same time.
const DEVICE_PLUGIN_SOCKET: &str = "/var/lib/kubelet/device-plugins/kubelet.sock";

/// Starts everything and waits until pods can run.
pub(crate) fn start(
    layout: &Layout,
    installed: &Installed,
    started_at: Instant,
) -> anyhow::Result<()> {
    let report = |what: &str| println!("{:>6.1} s  {what}", started_at.elapsed().as_secs_f64());
    create_directories(layout, installed)?;
    create_certificates(layout)?;
    write_configs(layout)?;
    report("wrote the certificates and configuration");
    host::save(layout)?;
    for class in CLASSES.iter().filter(|class| class.medium == Medium::SharedTmpfs) {
        let directory = layout.volumes(class.name, None).display().to_string();
        run("mount", &["--mkdir", "-t", "tmpfs", "tmpfs", &directory])?;
    }
    network::create(layout)?;
    cgroups::create(layout, &host::mounts()?)?;
    report("created the network");
    daemons::start(layout, &programs::etcd(layout))?;
    daemons::start(layout, &programs::api_server(layout))?;
    for node in &layout.nodes_with_spare() {
        daemons::start(layout, &programs::containerd(layout, *node))?;
    }
    load_image(layout, &installed.pause_image)?;
    report("containerd is running on every node");
    wait_for_api_server(layout)?;
    report("the API server is ready");
    start_remaining_components(layout)?;
    apply(layout, &layout.path("storage-classes.json"))?;
    wait_for_nodes(layout)?;
    report("the nodes are ready");
    wait_for_services(layout)?;
    report("Services are reachable from the host");
    Ok(())
}

/// Starts only etcd, the API server, and the controllers that need no nodes.
pub(crate) fn start_without_nodes(layout: &Layout, installed: &Installed) -> anyhow::Result<()> {
    create_directories(layout, installed)?;
    create_certificates(layout)?;
    daemons::start(layout, &programs::etcd(layout))?;
    daemons::start(layout, &programs::api_server(layout))?;
    wait_for_api_server(layout)?;
    daemons::start(layout, &programs::controller_manager(layout))?;
    wait_for_accounts(layout)
}

/// Imports an image archive into every node's containerd.
pub(crate) fn load_image(layout: &Layout, archive: &Path) -> anyhow::Result<()> {
    for node in &layout.nodes_with_spare() {
        let socket = layout.socket(*node).display().to_string();
        let log = layout.log(&programs::containerd(layout, *node).name);
        wait::until("containerd", CONTAINERD_TIMEOUT, Some(&log), || {
            check_alive(layout)?;
            let result = run("ctr", &["--address", &socket, "version"]);
            Ok(Poll::ready_if(result.is_ok(), "no response"))
        })?;
        let archive = archive.display().to_string();
        run("ctr", &["--address", &socket, "-n", "k8s.io", "images", "import", &archive])?;
    }
    Ok(())
}

/// Runs kubectl as the admin.
pub(crate) fn kubectl(layout: &Layout, arguments: &[&str]) -> anyhow::Result<String> {
    let kubeconfig = layout.admin_kubeconfig().display().to_string();
    let mut all = vec!["--kubeconfig", &kubeconfig, "--request-timeout=5s"];
    all.extend(arguments);
    run(&layout.binary("kubectl").display().to_string(), &all)
}

fn create_directories(layout: &Layout, installed: &Installed) -> anyhow::Result<()> {
    let mut directories = vec!["pki".into(), "logs".into(), "volumes".into()];
    for node in &layout.nodes_with_spare() {
        directories
            .extend(["cni", "logs", "plugins"].map(|part| format!("{}/{part}", node.name())));
    }
    for directory in directories {
        let path = layout.path(&directory);
        fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
    }
    symlink(&installed.programs, layout.path("bin")).context("cannot link the programs")
}

fn create_certificates(layout: &Layout) -> anyhow::Result<()> {
    write(&layout.path("pki/openssl.cnf"), certificates::OPENSSL_CONFIG)?;
    run("openssl", &certificates::authority_arguments(layout))?;
    run("openssl", &certificates::service_account_arguments(layout))?;
    for certificate in certificates::all(layout) {
        run("openssl", &certificates::arguments(layout, &certificate))?;
        if certificate.server_names.is_none() {
            let kubeconfig = configs::kubeconfig(layout, &certificate.name);
            write(&layout.kubeconfig(&certificate.name), &kubeconfig)?;
        }
    }
    write(&layout.admin_kubeconfig(), &configs::kubeconfig(layout, "admin"))
}

fn write_configs(layout: &Layout) -> anyhow::Result<()> {
    for node in &layout.nodes_with_spare() {
        let directory = layout.node_directory(*node);
        write(&directory.join("containerd.toml"), &configs::containerd(layout, *node))?;
        write(&directory.join("cni/10-pods.conflist"), &configs::cni(layout, *node))?;
        write(&directory.join("kubelet.yaml"), &configs::kubelet(layout, *node))?;
    }
    write(&layout.path("storage-classes.json"), &classes::manifest().to_string())
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

fn start_remaining_components(layout: &Layout) -> anyhow::Result<()> {
    let socket_time = || fs::metadata(DEVICE_PLUGIN_SOCKET).and_then(|it| it.modified()).ok();
    for node in &layout.nodes {
        let before = socket_time();
        for program in programs::of_node(layout, *node) {
            daemons::start(layout, &program)?;
        }
        let log = log_of(layout, &programs::kubelet(layout, *node));
        wait::until("the kubelet's socket", NODES_TIMEOUT, Some(&log), || {
            check_alive(layout)?;
            let is_new = socket_time().is_some_and(|time| Some(time) != before);
            Ok(Poll::ready_if(is_new, "not created"))
        })?;
    }
    for program in [
        programs::controller_manager(layout),
        programs::scheduler(layout),
        programs::volume_provisioner(layout, env::current_exe()?),
    ] {
        daemons::start(layout, &program)?;
    }
    Ok(())
}

/// Waits until the API server is ready.
pub(crate) fn wait_for_api_server(layout: &Layout) -> anyhow::Result<()> {
    let log = log_of(layout, &programs::api_server(layout));
    wait::until("the API server", API_SERVER_TIMEOUT, Some(&log), || {
        check_alive(layout)?;
        Ok(match kubectl(layout, &["get", "--raw", "/readyz"]) {
            Ok(_) => Poll::Ready(()),
            Err(error) => Poll::Pending(format!("{error:#}")),
        })
    })
}

/// Applies a manifest as the admin.
pub(crate) fn apply(layout: &Layout, manifest: &Path) -> anyhow::Result<()> {
    let manifest = manifest.display().to_string();
    // Validation downloads the OpenAPI schema, which a starting API server is slow to build.
    kubectl(layout, &["apply", "--validate=false", "--filename", &manifest]).map(drop)
}

fn wait_for_nodes(layout: &Layout) -> anyhow::Result<()> {
    for node in &layout.nodes {
        let name = node.name();
        let ready = r#"jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
        let log = log_of(layout, &programs::kubelet(layout, *node));
        let what = format!("{name} to be ready");
        wait::until(&what, NODES_TIMEOUT, Some(&log), || {
            check_alive(layout)?;
            Ok(match kubectl(layout, &["get", "node", &name, "--output", ready]) {
                Ok(status) => Poll::ready_if(status == "True", &format!("ready is {status:?}")),
                Err(error) => Poll::Pending(format!("{error:#}")),
            })
        })?;
    }
    Ok(())
}

/// Waits for the default service account, without which pods cannot be created.
fn wait_for_accounts(layout: &Layout) -> anyhow::Result<()> {
    let log = log_of(layout, &programs::controller_manager(layout));
    wait::until("the default service account", SERVICES_TIMEOUT, Some(&log), || {
        check_alive(layout)?;
        let found = kubectl(layout, &["get", "serviceaccount", "default"]);
        Ok(Poll::ready_if(found.is_ok(), "not found"))
    })
}

/// Waits until the host can reach a Service, which shows that kube-proxy works.
fn wait_for_services(layout: &Layout) -> anyhow::Result<()> {
    wait_for_accounts(layout)?;
    let log = log_of(layout, &programs::host_proxy(layout));
    let address: SocketAddr = format!("{API_SERVICE_ADDRESS}:443").parse()?;
    wait::until("the API server's Service", SERVICES_TIMEOUT, Some(&log), || {
        check_alive(layout)?;
        let result = TcpStream::connect_timeout(&address, Duration::from_secs(1));
        Ok(Poll::ready_if(result.is_ok(), "unreachable from the host"))
    })
}

/// Fails if any of the cluster's processes has exited. The error quotes that process's log.
fn check_alive(layout: &Layout) -> anyhow::Result<()> {
    let records = daemons::records(layout);
    if let Some(record) = records.iter().find(|record| !daemons::is_alive(record)) {
        bail!("{} has exited{}", record.name, stages::log_tail(Some(&layout.log(&record.name))));
    }
    Ok(())
}

fn log_of(layout: &Layout, program: &Program) -> std::path::PathBuf {
    layout.log(&program.name)
}
