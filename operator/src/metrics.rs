//! Shell. The operator's Prometheus metrics, and the health checks that share their data.

pub(crate) mod backlog;
mod backup;
mod reachability;
mod replication;
mod status;
mod tls;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context as _;
use http::{Method, Request, Response};
use kube::client::Body;
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use self::backlog::Backlog;
use self::reachability::Reachability;
use self::replication::{Labels, labels};

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Counter>,
    failed_requests: Counter,
    reachability: Reachability,
    backlog: Mutex<Backlog>,
    unreconciled: Family<Labels, Gauge>,
    pub(crate) reconciles: Family<OutcomeLabels, Counter>,
    pub(crate) is_leader: Gauge,
    pub(crate) status: status::StatusMetrics,
    pub(crate) replication: replication::ReplicationMetrics,
    pub(crate) backup: backup::BackupMetrics,
    pub(crate) tls: self::tls::TlsMetrics,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    verb: &'static str,
    resource: String,
}

/// How a reconcile ended.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct OutcomeLabels {
    pub(crate) outcome: &'static str,
}

impl Metrics {
    pub(crate) fn new() -> Arc<Self> {
        let mut all =
            Self { registry: Registry::with_prefix("ringkv_operator"), ..Self::default() };
        let registry = &mut all.registry;
        let help = "Requests to the API server by verb and resource";
        registry.register("requests", help, all.requests.clone());
        let help = "Requests to the API server that failed with a network error, 401, 429 or 5xx";
        registry.register("requests_unanswered", help, all.failed_requests.clone());
        registry.register("reconciles", "Reconciles by outcome", all.reconciles.clone());
        let help = "Whether this operator is the leader";
        registry.register("leads", help, all.is_leader.clone());
        let help = "How long a cluster has been waiting for a reconcile";
        registry.register("unreconciled_seconds", help, all.unreconciled.clone());
        all.status.register(registry);
        all.replication.register(registry);
        all.backup.register(registry);
        all.tls.register(registry);
        // Prometheus sees no increase in a counter that first appears with the value 1.
        for outcome in ["failed", "declined"] {
            all.reconciles.get_or_create(&OutcomeLabels { outcome }).inc_by(0);
        }
        Arc::new(all)
    }

    /// Counts a request to the API server.
    pub(crate) fn record_request(&self, request: &Request<Body>) {
        let uri = request.uri();
        let verb = verb(request.method(), uri.query().unwrap_or_default());
        let labels = RequestLabels { verb, resource: resource(uri.path()) };
        self.requests.get_or_create(&labels).inc();
    }

    /// Records the result of a request to the API server.
    pub(crate) fn record_response<B, E: std::fmt::Display>(&self, result: &Result<Response<B>, E>) {
        if !self.reachability.record(result) {
            self.failed_requests.inc();
        }
    }

    pub(crate) fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns why the operator is not ready, or `None` if it is.
    pub(crate) fn readiness_error(&self) -> Option<String> {
        self.reachability.readiness_error().or_else(|| self.backlog().readiness_error())
    }

    /// Encodes the response body of `/metrics`.
    pub(crate) fn text(&self) -> anyhow::Result<String> {
        self.unreconciled.clear();
        for (cluster, wait) in self.backlog().waits() {
            let seconds = i64::try_from(wait.as_secs()).unwrap_or(i64::MAX);
            self.unreconciled.get_or_create(&labels(cluster)).set(seconds);
        }
        let mut text = String::new();
        text::encode(&mut text, &self.registry).context("encode the metrics")?;
        Ok(text)
    }
}

/// Returns `/metrics` with a sample in every family, for the reference documentation and the
/// compatibility test. A running operator omits the families that have no sample yet.
pub fn sample_metrics() -> anyhow::Result<String> {
    let all = Metrics::new();
    let name = "default/sample".parse()?;
    let cluster = labels(&name);
    all.tls.add_samples(&name);
    all.requests.get_or_create(&RequestLabels { verb: "", resource: String::new() }).inc();
    all.replication.leader_changes.get_or_create(&cluster).inc();
    let gauges = all.status.gauges.iter().chain(&all.replication.gauges).chain(&all.backup.gauges);
    for gauge in gauges.chain([&all.unreconciled]) {
        gauge.get_or_create(&cluster).inc();
    }
    let mut text = String::new();
    text::encode(&mut text, &all.registry)?;
    Ok(text)
}

fn verb(method: &Method, query: &str) -> &'static str {
    match *method {
        Method::GET if query.split('&').any(|one| one == "watch=true") => "watch",
        Method::GET => "read",
        Method::POST => "create",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "other",
    }
}

/// The resource of a request path, such as `pods` or `kvclusters/status`, without object names.
fn resource(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let rest = match parts.as_slice() {
        ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => rest,
        _ => &[],
    };
    match rest {
        ["namespaces", _, kind, _, sub, ..] => format!("{kind}/{sub}"),
        ["namespaces", _, kind, ..] => (*kind).to_owned(),
        [kind, _, sub, ..] => format!("{kind}/{sub}"),
        [kind, ..] => (*kind).to_owned(),
        [] => "other".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreconciled_cluster_appears_in_the_metrics_and_the_readiness_error() {
        let metrics = Metrics::new();
        for seconds in [0, 300] {
            let cluster = ("shop/demo".parse().unwrap(), (None, Some(1)));
            metrics.backlog().observe([cluster], std::time::Duration::from_secs(seconds));
        }
        let line = "ringkv_operator_unreconciled_seconds{kvcluster=\"shop/demo\"} 300\n";
        assert!(metrics.text().unwrap().contains(line));
        assert!(metrics.readiness_error().unwrap().contains("shop/demo"));
    }

    #[test]
    fn the_outcomes_that_have_alerts_start_at_zero() {
        let text = Metrics::new().text().unwrap();
        for outcome in ["failed", "declined"] {
            let line = format!("ringkv_operator_reconciles_total{{outcome=\"{outcome}\"}} 0\n");
            assert!(text.contains(&line), "{text}");
        }
    }

    #[test]
    fn the_sample_has_every_registered_metric() {
        // The registry has no iterator, but its debug output has a descriptor for each metric.
        let registered = format!("{:?}", Metrics::new().registry).matches("Descriptor {").count();
        assert_eq!(sample_metrics().unwrap().matches("# TYPE ").count(), registered);
    }

    #[test]
    fn a_request_is_labeled_with_its_resource_and_verb() {
        for (path, expected) in [
            ("/api/v1/namespaces/a/pods", "pods"),
            ("/api/v1/namespaces/a/pods/p", "pods"),
            ("/api/v1/pods", "pods"),
            ("/apis/ringkv.dev/v1alpha1/namespaces/a/kvclusters/b/status", "kvclusters/status"),
            ("/apis/apps/v1/statefulsets", "statefulsets"),
            ("/version", "other"),
        ] {
            assert_eq!(resource(path), expected, "{path}");
        }
        let queries = ["limit=5&watch=true", "limit=5"];
        assert_eq!(queries.map(|query| verb(&Method::GET, query)), ["watch", "read"]);
    }
}
