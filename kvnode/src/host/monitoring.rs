//! Shell. A host's `/metrics` and `/tls`, which also cover its replicas.
//!
//! The host asks its replicas in plaintext. Both routes are public, and they must keep working
//! while the certificates are expired or the processes are in different modes.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{Method, header};
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use futures_util::future::join_all;
use net::Tls;
use net::http::{HttpClient, url_of};
use prometheus_client::registry::Registry;
use tls::Reports;

use super::api::HostApi;
use super::metrics::merge;
use super::process::{MAX_RESPONSE_TIME, own_address};
use crate::admin::{METRICS_TYPE, encode_metrics};
use crate::config::Config;
use crate::encryption;

/// How long a replica may take to report its TLS settings. The host must answer its own caller in
/// time even if a replica hangs.
const MAX_REPORT_TIME: Duration = Duration::from_secs(1);

struct Monitor {
    api: HostApi,
    /// The address of the replicas.
    address: IpAddr,
    tls: Tls,
    /// The metrics of the host itself.
    registry: Registry,
}

#[inline]
pub(super) fn routes(config: &Config, api: HostApi) -> Router {
    let (tls, registry) = (config.access.tls.clone(), encryption::registry(&config.access.tls));
    Router::new()
        .route("/metrics", get(metrics))
        .route("/tls", get(tls_reports))
        .with_state(Arc::new(Monitor { api, address: own_address(config), tls, registry }))
}

impl Monitor {
    /// Requests `path` from every replica. Returns the responses that arrive in time, by shard.
    async fn ask_replicas(&self, path: &str, limit: Duration) -> BTreeMap<String, Bytes> {
        let (replicas, client) =
            (self.api.state.borrow().replicas.clone(), &HttpClient::new(limit));
        let bodies = replicas.into_iter().map(|(shard, replica)| async move {
            let url = url_of(SocketAddr::new(self.address, replica.ports.http)) + path;
            let response = client.send(Method::GET, &url, Bytes::new(), limit).await.ok()?;
            Some((shard, response.into_body()))
        });
        join_all(bodies).await.into_iter().flatten().collect()
    }
}

async fn metrics(State(monitor): State<Arc<Monitor>>) -> impl IntoResponse {
    let bodies = monitor.ask_replicas("/metrics", MAX_RESPONSE_TIME).await.into_iter();
    let texts: Vec<_> =
        bodies.map(|(shard, body)| (shard, String::from_utf8_lossy(&body).into_owned())).collect();
    ([(header::CONTENT_TYPE, METRICS_TYPE)], merge(&encode_metrics(&monitor.registry), &texts))
}

/// Reports the host's settings, with an empty digest unless all running replicas use the same.
async fn tls_reports(State(monitor): State<Arc<Monitor>>) -> Json<Reports> {
    let bodies = monitor.ask_replicas("/tls", MAX_REPORT_TIME).await;
    let mut internal = monitor.tls.report();
    if let Some(own) = &mut internal {
        let agrees = |body: &Bytes| {
            let reported = serde_json::from_slice::<Reports>(body).ok().and_then(|it| it.internal);
            reported.is_some_and(|it| it.digest == own.digest)
        };
        // A replica that is down holds nothing up, because it reads the directory when it starts.
        let replicas = &monitor.api.state.borrow().replicas;
        if !replicas.iter().all(|(shard, it)| bodies.get(shard).map_or(it.state.is_none(), agrees))
        {
            own.digest.clear();
        }
    }
    Json(Reports { internal, clients: None })
}

#[cfg(test)]
mod tests {
    use handoff::{ClusterId, Incarnation};
    use net::TcpListener;
    use shard_api::{DesiredMembership, HostedReplica, ReplicaPorts, ReplicaState};
    use tls::Mode;

    use super::*;
    use crate::tests::certificates::Certificates;

    #[tokio::test]
    async fn a_host_reports_a_digest_only_if_its_running_replicas_agree() {
        let (certificates, address) = (Certificates::new(), IpAddr::from([127, 0, 0, 1]));
        let (own, replica) = (certificates.tls(Mode::Require), certificates.tls(Mode::Use));
        let listener = TcpListener::bind((address, 0)).await.unwrap();
        let ports =
            ReplicaPorts { http: listener.local_addr().unwrap().port(), ..Default::default() };
        let security = replica.clone().into();
        tokio::spawn(net::http::serve(listener, Router::new(), security, std::future::pending()));
        let (api, _commands) =
            HostApi::new(&Config::for_directory("kv-0".into(), ClusterId(1), "".into()));
        let monitor = Monitor { api, address, tls: own.clone(), registry: Registry::default() };
        let monitor = Arc::new(monitor);
        let digest = async |ports, state| {
            let (incarnation, desired) = (Incarnation(1), DesiredMembership::default());
            let hosted = HostedReplica {
                incarnation,
                group: Some(1),
                ports,
                desired,
                exited_leader: None,
                state,
            };
            monitor.api.edit(|replicas| drop(replicas.insert("kv-0".into(), hosted)));
            tls_reports(State(Arc::clone(&monitor))).await.0.internal.unwrap().digest
        };
        let expected = own.report().unwrap().digest;
        assert_eq!(digest(ports, None).await, "", "the replica is in another mode");
        replica.replace(certificates.settings(Mode::Require));
        assert_eq!(digest(ports, None).await, expected);

        let silent = TcpListener::bind((address, 0)).await.unwrap();
        let ports = ReplicaPorts { http: silent.local_addr().unwrap().port(), ..ports };
        assert_eq!(digest(ports, Some(ReplicaState::default())).await, "", "it may only be slow");
        assert_eq!(digest(ports, None).await, expected, "the host knows that it is down");
    }
}
