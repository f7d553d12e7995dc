//! Shell. A real Prometheus discovers and scrapes a cluster with the example configuration, and
//! has data for every query of the dashboard and the alerts.

use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::history::unix_ms;
use serde_json::{Value, json};

use super::{alerts, dashboard, items, promql, read, rule_file, targets, text, variables};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::load::{self, Load};
use crate::harness::namespace::{Namespace, scenario};
use crate::harness::prometheus::Prometheus;
use crate::harness::{operator, wait};
use crate::scenarios::replication;

/// Time for Prometheus to discover a pod and scrape it.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(60);
const LOAD: load::Settings = load::Settings { keys: 500, value_bytes: 100, rate: 200 };
/// Stands in for Grafana's `$__rate_interval`, and covers several scrapes.
const RATE_INTERVAL: &str = "15s";

#[test]
fn prometheus_has_data_for_every_query() -> anyhow::Result<()> {
    scenario("monitoring", |namespace| {
        if !namespace.settings.can_break_nodes("Prometheus connects to the pods' addresses") {
            return Ok(());
        }
        let started_at = unix_ms() / 1_000;
        let prometheus = Prometheus::start(&configuration(namespace)?)?;
        let cluster = start_cluster(namespace)?;
        Load::start_round(&cluster, LOAD, 1, Some(&cluster.client_ca()?))?;
        namespace.kubectl.run(&["create", "job", "by-hand", "--from=cronjob/demo-backup"])?;
        // A counter has a rate only if it was scraped before the handoffs.
        wait_scraped(&prometheus, 3)?;
        cluster.wait_condition("BackedUp", "True", SETTLE_TIMEOUT)?;
        cluster.scale(4)?;
        cluster.wait_settled(4)?;
        wait_scraped(&prometheus, 4)?;

        let (dashboard, rules) = (dashboard()?, rule_file(namespace.settings, "")?);
        wait::until("every query returns data", SCRAPE_TIMEOUT, || {
            require_panels(&prometheus, &dashboard, started_at)?;
            for alert in alerts(&rules) {
                for selector in promql::selectors(text(&alert["expr"])) {
                    ensure!(!prometheus.query(selector)?.is_empty(), "no series: {selector}");
                }
                // This fails if real labels make a match between two vectors ambiguous.
                prometheus.query(text(&alert["expr"]))?;
            }
            Ok(())
        })
    })
}

/// The example, with a short interval and only this scenario's pods and the operator.
fn configuration(namespace: &Namespace) -> anyhow::Result<Value> {
    let mut example: Value = serde_saphyr::from_str(&read("examples/prometheus/prometheus.yml")?)?;
    let kubeconfig = &namespace.settings.kubeconfig;
    example["global"] = json!({ "scrape_interval": "2s" });
    for job in example["scrape_configs"].as_array_mut().context("there are no jobs")? {
        let discovery = &mut job["kubernetes_sd_configs"][0];
        discovery["kubeconfig_file"] = json!(kubeconfig);
        discovery["namespaces"] = json!({ "names": [namespace.name, operator::NAMESPACE] });
    }
    Ok(example)
}

/// Starts a cluster with everything that has a panel: replication, TLS and backups.
fn start_cluster(namespace: &Namespace) -> anyhow::Result<Cluster> {
    namespace.kubectl.apply(&json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": { "name": "backups" },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": { "requests": { "storage": "256Mi" } },
        },
    }))?;
    let mut spec = replication::spec(namespace);
    spec["router"] = json!({ "replicas": 1 });
    spec["tls"] = json!({});
    spec["backup"] = json!({
        "location": "/demo",
        "volumeClaim": "backups",
        "schedule": "@daily",
        "suspend": true,
        "continuous": true,
    });
    let cluster = Cluster::start(namespace, "demo", &spec)?;
    cluster.wait_tls("Required")?;
    Ok(cluster)
}

/// Waits until the operator, the router and the storage pods are each scraped exactly once.
fn wait_scraped(prometheus: &Prometheus, n_storage_pods: usize) -> anyhow::Result<()> {
    wait::until("all pods are scraped", SCRAPE_TIMEOUT, || {
        let found = prometheus.get("targets", &[("state", "active")])?;
        let count = |label: &str, value: &str| {
            let up = items(&found["activeTargets"]).filter(|target| target["health"] == "up");
            up.filter(|target| target["labels"][label] == value).count()
        };
        let counts = [
            count("service", "ringkv-metrics"),
            count("component", "router"),
            count("component", "storage"),
            items(&found["activeTargets"]).count(),
        ];
        ensure!(counts == [1, 1, n_storage_pods, n_storage_pods + 2], "{counts:?}: {found}");
        Ok(())
    })
}

/// Fills the variables as Grafana does, and checks that each query has a number at some time since
/// `from`, in Unix seconds.
fn require_panels(prometheus: &Prometheus, dashboard: &Value, from: u64) -> anyhow::Result<()> {
    let mut values = vec![("$__rate_interval".to_owned(), RATE_INTERVAL.to_owned())];
    let fill = |values: &[(String, String)], query: &str| {
        values.iter().fold(query.to_owned(), |query, (name, value)| query.replace(name, value))
    };
    for (name, selector, label) in variables(dashboard)? {
        let selector = fill(&values, selector);
        let found = prometheus.get(&format!("label/{label}/values"), &[("match[]", &selector)])?;
        ensure!(items(&found).count() == 1, "the variable {name} has the values {found}");
        values.push((format!("${name}"), text(&found[0]).to_owned()));
    }
    let (start, end) = (from.to_string(), (unix_ms() / 1_000).to_string());
    for target in targets(dashboard) {
        let query = fill(&values, text(&target["expr"]));
        let range = [("query", &*query), ("start", &*start), ("end", &*end), ("step", "2")];
        let found = prometheus.get("query_range", &range)?;
        let mut samples = items(&found["result"]).flat_map(|series| items(&series["values"]));
        let is_number = |sample: &Value| text(&sample[1]).parse().is_ok_and(f64::is_finite);
        ensure!(samples.any(is_number), "no data: {query}");
    }
    Ok(())
}
