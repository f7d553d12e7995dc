//! Shell. The operator process: leader election, the controller, and graceful shutdown.

mod controller;
mod election;
mod http;
mod lease;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use crd::KvCluster;
use crd::api::{CRD_MISSING_HINT, TimeLimitLayer, is_unknown_resource};
use kube::api::{Api, ListParams};
use kube::client::{Body, ClientBuilder};
use kube::{Client, Error};
use net::{Sharing, TcpListener};
use shell::drain;
use tower::BoxError;
use tower::util::{MapRequestLayer, MapResultLayer};

use self::lease::Candidate;
use crate::config::Config;
use crate::error::api::{error_message, is_forbidden};
use crate::kubernetes::watches::api;
use crate::metrics::Metrics;

/// Interval between checks for the CRD at startup.
const CRD_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Deadline for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the operator until it receives a shutdown signal. After losing leadership, it rejoins the
/// election.
///
/// # Errors
/// Startup failed, the operator may not list KvClusters, or the shutdown timed out.
pub fn run(config: Config) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run_async(config))
}

async fn run_async(config: Config) -> anyhow::Result<()> {
    let metrics = Metrics::new();
    let listener = net::listen(config.http_address, Sharing::Exclusive)
        .with_context(|| format!("listen on {} (--http)", config.http_address))?;
    let listener = TcpListener::from_std(listener)?;
    let (drain, token) = drain::channel();
    let serving = tokio::spawn(http::serve(listener, Arc::clone(&metrics), token));
    let client = client(&metrics).await?;
    let work = run_elected(client, config, Arc::clone(&metrics), drain.token());
    tokio::pin!(work);
    let result = tokio::select! {
        result = &mut work => result,
        reason = shell::signal::shutdown(false) => {
            tracing::info!(reason = ?reason?, "stopping");
            drain.start();
            let seconds = SHUTDOWN_TIMEOUT.as_secs();
            match tokio::time::timeout(SHUTDOWN_TIMEOUT, work).await {
                Ok(result) => result,
                Err(_) => bail!("the shutdown did not finish within {seconds} s"),
            }
        }
    };
    serving.abort();
    result
}

/// Creates a Kubernetes client that applies a timeout to requests and records metrics for them.
async fn client(metrics: &Arc<Metrics>) -> anyhow::Result<Client> {
    let mut config = kube::Config::infer().await.context(
        "find the API server: run inside a pod with a service account, or set KUBECONFIG",
    )?;
    // If the PodDisruptionBudget rejects an eviction, the client would keep retrying until the
    // request times out. A failed reconcile is retried anyway.
    config.default_retry = false;
    let (counting, recording) = (Arc::clone(metrics), Arc::clone(metrics));
    let count = MapRequestLayer::new(move |request: ::http::Request<Body>| {
        counting.record_request(&request);
        request
    });
    let record = MapResultLayer::new(move |result: Result<::http::Response<_>, BoxError>| {
        recording.record_response(&result);
        result
    });
    let client = ClientBuilder::try_from(config).context("create the Kubernetes client")?;
    Ok(client.with_layer(&TimeLimitLayer::default()).with_layer(&record).with_layer(&count).build())
}

async fn run_elected(
    client: Client,
    config: Config,
    metrics: Arc<Metrics>,
    drain: drain::DrainToken,
) -> anyhow::Result<()> {
    tokio::select! {
        result = wait_for_crd(&client, &config) => result?,
        () = drain.signaled() => return Ok(()),
    }
    let mut candidate = Candidate::new(client.clone(), &config);
    loop {
        tracing::info!(identity = config.identity, "waiting to acquire the leader Lease");
        tokio::select! {
            () = candidate.acquire() => {}
            () = drain.signaled() => break,
        }
        tracing::info!("leading");
        metrics.is_leader.set(1);
        tokio::select! {
            () = controller::run(&client, &config, &metrics, &drain) => break,
            () = candidate.renew_until_lost() => {
                // Dropping the controller has canceled every reconcile in progress.
                metrics.is_leader.set(0);
                metrics.backlog().observe([], Duration::ZERO);
                metrics.status.clear();
                metrics.replication.clear();
                metrics.backup.clear();
                metrics.tls.clear();
                tracing::warn!("lost leadership: the Lease expired or was taken over");
            }
        }
    }
    candidate.release().await;
    Ok(())
}

/// Waits until the KvCluster CRD is installed.
async fn wait_for_crd(client: &Client, config: &Config) -> anyhow::Result<()> {
    let api: Api<KvCluster> = api(client, config.namespaces.first().map(String::as_str));
    let mut last_warning = None;
    loop {
        match api.list_metadata(&ListParams::default().limit(1)).await {
            Ok(_) => return Ok(()),
            Err(error) if is_forbidden(&error) => bail!(
                "the service account may not list kvclusters: {}; install the chart's RBAC roles",
                error_message(&error)
            ),
            Err(error) => {
                let why = match &error {
                    Error::Api(status) if is_unknown_resource(status) => {
                        format!("the API server does not recognize KvCluster: {CRD_MISSING_HINT}")
                    }
                    error => format!("cannot reach the API server: {}", error_message(error)),
                };
                if last_warning.as_ref() != Some(&why) {
                    tracing::warn!("waiting: {why}");
                    last_warning = Some(why);
                }
            }
        }
        tokio::time::sleep(CRD_POLL_INTERVAL).await;
    }
}
