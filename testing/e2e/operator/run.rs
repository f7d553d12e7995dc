//! Shell. Runs the tasks on several clusters in parallel, one task at a time on each cluster.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use kube::{Client, Config};
use serde_json::json;

use crate::bench::{Bench, Scope, Seen};
use crate::fields::{Trial, left_out, trials};
use crate::kubelet::{Kubelet, MACHINE};
use crate::lifecycle::{self, NOWHERE};
use crate::options::Options;
use crate::plan::cases;
use crate::stories::STORIES;
use crate::task::Task;
use crate::workflow::{Case, Stand, WORKFLOWS, Workflow};
use crate::{lock, scale};

/// Number of clusters under test at a time.
const CLUSTERS: usize = 8;
/// How many of those may run replicated workflows, which take twelve or more processes each.
const MAX_REPLICATED: usize = 4;
/// Number of tasks between progress reports.
const SAY_EVERY: usize = 25;
/// No new task starts after this many failures.
const MAX_FAILURES: usize = 10;
const DEFINITION: &str =
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/kvclusters.ringkv.dev";

struct Shared {
    kubelet: Arc<Kubelet>,
    /// The result of each workflow without faults, by name.
    references: BTreeMap<&'static str, Seen>,
    tasks: Mutex<VecDeque<Task>>,
    results: Mutex<Results>,
}

#[derive(Debug, Default)]
struct Results {
    tried: usize,
    /// Number of tasks whose fault hit a request or event.
    met: usize,
    failed: Vec<String>,
}

impl Results {
    fn note(&mut self, task: &Task, result: &anyhow::Result<Seen>) {
        self.tried += 1;
        match result {
            Ok(seen) => self.met += usize::from(seen.injector.met().is_some()),
            Err(error) => {
                println!("FAILED: {error:#}\n    to repeat: cargo xtask operator-faults {task}");
                self.failed.push(task.to_string());
            }
        }
        if self.tried.is_multiple_of(SAY_EVERY) {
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
    let (kubeconfig, binary) = (variable("KUBECONFIG")?, variable("RINGKV_BIN")?);
    let mut config = Config::infer().await.context("read KUBECONFIG")?;
    // The proxy must forward error responses instead of retrying.
    config.default_retry = false;
    let client = Client::try_from(config).context("create a client")?;
    let kubelet = Kubelet::new(client, binary, kubeconfig)?;
    lay_out(&kubelet).await?;
    tokio::select! {
        ended = Arc::clone(&kubelet).run(lifecycle::start) => {
            ended.and_then(|()| bail!("the kubelet has stopped"))
        }
        result = try_all(options, &kubelet) => result,
    }
}

/// Creates the storage classes, the priority class and the node that the tests need.
async fn lay_out(kubelet: &Kubelet) -> anyhow::Result<()> {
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
    kubelet.add_node(MACHINE).await
}

async fn try_all(options: &Options, kubelet: &Arc<Kubelet>) -> anyhow::Result<()> {
    if let Some(clusters) = options.scale {
        return scale::measure(kubelet, clusters.get()).await;
    }
    let references = references(options, kubelet).await?;
    let mut tasks: VecDeque<Task> = if options.sweep {
        let definition = kubelet.api.get(DEFINITION).await?;
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let forgotten = left_out(&schema["properties"]["spec"]);
        ensure!(forgotten.is_empty(), "the sweep does not cover {}", forgotten.join(", "));
        let stories = STORIES.map(|(name, story)| (name, Trial::Story(story)));
        trials().chain(stories).map(|(name, trial)| Task::Trial(name, trial)).collect()
    } else if options.cases.is_empty() {
        cases(options, &references).into_iter().map(Task::Case).collect()
    } else {
        options.cases.iter().copied().map(Task::Case).collect()
    };
    if let Some(times) = options.restarts {
        tasks.push_front(Task::Restarts(times));
        tasks.extend([Stand::Servers(3), Stand::Replicated(3)].map(Task::Settled));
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
    let Results { tried, met, failed } = &*results;
    println!("{tried} tried; in {met} of them the fault hit a request or an event");
    ensure!(failed.is_empty(), "{} failed: {}", failed.len(), failed.join(", "));
    Ok(())
}

/// Runs each workflow without faults, to get the results that its cases are compared with.
async fn references(
    options: &Options,
    kubelet: &Arc<Kubelet>,
) -> anyhow::Result<BTreeMap<&'static str, Seen>> {
    // Replicated workflows are slow, so each gets its own cluster. The slowest are last in the
    // list, so start them in reverse order.
    let (replicated, others): (Vec<_>, Vec<_>) =
        options.workflows().partition(|workflow| workflow.is_replicated());
    let groups = others.chunks(WORKFLOWS.len()).chain(replicated.rchunks(1));
    let runs = groups.enumerate().map(|(number, group)| reference(kubelet, number, group));
    let seen = stream::iter(runs).buffer_unordered(MAX_REPLICATED).try_concat().await?;
    Ok(seen.into_iter().collect())
}

/// Runs these workflows without faults, in sequence on one cluster.
async fn reference(
    kubelet: &Arc<Kubelet>,
    number: usize,
    workflows: &[&'static Workflow],
) -> anyhow::Result<Vec<(&'static str, Seen)>> {
    let mut references = Vec::new();
    let mut bench = Bench::new(kubelet, &format!("reference-{number}"), Scope::Namespace).await?;
    for &workflow in workflows {
        let seen = bench.run(Case { workflow, fault: None }, None).await;
        let seen = seen.inspect_err(|_| bench.diagnose()).context(workflow.name)?;
        println!("{}: {} write requests", workflow.name, seen.injector.changes());
        references.push((workflow.name, seen));
    }
    bench.end().await?;
    Ok(references)
}

/// Runs tasks from the queue until none is left.
async fn work(shared: &Shared, worker: usize) -> anyhow::Result<()> {
    let mut bench: Option<Bench> = None;
    let mut benches = 0;
    while let Some(task) =
        next(shared, worker, bench.as_ref().map_or(Stand::Nothing, |one| one.stand))
    {
        // A new cluster needs a new namespace.
        if let Some(old) = bench.take_if(|_| task.from() == Stand::Nothing) {
            old.end().await?;
        }
        let mut current = match bench.take() {
            Some(current) => current,
            None => {
                benches += 1;
                Bench::new(&shared.kubelet, &format!("case-{worker}-{benches}"), Scope::Namespace)
                    .await?
            }
        };
        let result = current.try_out(&task, &shared.references).await;
        lock(&shared.results).note(&task, &result);
        if result.is_err() {
            current.diagnose();
        }
        if result.is_ok() && current.stand != Stand::Nothing {
            bench = Some(current);
        } else {
            current.end().await?;
        }
    }
    match bench {
        Some(bench) => bench.end().await,
        None => Ok(()),
    }
}

/// Takes the next task, preferring one that starts from the cluster's current state.
fn next(shared: &Shared, worker: usize, stand: Stand) -> Option<Task> {
    if lock(&shared.results).failed.len() >= MAX_FAILURES {
        return None;
    }
    let mut tasks = lock(&shared.tasks);
    let may_take = |task: &Task| worker < MAX_REPLICATED || !task.is_replicated();
    let allowed = tasks.iter().enumerate().filter(|(_, task)| may_take(task));
    // Workers that may run the slow cases start with those.
    let (index, _) = allowed.min_by_key(|(_, it)| (!it.is_replicated(), it.from() != stand))?;
    tasks.remove(index)
}
