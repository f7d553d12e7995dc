//! Shell. Runs the tasks on several clusters in parallel, one task at a time on each cluster.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::json;

use crate::bench::{Bench, Observed, Scope};
use crate::fields::{Trial, trials, uncovered_fields};
use crate::kubelet::{Kubelet, ROUTER_NODE};
use crate::lifecycle::{self, NOWHERE};
use crate::options::Options;
use crate::plan::cases;
use crate::scenarios::SCENARIOS;
use crate::task::Task;
use crate::workflow::{Case, ClusterState, WORKFLOWS, Workflow};
use crate::{drills, lock, scale};

/// Number of clusters under test at a time.
const CLUSTERS: usize = 8;
/// How many of those may run replicated workflows, which take twelve or more processes each.
const MAX_REPLICATED: usize = 4;
/// Number of tasks between progress reports.
const PROGRESS_INTERVAL: usize = 25;
/// No new task starts after this many failures.
const MAX_FAILURES: usize = 10;
const CRD_PATH: &str =
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/kvclusters.ringkv.dev";

struct Shared {
    kubelet: Arc<Kubelet>,
    /// The result of each workflow without faults, by name.
    references: BTreeMap<&'static str, Observed>,
    tasks: Mutex<VecDeque<Task>>,
    results: Mutex<Results>,
}

#[derive(Debug, Default)]
struct Results {
    tried: usize,
    /// Number of tasks whose fault hit a request or event.
    hit: usize,
    failed: Vec<String>,
}

impl Results {
    fn record(&mut self, task: &Task, result: &anyhow::Result<Observed>) {
        self.tried += 1;
        match result {
            Ok(observed) => self.hit += usize::from(observed.injector.trigger().is_some()),
            Err(error) => {
                println!("FAILED: {error:#}\n    to repeat: cargo xtask operator-faults {task}");
                self.failed.push(task.to_string());
            }
        }
        if self.tried.is_multiple_of(PROGRESS_INTERVAL) {
            println!("{} tried, {} failed", self.tried, self.failed.len());
        }
    }
}

/// Runs the tests that the options select.
pub(crate) async fn run(options: &Options) -> anyhow::Result<()> {
    let variable = |name: &str| {
        let value = std::env::var_os(name).filter(|value| !value.is_empty());
        value
            .map(PathBuf::from)
            .with_context(|| format!("{name} is not set: run this test with xtask"))
    };
    // `KUBECONFIG` is ignored, because it may name a cluster that these tests must not damage.
    let kubeconfig = variable("RINGKV_KUBECONFIG")?;
    let binary = variable("RINGKV_BIN")?;
    let file = Kubeconfig::read_from(&kubeconfig).context("read RINGKV_KUBECONFIG")?;
    let mut config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    // The proxy must forward error responses instead of retrying.
    config.default_retry = false;
    let client = Client::try_from(config).context("create a client")?;
    let kubelet = Kubelet::new(client, binary, kubeconfig)?;
    create_fixtures(&kubelet).await?;
    tokio::select! {
        ended = Arc::clone(&kubelet).run(lifecycle::start) => {
            ended.and_then(|()| bail!("the kubelet has stopped"))
        }
        result = try_all(options, &kubelet) => result,
    }
}

/// Creates the storage classes, the priority class and the node that the tests need.
async fn create_fixtures(kubelet: &Kubelet) -> anyhow::Result<()> {
    let api = &kubelet.api;
    let class = json!({
        "metadata": {
            "name": "bench",
            "annotations": { "storageclass.kubernetes.io/is-default-class": "true" },
        },
        "provisioner": "kubernetes.io/no-provisioner",
        "allowVolumeExpansion": true,
    });
    // For pods that stay pending.
    let waiting = json!({
        "metadata": { "name": NOWHERE },
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    });
    for class in [class, waiting] {
        api.create("/apis/storage.k8s.io/v1/storageclasses", &class).await?;
    }
    let priority = json!({ "metadata": { "name": "bench" }, "value": 1000 });
    api.create("/apis/scheduling.k8s.io/v1/priorityclasses", &priority).await?;
    kubelet.add_node(ROUTER_NODE).await
}

async fn try_all(options: &Options, kubelet: &Arc<Kubelet>) -> anyhow::Result<()> {
    if let Some(clusters) = options.scale {
        return scale::measure(kubelet, clusters.get()).await;
    }
    if !options.drills.is_empty() {
        return drills::run(kubelet, &options.drills).await;
    }
    let references = references(options, kubelet).await?;
    let mut tasks: VecDeque<Task> = if let Some(names) = &options.sweep {
        let definition = kubelet.api.get(CRD_PATH).await?;
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let uncovered = uncovered_fields(&schema["properties"]["spec"]);
        ensure!(uncovered.is_empty(), "the sweep does not cover {}", uncovered.join(", "));
        let scenarios = SCENARIOS.map(|(name, scenario)| (name, Trial::Scenario(scenario)));
        let mut trials: Vec<_> = trials().chain(scenarios).collect();
        trials.retain(|(name, _)| names.is_empty() || names.iter().any(|wanted| wanted == name));
        ensure!(trials.len() >= names.len(), "not all of {names:?} are trials of the sweep");
        trials.into_iter().map(|(name, trial)| Task::Trial(name, trial)).collect()
    } else if options.cases.is_empty() {
        cases(options, &references).into_iter().map(Task::Case).collect()
    } else {
        options.cases.iter().copied().map(Task::Case).collect()
    };
    if let Some(times) = options.restarts {
        tasks.push_front(Task::Restarts(times));
        tasks.extend(
            [ClusterState::Unreplicated(3), ClusterState::Replicated(3)].map(Task::Settled),
        );
    }
    println!("running {} tasks on {CLUSTERS} clusters at a time", tasks.len());
    let shared = Shared {
        kubelet: Arc::clone(kubelet),
        references,
        tasks: Mutex::new(tasks),
        results: Mutex::default(),
    };
    try_join_all((0..CLUSTERS).map(|number| work(&shared, number))).await?;
    let results = lock(&shared.results);
    let Results { tried, hit, failed } = &*results;
    println!("{tried} tried; in {hit} of them the fault hit a request or an event");
    ensure!(failed.is_empty(), "{} failed: {}", failed.len(), failed.join(", "));
    Ok(())
}

/// Runs each workflow without faults, to get the results that its cases are compared with.
async fn references(
    options: &Options,
    kubelet: &Arc<Kubelet>,
) -> anyhow::Result<BTreeMap<&'static str, Observed>> {
    // Replicated workflows are slow, so each gets its own cluster. The slowest are last in the
    // list, so start them in reverse order.
    let (replicated, others): (Vec<_>, Vec<_>) =
        options.workflows().partition(|workflow| workflow.is_replicated());
    let groups = others.chunks(WORKFLOWS.len()).chain(replicated.rchunks(1));
    let runs = groups.enumerate().map(|(number, group)| reference(kubelet, number, group));
    let observed = stream::iter(runs).buffer_unordered(MAX_REPLICATED).try_concat().await?;
    Ok(observed.into_iter().collect())
}

/// Runs these workflows without faults, in sequence on one cluster.
async fn reference(
    kubelet: &Arc<Kubelet>,
    number: usize,
    workflows: &[&'static Workflow],
) -> anyhow::Result<Vec<(&'static str, Observed)>> {
    let mut references = Vec::new();
    let mut bench = Bench::new(kubelet, &format!("reference-{number}"), Scope::Namespace).await?;
    for &workflow in workflows {
        let observed = bench.run(Case { workflow, fault: None }, None).await;
        let observed = observed.inspect_err(|_| bench.diagnose()).context(workflow.name)?;
        println!("{}: {} write requests", workflow.name, observed.injector.changes());
        references.push((workflow.name, observed));
    }
    bench.tear_down().await?;
    Ok(references)
}

/// Runs tasks from the queue until none is left.
async fn work(shared: &Shared, worker: usize) -> anyhow::Result<()> {
    let mut bench: Option<Bench> = None;
    let mut benches = 0;
    while let Some(task) =
        next(shared, worker, bench.as_ref().map_or(ClusterState::Absent, |one| one.state))
    {
        // A new cluster needs a new namespace.
        if let Some(old) = bench.take_if(|_| task.from() == ClusterState::Absent) {
            old.tear_down().await?;
        }
        let mut current = match bench.take() {
            Some(current) => current,
            None => {
                benches += 1;
                Bench::new(&shared.kubelet, &format!("case-{worker}-{benches}"), Scope::Namespace)
                    .await?
            }
        };
        let result = current.run_task(&task, &shared.references).await;
        lock(&shared.results).record(&task, &result);
        if result.is_err() {
            current.diagnose();
        }
        if result.is_ok() && current.state != ClusterState::Absent {
            bench = Some(current);
        } else {
            current.tear_down().await?;
        }
    }
    match bench {
        Some(bench) => bench.tear_down().await,
        None => Ok(()),
    }
}

/// Takes the next task, preferring one that starts from the cluster's current state.
fn next(shared: &Shared, worker: usize, state: ClusterState) -> Option<Task> {
    if lock(&shared.results).failed.len() >= MAX_FAILURES {
        return None;
    }
    let mut tasks = lock(&shared.tasks);
    let may_take = |task: &Task| worker < MAX_REPLICATED || !task.is_replicated();
    let allowed = tasks.iter().enumerate().filter(|(_, task)| may_take(task));
    // Workers that may run the slow cases start with those.
    let (index, _) = allowed.min_by_key(|(_, it)| (!it.is_replicated(), it.from() != state))?;
    tasks.remove(index)
}
