//! Shell. A host in replicated mode: runs the replicas that `host.json` lists, and executes host
//! commands. It makes no placement decisions, and keeps its replicas running without the operator.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use axum::Router;
use axum::http::{Method, StatusCode, header};
use axum::routing::get;
use bytes::Bytes;
use futures_util::future::join_all;
use net::TcpListener;
use net::http::HttpClient;
use shard_api::{CopyPorts, CopyWish, HostOrder, HostTask, HostWatch, HostedCopy, Hosts};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::api::{HostApi, Orders, outdated};
use super::process::{MAX_SILENCE, Process, own_address};
use super::volume::{Entries, Entry, Volume};
use super::{metrics, platform, roster};
use crate::admin::{METRICS_TYPE, Refused, for_those_who_know, limit_copies};
use crate::app;
use crate::config::Config;
use crate::run_error::RunError;

/// How long replicas may take to exit before they are killed. They limit that time themselves,
/// unless they hang.
const MAX_STOP_TIME: Duration = Duration::from_secs(15);
/// Delay before retrying a failed bootstrap.
const RETRY_AFTER: Duration = Duration::from_secs(5);

struct Host<'a> {
    config: &'a Config,
    volume: Volume,
    entries: Entries,
    running: BTreeMap<String, AbortOnDropHandle<()>>,
    api: HostApi,
    hosts: watch::Receiver<Hosts>,
    /// Stops the host and its replicas.
    stop: CancellationToken,
}

/// Runs the replicas until `stop` is cancelled or the volume becomes unreplicated again.
pub(super) async fn run(
    config: &Config,
    entries: Entries,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    let listener = TcpListener::from_std(app::listen(config.addresses.http, "HTTP", "--http")?);
    let listener = listener.map_err(RunError::Start)?;
    let (api, orders) = HostApi::new(config);
    let watch = HostWatch::new(config.cluster, config.access.token.as_ref());
    let host = Host {
        config,
        volume: Volume::new(config),
        entries,
        running: BTreeMap::new(),
        api,
        hosts: watch.subscribe(),
        stop: stop.child_token(),
    };
    host.entries.keys().for_each(|server| host.publish(server));
    tracing::info!(shards = ?host.entries.keys(), "hosting replicas");
    let (routes, (_drain, never)) = (host.routes(), shell::drain::channel());
    tokio::select! {
        () = host.work(orders) => Ok(()),
        () = shard_api::serve(listener, routes, never) => Ok(()),
        Err(error) = platform::discover(config, watch) => Err(error),
    }
}

impl Host<'_> {
    async fn work(mut self, mut orders: Orders) {
        let (stop, mut changes) = (self.stop.clone(), self.api.state.subscribe());
        let obeying = async {
            while !stop.is_cancelled() {
                self.start_all().await;
                let retry = Instant::now() + RETRY_AFTER;
                loop {
                    tokio::select! {
                        (order, done) = orders.next() => {
                            let _ = done.send(self.obey(order).await);
                            break;
                        }
                        Ok(()) = changes.changed() => self.restore_host_file().await,
                        () = sleep_until(retry) => break,
                    }
                }
            }
        };
        stop.run_until_cancelled::<_>(obeying).await.unwrap_or(());
        if timeout(MAX_STOP_TIME, join_all(self.running.into_values())).await.is_err() {
            tracing::error!("some replicas did not exit in time; killing them");
        }
    }

    /// If the volume is wiped while the host runs, its replicas restart empty and get snapshots.
    /// Without the host file, the next start of the host would not recognize them.
    async fn restore_host_file(&self) {
        let entries = self.entries.clone();
        if let Err(Refused(problem)) = self.volume.work(move |it| it.restore(&entries)).await {
            tracing::debug!(%problem, "the host file is missing and cannot be written");
        }
    }

    async fn obey(&mut self, order: HostOrder) -> Result<(), Refused> {
        let HostOrder { server, task, .. } = order;
        self.ports(&server).ok_or_else(|| Refused::new(400, "no such shard", &server))?;
        let name = server.clone();
        match (task, self.api.copy(&server)) {
            (HostTask::Wish(wish), Some(held)) if wish.version >= held.wish.version => {
                limit_copies(wish.wanted.len())?;
                self.api.edit(|copies| drop(copies.insert(server, HostedCopy { wish, ..held })));
            }
            (HostTask::Found(group), held) => {
                let incarnation = match held {
                    Some(held) => held.incarnation,
                    None => self.volume.work(move |it| it.create(&name)).await?,
                };
                self.running.remove(&server);
                self.record(&server, Some(Entry { incarnation, group, is_founded: false })).await?;
            }
            (HostTask::Join(incarnation, group), None) => {
                tracing::info!(server, "adding a replica");
                self.volume.work(move |it| it.discard(&name, group)).await?;
                self.record(&server, Some(Entry { incarnation, group, is_founded: true })).await?;
            }
            (HostTask::Discard, Some(HostedCopy { group: Some(group), .. })) => {
                tracing::info!(server, "deleting a replica that is no longer needed");
                self.running.remove(&server);
                self.volume.work(move |it| it.discard(&name, group)).await?;
                self.record(&server, None).await?;
            }
            (HostTask::Dissolve, _) if self.is_alone() => {
                tracing::info!("switching to unreplicated mode");
                self.volume.work(Volume::dissolve).await?;
                self.stop.cancel();
            }
            _ => return Err(outdated()),
        }
        Ok(())
    }

    /// Whether the host has no replica except, at most, that of its own shard, which must be both
    /// the only voter and the only desired voter.
    fn is_alone(&self) -> bool {
        self.api.state.borrow().copies.iter().all(|(server, HostedCopy { wish, state, .. })| {
            *server == self.config.name
                && wish.wanted == [server.as_str()]
                && state
                    .as_ref()
                    .is_some_and(|it| it.roster == wish.version && it.voters == [it.copy])
        })
    }

    /// Persists the shard's entry in `host.json`, then publishes it.
    async fn record(&mut self, server: &str, entry: Option<Entry>) -> Result<(), Refused> {
        let mut entries = self.entries.clone();
        entries.remove(server);
        entries.extend(entry.map(|entry| (server.to_owned(), entry)));
        self.entries = self.volume.work(move |it| it.store(&entries).map(|()| entries)).await?;
        self.publish(server);
        Ok(())
    }

    fn publish(&self, server: &str) {
        self.api.edit(|copies| {
            copies.remove(server);
            if let Some((entry, ports)) = self.entries.get(server).zip(self.ports(server)) {
                let (incarnation, group) = (entry.incarnation, Some(entry.group));
                let (wish, state) = (CopyWish::default(), None);
                copies.insert(server.into(), HostedCopy { incarnation, group, ports, wish, state });
            }
        });
    }

    async fn start_all(&mut self) {
        for (server, entry) in self.entries.clone() {
            if !self.running.contains_key(&server)
                && let Err(Refused(problem)) = self.start(&server, entry).await
            {
                tracing::error!(server, %problem, "cannot start a replica; will retry");
            }
        }
    }

    async fn start(&mut self, server: &str, entry: Entry) -> Result<(), Refused> {
        self.ports(server).ok_or_else(outdated)?;
        let name = server.to_owned();
        if !entry.is_founded {
            self.volume.work(move |it| it.found(&name, entry.group)).await?;
            self.record(server, Some(Entry { is_founded: true, ..entry })).await?;
        }
        let process = Process {
            config: self.config.clone(),
            server: server.to_owned(),
            group: entry.group,
            api: self.api.clone(),
            hosts: self.hosts.clone(),
            stop: self.stop.clone(),
        };
        self.running.insert(server.into(), AbortOnDropHandle::new(tokio::spawn(process.keep())));
        Ok(())
    }

    /// The replica's initial ports, or `None` if no shard of this cluster can have this name.
    fn ports(&self, server: &str) -> Option<CopyPorts> {
        platform::initial_ports(self.config, server)
    }

    fn routes(&self) -> Router {
        let (api, hosts) = (self.api.clone(), self.hosts.clone());
        let ready = async move || match &roster::waiting(&api.state.borrow(), &hosts.borrow())[..] {
            [] => (StatusCode::OK, "ready\n".to_owned()),
            servers => {
                let why = format!("the replicas of {} are not in sync\n", servers.join(", "));
                (StatusCode::SERVICE_UNAVAILABLE, why)
            }
        };
        let (api, address) = (self.api.clone(), own_address(self.config));
        let metrics = move || async move {
            ([(header::CONTENT_TYPE, METRICS_TYPE)], metrics::merge(&scrape(&api, address).await))
        };
        for_those_who_know(self.config.access.token.clone(), self.api.routes())
            .route("/healthz", get(async || "ok\n"))
            .route("/readyz", get(ready))
            .route("/metrics", get(metrics))
            .fallback(async || {
                Refused::new(404, "no such path", "this host runs replicas; see GET /admin/v1/host")
            })
    }
}

/// Fetches the metrics of each reachable replica, by shard.
async fn scrape(api: &HostApi, address: IpAddr) -> Vec<(String, String)> {
    let (copies, client) = (api.state.borrow().copies.clone(), &HttpClient::new(MAX_SILENCE));
    let texts = copies.into_iter().map(|(server, copy)| async move {
        let url = net::http::url_of(SocketAddr::new(address, copy.ports.http)) + "/metrics";
        let answer = client.send(Method::GET, &url, Bytes::new(), MAX_SILENCE).await.ok()?;
        Some((server, String::from_utf8_lossy(answer.body()).into_owned()))
    });
    join_all(texts).await.into_iter().flatten().collect()
}
