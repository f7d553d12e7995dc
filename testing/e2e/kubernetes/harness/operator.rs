//! Shell. Manages the operator that all scenarios share, which is installed from the Helm chart.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::helm::{self, helm};
use super::kubectl::Kubectl;
use super::pod::{self, is_ready, name};
use super::settings::Settings;
use super::undo::Undo;
use super::wait;

/// The operator's namespace.
pub(crate) const NAMESPACE: &str = "ringkv-system";
/// The name of the Helm release.
pub(crate) const RELEASE: &str = "ringkv";
/// Label selector for the operator's pods.
pub(crate) const SELECTOR: &str = "app.kubernetes.io/name=ringkv-operator";
/// Time for the operator to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Counts the operator's API requests, by verb.
const REQUESTS_METRIC: &str = "ringkv_operator_requests_total";
/// Counts the operator's reconciles.
const RECONCILES_METRIC: &str = "ringkv_operator_reconciles_total";

/// Whether the Helm release exists.
pub(crate) fn is_installed(settings: &'static Settings) -> anyhow::Result<bool> {
    Ok(helm::output(settings, &["status", RELEASE, "--namespace", NAMESPACE])?.succeeded)
}

/// Installs the operator unless it is already deployed, and waits until it is ready.
pub(crate) fn ensure(settings: &'static Settings) -> anyhow::Result<()> {
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _one_at_a_time = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    let status = helm::output(settings, &["status", RELEASE, "--namespace", NAMESPACE])?;
    if status.succeeded && status.stdout.contains("STATUS: deployed") {
        return wait_ready(settings).map(drop);
    }
    if status.succeeded {
        uninstall(settings)?;
    }
    install(settings, NAMESPACE, &json!({}))?;
    wait_ready(settings).map(drop)
}

/// Installs the chart in `namespace` with these values and the image under test.
pub(crate) fn install(settings: &Settings, namespace: &str, values: &Value) -> anyhow::Result<()> {
    let (repository, tag) = settings.image.rsplit_once(':').context("the image has no tag")?;
    let mut values = values.clone();
    values["image"] = json!({ "repository": repository, "tag": tag, "pullPolicy": "IfNotPresent" });
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), values.to_string())?;
    let values = file.path().display().to_string();
    let install = ["install", RELEASE, "charts/ringkv", "--namespace", namespace, "--values"];
    let flags = [&values, "--create-namespace", "--wait", "--timeout=3m"];
    helm(settings, &[&install[..], &flags].concat()).map(drop)
}

/// Runs `helm upgrade --install` with this chart and image.
pub(crate) fn upgrade(settings: &'static Settings, chart: &str, image: &str) -> anyhow::Result<()> {
    let (repository, tag) = image.rsplit_once(':').context("the image has no tag")?;
    let image = format!("image.repository={repository},image.tag={tag}");
    let upgrade = ["upgrade", "--install", RELEASE, chart, "--namespace", NAMESPACE];
    let flags = ["--set-string", &image, "--wait", "--timeout=3m"];
    helm(settings, &[&upgrade[..], &flags].concat())?;
    refresh_versions(settings)
}

/// Runs `helm rollback`, to the revision before the current one.
pub(crate) fn roll_back(settings: &'static Settings) -> anyhow::Result<()> {
    helm(settings, &["rollback", RELEASE, "--namespace", NAMESPACE, "--wait", "--timeout=3m"])?;
    refresh_versions(settings)
}

/// kubectl caches the API versions, of which an earlier release serves fewer.
fn refresh_versions(settings: &'static Settings) -> anyhow::Result<()> {
    Kubectl::cluster(settings).run(&["api-resources", "--api-group=ringkv.dev"]).map(drop)
}

/// Scales the operator to zero until the guard is dropped.
pub(crate) fn stop(settings: &'static Settings) -> anyhow::Result<Undo> {
    let scale = move |replicas: &str| {
        let arguments = ["scale", "deployment", "--selector", SELECTOR, "--replicas", replicas];
        Kubectl::of(settings, NAMESPACE).run(&arguments).map(drop)
    };
    scale("0")?;
    let stopped = Undo::new("cannot restart the operator", move || scale("1"));
    wait_gone(settings).map(|()| stopped)
}

/// Uninstalls the operator and waits until its pods are gone.
pub(crate) fn uninstall(settings: &'static Settings) -> anyhow::Result<()> {
    helm(settings, &["uninstall", RELEASE, "--namespace", NAMESPACE, "--wait"])?;
    wait_gone(settings)
}

fn wait_gone(settings: &'static Settings) -> anyhow::Result<()> {
    wait::until("the operator's pods are gone", READY_TIMEOUT, || {
        let pods = pods(settings)?;
        ensure!(pods.is_empty(), "{} pods", pods.len());
        Ok(())
    })
}

/// Waits until the operator has exactly one pod and that pod is ready, and returns it.
pub(crate) fn wait_ready(settings: &'static Settings) -> anyhow::Result<Value> {
    wait::until("the operator is ready", READY_TIMEOUT, || match pods(settings)?.as_slice() {
        [pod] if is_ready(pod) => Ok(pod.clone()),
        pods => bail!("{pods:?}"),
    })
}

/// Lists the operator's pods.
pub(crate) fn pods(settings: &'static Settings) -> anyhow::Result<Vec<Value>> {
    Kubectl::of(settings, NAMESPACE).list(&["pods", "--selector", SELECTOR])
}

/// Kills the operator and waits until its replacement is ready.
pub(crate) fn kill(settings: &'static Settings) -> anyhow::Result<()> {
    let before = wait_ready(settings)?;
    pod::kill(settings, &Kubectl::of(settings, NAMESPACE), &before)?;
    wait_ready(settings).map(drop)
}

/// Reads one of the operator's counters, by label set.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
fn counts(settings: &'static Settings, metric: &str) -> anyhow::Result<BTreeMap<String, u64>> {
    let pod = wait_ready(settings)?;
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{}:8080/proxy/metrics", name(&pod));
    let text = Kubectl::cluster(settings).raw(&path)?;
    let lines = text.lines().filter_map(|line| line.strip_prefix(metric)?.rsplit_once(' '));
    let counts = lines.map(|(labels, count)| Ok((labels.to_owned(), count.parse::<f64>()? as u64)));
    let counts: BTreeMap<String, u64> = counts.collect::<anyhow::Result<_>>()?;
    ensure!(!counts.is_empty(), "the operator has no metric {metric}");
    Ok(counts)
}

/// Returns the operator's API request counts by label set, excluding requests for its Lease.
pub(crate) fn requests(settings: &'static Settings) -> anyhow::Result<BTreeMap<String, u64>> {
    let mut requests = counts(settings, REQUESTS_METRIC)?;
    requests.retain(|labels, _| !labels.contains("leases"));
    Ok(requests)
}

/// Returns the request counters that have grown since `before`, with their current totals. Omits
/// label sets that contain any word in `without`.
pub(crate) fn requests_since(
    settings: &'static Settings,
    before: &BTreeMap<String, u64>,
    without: &[&str],
) -> anyhow::Result<BTreeMap<String, u64>> {
    let mut requests = requests(settings)?;
    requests.retain(|labels, count| {
        *count > before.get(labels).copied().unwrap_or(0)
            && !without.iter().any(|word| labels.to_lowercase().contains(word))
    });
    Ok(requests)
}

/// Returns the number of completed reconciles.
pub(crate) fn reconciles(settings: &'static Settings) -> anyhow::Result<u64> {
    Ok(counts(settings, RECONCILES_METRIC)?.values().sum())
}

/// Waits until the number of completed reconciles exceeds `before`.
pub(crate) fn wait_reconciled(settings: &'static Settings, before: u64) -> anyhow::Result<()> {
    wait::until("the operator reconciles", READY_TIMEOUT, || {
        let now = reconciles(settings)?;
        ensure!(now > before, "{now} reconciles");
        Ok(())
    })
}
