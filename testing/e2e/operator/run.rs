//! Shell. Tries everything on several clusters at a time, one after the other on each.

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

/// How many clusters there are at a time.
const CLUSTERS: usize = 8;
/// How many of them run workflows with three replicas, which take twelve processes or more.
const MAX_REPLICATED: usize = 4;
/// How often the results so far are printed, in tasks.
const SAY_EVERY: usize = 25;
/// After so many failures nothing further is begun.
const MAX_FAILURES: usize = 10;
/// The definition of the resource.
const DEFINITION: &str =
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/kvclusters.ringkv.dev";

/// What all clusters share.
struct Shared {
    kubelet: Arc<Kubelet>,
    /// How each change ends where nothing goes wrong, by its name.
    references: BTreeMap<&'static str, Seen>,
    tasks: Mutex<VecDeque<Task>>,
    results: Mutex<Results>,
}

/// What has been tried so far.
#[derive(Debug, Default)]
struct Results {
    tried: usize,
    /// Of them, those whose fault met a request or event.
    met: usize,
    failed: Vec<String>,
}

impl Results {
    fn note(&mut self, task: &Task, result: &anyhow::Result<Seen>) {
        self.tried += 1;
        match result {
            Ok(seen) => self.met += usize::from(seen.injector.met().is_some()),
            Err(error) => {
                println!("FAILED: {error:#}\n    again: cargo xtask operator-faults {task}");
                self.failed.push(task.to_string());
            }
        }
        if self.tried.is_multiple_of(SAY_EVERY) {
            println!("{} tried, {} failed", self.tried, self.failed.len());
        }
    }
}

/// Runs what the options say.
pub(crate) async fn run(options: &Options) -> anyhow::Result<()> {
    let variable = |name: &str| {
        let value = std::env::var_os(name).filter(|value| !value.is_empty());
        value.map(PathBuf::from).with_context(|| format!("{name} is not set: run it by xtask"))
    };
    let (kubeconfig, binary) = (variable("KUBECONFIG")?, variable("RINGKV_BIN")?);
    let mut config = Config::infer().await.context("read KUBECONFIG")?;
    // What is answered is passed on as it is.
    config.default_retry = false;
    let client = Client::try_from(config).context("make a client")?;
    let kubelet = Kubelet::new(client, binary, kubeconfig)?;
    lay_out(&kubelet).await?;
    tokio::select! {
        ended = Arc::clone(&kubelet).run(lifecycle::start) => {
            ended.and_then(|()| bail!("the kubelet has ended"))
        }
        result = try_all(options, &kubelet) => result,
    }
}

/// What a node and a storage class bring with them elsewhere.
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
        ensure!(forgotten.is_empty(), "the sweep knows nothing of {}", forgotten.join(", "));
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
    println!("{} to try, on {CLUSTERS} clusters at a time", tasks.len());
    let shared = Shared {
        kubelet: Arc::clone(kubelet),
        references,
        tasks: Mutex::new(tasks),
        results: Mutex::default(),
    };
    try_join_all((0..CLUSTERS).map(|number| work(&shared, number))).await?;
    let results = lock(&shared.results);
    let Results { tried, met, failed } = &*results;
    println!("{tried} tried; the faults of {met} met a request or an event");
    ensure!(failed.is_empty(), "{} failed: {}", failed.len(), failed.join(", "));
    Ok(())
}

/// How each change ends where nothing goes wrong.
async fn references(
    options: &Options,
    kubelet: &Arc<Kubelet>,
) -> anyhow::Result<BTreeMap<&'static str, Seen>> {
    // Those with three replicas take long, so each has a cluster of its own. The slowest are last
    // in the list, and begin first.
    let (replicated, others): (Vec<_>, Vec<_>) =
        options.workflows().partition(|workflow| workflow.is_replicated());
    let groups = others.chunks(WORKFLOWS.len()).chain(replicated.rchunks(1));
    let runs = groups.enumerate().map(|(number, group)| reference(kubelet, number, group));
    let seen = stream::iter(runs).buffer_unordered(MAX_REPLICATED).try_concat().await?;
    Ok(seen.into_iter().collect())
}

/// Runs these workflows without faults, one after the other on one cluster.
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
        println!("{}: {} requests that change something", workflow.name, seen.injector.changes());
        references.push((workflow.name, seen));
    }
    bench.end().await?;
    Ok(references)
}

/// Takes tasks until there are none.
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

/// The next task, rather one that begins where this cluster is.
fn next(shared: &Shared, worker: usize, stand: Stand) -> Option<Task> {
    if lock(&shared.results).failed.len() >= MAX_FAILURES {
        return None;
    }
    let mut tasks = lock(&shared.tasks);
    let may_take = |task: &Task| worker < MAX_REPLICATED || !task.is_replicated();
    let allowed = tasks.iter().enumerate().filter(|(_, task)| may_take(task));
    // Workers that may take the slow cases begin with them.
    let (index, _) = allowed.min_by_key(|(_, it)| (!it.is_replicated(), it.from() != stand))?;
    tasks.remove(index)
}
