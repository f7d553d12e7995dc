//! Shell. The TLS metrics, which are read from the current settings at each scrape.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tls::{Scope, Validity};

use super::Tls;

impl Tls {
    /// Registers the metrics of a process that has only the internal scope. Routers use
    /// [`Security::register_metrics`](crate::http::Security::register_metrics).
    pub fn register_metrics(&self, registry: &mut Registry) {
        register_metrics(registry, vec![(Scope::Internal, self.clone())]);
    }
}

/// Registers all scopes at once, because a metric family must appear only once in a scrape.
pub(crate) fn register_metrics(registry: &mut Registry, scopes: Vec<(Scope, Tls)>) {
    registry.register_collector(Box::new(Metrics(scopes)));
}

#[derive(Debug)]
struct Metrics(Vec<(Scope, Tls)>);

impl Metrics {
    fn encode_dates(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        (name, help): (&str, &str),
        date: fn(Validity) -> i64,
    ) -> fmt::Result {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (scope, tls) in &self.0 {
            for (kind, validity) in tls.validities() {
                let labels = [("scope", scope.as_str()), ("certificate", kind)];
                family.encode_family(&labels)?.encode_gauge(&date(validity))?;
            }
        }
        Ok(())
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let expiry = ("tls_expiry_timestamp_seconds", "When the loaded certificate expires.");
        self.encode_dates(&mut encoder, expiry, |validity| validity.not_after)?;
        let start = ("tls_start_timestamp_seconds", "When the loaded certificate became valid.");
        self.encode_dates(&mut encoder, start, |validity| validity.not_before)?;

        let (name, help) = ("tls_handshake_failures", "Inbound TLS handshakes that failed.");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (scope, tls) in &self.0 {
            let n_failures = tls.0.n_handshake_failures.load(Relaxed);
            family
                .encode_family(&[("scope", scope.as_str())])?
                .encode_counter::<NoLabelSet, _, u64>(&n_failures, None)?;
        }

        let name = "tls_reload_failed";
        let help = "1 while the TLS directory is unusable and the previous files stay in use.";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (scope, tls) in &self.0 {
            let has_failed = i64::from(tls.has_reload_failed());
            family.encode_family(&[("scope", scope.as_str())])?.encode_gauge(&has_failed)?;
        }
        Ok(())
    }
}
