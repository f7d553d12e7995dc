//! Shell. `kubectl ringkv report`: collects one archive for a bug report.

mod archive;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use axum::http::Method;
use bytes::Bytes;
use clap::Args;
use crd::names::{CLUSTER_LABEL, COMPONENT_LABEL, Names, ROUTER_HTTP_PORT, STORAGE_HTTP_PORT};
use net::http::HttpClient;
use serde_json::Value;
use shell::clock::{Clock as _, SystemClock};
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::archive::{Archive, Contents, MISSING_FILE};
use super::cluster::{Cluster, Target};
use super::forward::Forward;
use super::kubectl::{Kubectl, KubectlOptions};
use super::login::LoginOptions;
use super::manual_job::MANUAL_CONTAINER;
use super::resource::{self, entries, text};
use super::routers::{CONNECT_TIMEOUT, Routers};
use crate::VERSION;
use crate::failure::Failure;
use crate::output::humanize;
use crate::output::terminal::Terminal;

/// Collect one archive for a bug report, without secrets, keys or values
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReportArgs {
    #[command(flatten)]
    target: Target,
    /// Archive to create [default: ringkv-report-NAME-TIME.tar.gz]
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Namespace of the operator [default: search for it]
    #[arg(long, value_name = "NAME")]
    operator_namespace: Option<String>,
    #[command(flatten)]
    login: LoginOptions,
}

const EXAMPLES: &str = "\
Examples:
  kubectl ringkv report
  kubectl ringkv report orders --file orders.tar.gz

The archive has the cluster's objects, events, logs, status and metrics, and lists in missing.txt
what could not be collected. It has names and addresses, so look through it before you share it.";

/// Each is requested separately, because the user may be allowed to list only some.
const KINDS: [&str; 10] = [
    "statefulsets.apps",
    "deployments.apps",
    "pods",
    "services",
    "endpointslices.discovery.k8s.io",
    "persistentvolumeclaims",
    "poddisruptionbudgets.policy",
    "networkpolicies.networking.k8s.io",
    "cronjobs.batch",
    "jobs.batch",
];
const OPERATOR_SELECTOR: &str = "--selector=app.kubernetes.io/name=ringkv-operator";
/// Where the documentation installs the operator.
const OPERATOR_NAMESPACE: &str = "ringkv-system";
const OPERATOR_HTTP_PORT: u16 = 8080;
const MAX_LOG_LINES: usize = 10_000;
const MAX_LOG_BYTES: usize = 8 << 20;
/// How many files are collected at a time.
const MAX_TASKS: usize = 6;
/// The timeout for each file.
const FILE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn run(args: &ReportArgs, options: KubectlOptions) -> Result<(), Failure> {
    let cluster = args.target.find(options).await?;
    let now = SystemClock::new().unix_ms() / 1_000;
    let name = format!("ringkv-report-{}-{now}", cluster.name());
    let path = args.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let mut report = Report { archive: Archive::create(&path, name, now)?, tasks: JoinSet::new() };
    // This may prompt for a password, so it comes before anything else can write to the terminal.
    let routers = Routers::new(&cluster, &args.login).await;
    let terminal = Terminal::new();
    terminal.eprintln(&format!("collecting the objects, logs and metrics of {}", cluster.name()));

    let status = async move { routers?.get("/status?count=false").await.map(Contents::Json) };
    report.collect("status.json".into(), status).await?;
    report.collect("versions.txt".into(), versions(cluster.kubectl.clone())).await?;
    report.archive.add("kvcluster.json", Ok(Contents::Json(cluster.resource.clone())))?;
    report.collect("events.json".into(), events(cluster.clone())).await?;
    for kind in KINDS {
        let (kubectl, selector) = (cluster.kubectl.clone(), selector(&cluster));
        let objects =
            async move { Ok(Contents::Json(kubectl.list(&[kind, &selector]).await?.into())) };
        report.collect(format!("{}.json", kind.split('.').next().unwrap_or(kind)), objects).await?;
    }
    let pods = in_time(cluster.kubectl.list(&["pods", &selector(&cluster)])).await;
    report.collect_pods("pods", &cluster.kubectl, pods).await?;
    let pods = in_time(operator_pods(&cluster, args.operator_namespace.as_deref())).await;
    if let Ok(pods) = &pods {
        report.archive.add("operator/pods.json", Ok(Contents::Json(pods.clone().into())))?;
    }
    report.collect_pods("operator", &cluster.kubectl, pods).await?;

    report.wait_for_tasks(0).await?;
    let n_missing = report.archive.finish()?;
    if n_missing > 0 {
        let items = humanize::plural(n_missing as u64, "item");
        terminal.eprintln(&format!("could not collect {items}; {MISSING_FILE} has the reasons"));
    }
    Terminal::print(&format!("{}\n", path.display()));
    Ok(())
}

/// An archive, and the tasks that are collecting its files.
struct Report {
    archive: Archive,
    tasks: JoinSet<(String, Result<Contents, Failure>)>,
}

impl Report {
    /// Starts collecting a file. Fails only if the archive cannot be written.
    async fn collect(
        &mut self,
        file: String,
        contents: impl Future<Output = Result<Contents, Failure>> + Send + 'static,
    ) -> Result<(), Failure> {
        self.tasks.spawn(async move { (file, in_time(contents).await) });
        self.wait_for_tasks(MAX_TASKS - 1).await
    }

    /// Adds finished files to the archive until at most `n_left` tasks remain.
    async fn wait_for_tasks(&mut self, n_left: usize) -> Result<(), Failure> {
        while self.tasks.len() > n_left
            && let Some(finished) = self.tasks.join_next().await
        {
            let (file, contents) = finished.context("a task has failed")?;
            self.archive.add(&file, contents)?;
        }
        Ok(())
    }

    /// Collects logs and metrics. Sidecars are left out, because their logs may hold anything.
    async fn collect_pods(
        &mut self,
        directory: &str,
        kubectl: &Kubectl,
        pods: Result<Vec<Value>, Failure>,
    ) -> Result<(), Failure> {
        let pods = match pods {
            Ok(pods) => pods,
            Err(failure) => return self.archive.add(directory, Err(failure)),
        };
        for pod in &pods {
            let (name, kubectl) =
                (resource::name(pod), kubectl.in_namespace(resource::namespace(pod)));
            let Some((container, port)) = own_container(pod) else { continue };
            let state = resource::container(pod, container).unwrap_or(&Value::Null);
            let log = |is_previous| log(kubectl.clone(), name.to_owned(), container, is_previous);
            self.collect(format!("{directory}/{name}/current.log"), log(false)).await?;
            if state["restartCount"].as_u64() > Some(0) {
                self.collect(format!("{directory}/{name}/previous.log"), log(true)).await?;
            }
            if let Some(port) = port {
                let metrics = metrics(kubectl, name.to_owned(), port);
                self.collect(format!("{directory}/{name}/metrics.txt"), metrics).await?;
            }
        }
        Ok(())
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    timeout(FILE_TIMEOUT, Box::pin(work)).await.map_err(|_| Failure::unavailable("timed out"))?
}

fn selector(cluster: &Cluster) -> String {
    format!("--selector={CLUSTER_LABEL}={}", cluster.name())
}

/// The name of the container that runs ringkv, and the port of its metrics.
fn own_container(pod: &Value) -> Option<(&'static str, Option<u16>)> {
    let component = &pod["metadata"]["labels"][COMPONENT_LABEL];
    let is_operator = entries(&pod["spec"]["containers"]).any(|it| it["name"] == "operator");
    match text(component) {
        "node" => Some(("node", Some(STORAGE_HTTP_PORT))),
        "router" => Some(("router", Some(ROUTER_HTTP_PORT))),
        "archiver" => Some(("archiver", None)),
        "backup" => Some(("backup", None)),
        // The log of a manual restore names keys.
        "restore" if resource::container(pod, MANUAL_CONTAINER).is_some() => None,
        "restore" => Some(("restore", None)),
        _ => is_operator.then_some(("operator", Some(OPERATOR_HTTP_PORT))),
    }
}

async fn versions(kubectl: Kubectl) -> Result<Contents, Failure> {
    let others = kubectl.run(&["version"]).await.unwrap_or_else(|it| format!("{it}\n"));
    Ok(Contents::Text(format!("Plugin Version: {VERSION}\n{others}")))
}

async fn events(cluster: Cluster) -> Result<Contents, Failure> {
    let mut events = cluster.kubectl.list(&["events"]).await?;
    events.retain(|event| is_own(cluster.names(), text(&event["involvedObject"]["name"])));
    Ok(Contents::Json(events.into()))
}

/// Whether an object belongs to the cluster. Events have no labels, and outlive their objects.
fn is_own(names: Names<'_>, object: &str) -> bool {
    let is_under = |owner: &String| {
        object.strip_prefix(owner).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    object == names.0
        || names.ordinal(object).is_some()
        || names.shard_of_pvc(object).is_some()
        || [names.storage(), names.router(), names.archiver(), names.backup(), names.restore()]
            .iter()
            .any(is_under)
}

async fn operator_pods(cluster: &Cluster, given: Option<&str>) -> Result<Vec<Value>, Failure> {
    let namespaces = match given {
        Some(namespace) => vec![Some(namespace)],
        None => vec![None, Some(OPERATOR_NAMESPACE), Some(cluster.namespace())],
    };
    let mut cause = "there is no such pod".to_owned();
    for namespace in namespaces {
        let found = match namespace {
            Some(it) => cluster.kubectl.in_namespace(it).list(&["pods", OPERATOR_SELECTOR]).await,
            None => cluster.kubectl.list(&["pods", OPERATOR_SELECTOR, "--all-namespaces"]).await,
        };
        match found {
            Ok(pods) if pods.is_empty() => {}
            Ok(pods) => return Ok(pods),
            Err(failure) => cause = failure.to_string(),
        }
    }
    Err(Failure::unavailable(format!(
        "cannot find the operator: {cause}; see --operator-namespace"
    )))
}

async fn log(
    kubectl: Kubectl,
    pod: String,
    container: &str,
    is_previous: bool,
) -> Result<Contents, Failure> {
    let (lines, bytes) =
        (format!("--tail={MAX_LOG_LINES}"), format!("--limit-bytes={MAX_LOG_BYTES}"));
    let previous = format!("--previous={is_previous}");
    let arguments = ["logs", &pod, "--container", container, &lines, &bytes, &previous];
    let mut log = kubectl.run(&arguments).await?;
    if log.len() >= MAX_LOG_BYTES {
        log.push_str("\n[the rest exceeds the size limit]\n");
    }
    Ok(Contents::Log(log))
}

/// Metrics need neither TLS nor a login, and no NetworkPolicy applies to a port-forward.
async fn metrics(kubectl: Kubectl, pod: String, port: u16) -> Result<Contents, Failure> {
    let forward = Forward::open(&kubectl, &pod, port).await?;
    let (client, url) =
        (HttpClient::new(CONNECT_TIMEOUT), format!("http://{}/metrics", forward.address));
    let response = client.send(Method::GET, &url, Bytes::new(), FILE_TIMEOUT).await;
    let response = response.map_err(Failure::unavailable)?;
    if !response.status().is_success() {
        return Err(Failure::unavailable(format!("/metrics returned {}", response.status())));
    }
    Ok(Contents::Text(String::from_utf8_lossy(response.body()).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_other_applications_are_left_out() {
        for own in
            ["demo", "demo-7", "data-demo-7", "demo-nodes", "demo-router-5d-x", "demo-backup-1"]
        {
            assert!(is_own(Names("demo"), own), "{own}");
        }
        for other in ["", "demo-web", "demo-web-0", "demo-routers", "data-demo-web-0", "demos-0"] {
            assert!(!is_own(Names("demo"), other), "{other}");
        }
    }
}
