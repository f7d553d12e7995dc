//! Shell. A port that serves only `/metrics`, so that a NetworkPolicy can admit any scraper to it
//! and keep the admin port closed.
//!
//! It relays the metrics of the process's own HTTP port, which are public in every TLS mode. It
//! therefore stays up while a host switches modes, and shares no thread or lock with the shard.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use bytes::Bytes;
use net::TcpListener;
use net::http::{HttpClient, url_of};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use tokio::sync::Mutex;

use crate::admin::{METRICS_TYPE, encode_metrics};
use crate::app;
use crate::config::Config;
use crate::host::{merge_metrics, own_address};
use crate::run_error::RunError;

/// How long the HTTP port may take to respond. It exceeds the time for which a host waits for its
/// replicas, and is below Prometheus' default scrape timeout.
const MAX_RELAY_TIME: Duration = Duration::from_secs(5);

struct Relay {
    name: String,
    data_dir: PathBuf,
    url: String,
    /// Locked for each request, so that scrapers take only one of the HTTP port's connections.
    client: Mutex<HttpClient>,
}

/// Serves metrics at `address` on a new thread, until the process exits.
#[inline]
pub(crate) fn start(config: &Config, address: SocketAddr) -> Result<(), RunError> {
    let (listener, runtime) = (app::listen(address, "metrics", "--metrics")?, app::runtime()?);
    let listener = runtime.block_on(async { TcpListener::from_std(listener) });
    let listener = listener.map_err(RunError::Start)?;
    let http = SocketAddr::new(own_address(config), config.addresses.http.port());
    let relay = Relay {
        name: config.name.clone(),
        data_dir: config.data_dir.clone(),
        url: url_of(http) + "/metrics",
        client: Mutex::new(HttpClient::new(MAX_RELAY_TIME)),
    };
    let routes = Router::new()
        .route("/metrics", get(metrics))
        .fallback(async || (StatusCode::NOT_FOUND, "this port serves only GET /metrics\n"))
        .with_state(Arc::new(relay));
    tracing::info!(%address, "serving metrics");
    app::spawn_thread_with("metrics", runtime, net::http::serve_scrapers(listener, routes))
}

async fn metrics(State(relay): State<Arc<Relay>>) -> Response {
    let client = relay.client.lock().await;
    let failure = match client.send(Method::GET, &relay.url, Bytes::new(), MAX_RELAY_TIME).await {
        Ok(response) if response.status().is_success() => {
            let text = String::from_utf8_lossy(response.body()).into_owned();
            let text = combine(&volume_metrics(&relay.data_dir), &relay.name, text);
            return ([(header::CONTENT_TYPE, METRICS_TYPE)], text).into_response();
        }
        Ok(response) => response.status().to_string(),
        Err(error) => error.to_string(),
    };
    let text = format!("no metrics ({failure}); the process may be starting, see its log\n");
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

/// Gives an unreplicated shard the label `server`, which a host has already given to its replicas.
/// One query then fits both kinds of cluster.
fn combine(volume: &str, name: &str, relayed: String) -> String {
    if relayed.contains("{server=\"") {
        merge_metrics(&format!("{volume}{relayed}"), &[])
    } else {
        merge_metrics(volume, &[(name.to_owned(), relayed)])
    }
}

fn volume_metrics(data_dir: &Path) -> String {
    let mut registry = Registry::with_prefix("ringkv_volume");
    match rustix::fs::statvfs(data_dir) {
        Ok(space) => {
            for (name, help, n_blocks) in [
                ("size", "Size of the file system that holds the data", space.f_blocks),
                ("available", "Free space on the file system that holds the data", space.f_bavail),
            ] {
                let bytes = i64::try_from(n_blocks.saturating_mul(space.f_frsize));
                let gauge = ConstGauge::new(bytes.unwrap_or(i64::MAX));
                registry.register_with_unit(name, help, Unit::Bytes, gauge);
            }
        }
        Err(error) => tracing::warn!(%error, "cannot read the free space of the volume"),
    }
    encode_metrics(&registry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_named_exactly_once() {
        let combined = |sample: &str| {
            let relayed = format!("# TYPE a gauge\n{sample}\n# EOF\n");
            combine("# TYPE v gauge\nv 2\n# EOF\n", "kv-0", relayed)
        };
        let expected = |shard: &str| {
            format!("# TYPE a gauge\na{{server=\"{shard}\"}} 1\n# TYPE v gauge\nv 2\n# EOF\n")
        };
        assert_eq!(combined("a 1"), expected("kv-0"));
        assert_eq!(combined("a{server=\"kv-2\"} 1"), expected("kv-2"));
    }
}
