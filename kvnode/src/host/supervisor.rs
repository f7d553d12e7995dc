//! Shell. A host in replicated mode: runs the replicas that `host.json` lists, and executes host
//! commands. It makes no placement decisions, and keeps its replicas running without the operator.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::{any, get};
use futures_util::future::join_all;
use net::TcpListener;
use parking_lot::Mutex;
use shard_api::{
    DesiredMembership, HostAddresses, HostCommand, HostOperation, HostState, HostWatch,
    HostedReplica, Hosts, ReplicaPorts,
};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::api::{CommandQueue, HostApi, outdated};
use super::neighbors::PollScope;
use super::process::Process;
use super::volume::{Entries, Entry, Volume};
use super::{membership, monitoring, platform};
use crate::admin::{ApiError, check_replica_count, require_token};
use crate::app;
use crate::config::Config;
use crate::run_error::RunError;

/// How long replicas may take to exit before they are killed. Only a hung replica takes this long,
/// because each one enforces a shorter limit on itself.
const MAX_STOP_TIME: Duration = Duration::from_secs(15);
/// Delay before retrying a failed bootstrap.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// How often the timers of the [`PollScope`] are checked.
const SCOPE_INTERVAL: Duration = Duration::from_millis(500);

struct Supervisor<'a> {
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
    let (api, commands) = HostApi::new(config);
    let watch = HostWatch::new(config.cluster, config.access.token.as_ref())
        .with_tls(config.access.tls.clone());
    let host = Supervisor {
        config,
        volume: Volume::new(config),
        entries,
        running: BTreeMap::new(),
        api,
        hosts: watch.subscribe(),
        stop: stop.child_token(),
    };
    host.entries.keys().for_each(|shard| host.publish(shard));
    tracing::info!(shards = ?host.entries.keys(), "hosting replicas");
    let (routes, (_drain, never)) = (host.routes(), shell::drain::channel());
    let addresses = watch::Sender::default();
    let polling = poll_hosts(watch, addresses.subscribe(), host.api.state.subscribe());
    tokio::select! {
        never = polling => match never {},
        never = host.api.clone().measure_volume(config) => match never {},
        () = host.supervise(commands) => Ok(()),
        () = shard_api::serve(listener, routes, config.access.tls.clone().into(), never) => Ok(()),
        Err(error) = platform::discover(config, &addresses) => Err(error),
    }
}

/// Keeps polling those hosts whose reports this host's replicas need.
async fn poll_hosts(
    mut polls: HostWatch,
    mut addresses: watch::Receiver<HostAddresses>,
    mut own: watch::Receiver<HostState>,
) -> ! {
    let started = Instant::now();
    let mut reports = polls.subscribe();
    let mut scope = PollScope::default();
    loop {
        scope.observe(&own.borrow_and_update(), &reports.borrow_and_update(), started.elapsed());
        let mut selected = addresses.borrow_and_update().clone();
        selected.retain(|host, _| scope.includes(host));
        polls.follow(&selected);
        tokio::select! {
            Ok(()) = addresses.changed() => {}
            Ok(()) = own.changed() => {}
            Ok(()) = reports.changed() => {}
            () = sleep(SCOPE_INTERVAL) => {}
        }
    }
}

impl Supervisor<'_> {
    async fn supervise(mut self, mut commands: CommandQueue) {
        let (stop, mut changes) = (self.stop.clone(), self.api.state.subscribe());
        let command_loop = async {
            while !stop.is_cancelled() {
                self.start_all().await;
                let retry = Instant::now() + RETRY_AFTER;
                loop {
                    tokio::select! {
                        (command, done) = commands.next() => {
                            let _ = done.send(self.execute(command).await);
                            break;
                        }
                        Ok(()) = changes.changed() => self.restore_host_file().await,
                        () = sleep_until(retry) => break,
                    }
                }
            }
        };
        stop.run_until_cancelled(command_loop).await;
        if timeout(MAX_STOP_TIME, join_all(self.running.into_values())).await.is_err() {
            tracing::error!("some replicas did not exit in time; killing them");
        }
    }

    /// Writes `host.json` again if the volume was wiped while the host runs. The replicas restart
    /// empty and get snapshots, but without the file, the host would not find them after a restart.
    async fn restore_host_file(&self) {
        let entries = self.entries.clone();
        if let Err(ApiError(error)) = self.volume.run_blocking(move |it| it.restore(&entries)).await
        {
            tracing::debug!(%error, "the host file is missing and cannot be written");
        }
    }

    async fn execute(&mut self, command: HostCommand) -> Result<(), ApiError> {
        let HostCommand { shard, operation, .. } = command;
        self.ports(&shard).ok_or_else(|| ApiError::new(400, "no such server", &shard))?;
        let name = shard.clone();
        match (operation, self.api.replica(&shard)) {
            (HostOperation::Configure(desired), Some(current))
                if desired.version >= current.desired.version =>
            {
                check_replica_count(desired.voters.len())?;
                self.api.edit(|replicas| {
                    replicas.insert(shard, HostedReplica { desired, ..current });
                });
            }
            (HostOperation::Bootstrap(group), current) => {
                let incarnation = match current {
                    Some(current) => current.incarnation,
                    None => self.volume.run_blocking(move |it| it.create(&name)).await?,
                };
                self.running.remove(&shard);
                self.persist_entry(
                    &shard,
                    Some(Entry { incarnation, group, is_bootstrapped: false }),
                )
                .await?;
            }
            (HostOperation::Join(incarnation, group), None) => {
                tracing::info!(shard, "adding a replica");
                self.volume.run_blocking(move |it| it.discard(&name, group)).await?;
                self.persist_entry(
                    &shard,
                    Some(Entry { incarnation, group, is_bootstrapped: true }),
                )
                .await?;
            }
            (HostOperation::Discard, Some(HostedReplica { group: Some(group), .. })) => {
                tracing::info!(shard, "deleting a replica that is no longer needed");
                self.running.remove(&shard);
                self.volume.run_blocking(move |it| it.discard(&name, group)).await?;
                self.persist_entry(&shard, None).await?;
            }
            (HostOperation::Dissolve, _) if self.can_dissolve() => {
                tracing::info!("switching to unreplicated mode");
                self.volume.run_blocking(Volume::dissolve).await?;
                self.stop.cancel();
            }
            _ => return Err(outdated()),
        }
        Ok(())
    }

    /// Whether the host may switch to unreplicated mode. It must have no replica of another shard.
    /// If it has one of its own shard, that must be the only voter and the only desired voter.
    fn can_dissolve(&self) -> bool {
        self.api.state.borrow().replicas.iter().all(
            |(shard, HostedReplica { desired, state, .. })| {
                *shard == self.config.name
                    && desired.voters == [shard.as_str()]
                    && state.as_ref().is_some_and(|it| {
                        it.membership_version == desired.version && it.voters == [it.replica_id]
                    })
            },
        )
    }

    /// Persists the shard's entry in `host.json`, then publishes it.
    async fn persist_entry(&mut self, shard: &str, entry: Option<Entry>) -> Result<(), ApiError> {
        let mut entries = self.entries.clone();
        entries.remove(shard);
        entries.extend(entry.map(|entry| (shard.to_owned(), entry)));
        self.entries =
            self.volume.run_blocking(move |it| it.store(&entries).map(|()| entries)).await?;
        self.publish(shard);
        Ok(())
    }

    fn publish(&self, shard: &str) {
        self.api.edit(|replicas| {
            replicas.remove(shard);
            if let Some((entry, ports)) = self.entries.get(shard).zip(self.ports(shard)) {
                let (incarnation, group) = (entry.incarnation, Some(entry.group));
                let (desired, state) = (DesiredMembership::default(), None);
                replicas.insert(
                    shard.into(),
                    HostedReplica {
                        incarnation,
                        group,
                        ports,
                        desired,
                        exited_leader: None,
                        state,
                    },
                );
            }
        });
    }

    async fn start_all(&mut self) {
        for (shard, entry) in self.entries.clone() {
            if !self.running.contains_key(&shard)
                && let Err(ApiError(error)) = self.start(&shard, entry).await
            {
                tracing::error!(shard, %error, "cannot start a replica; will retry");
            }
        }
    }

    async fn start(&mut self, shard: &str, entry: Entry) -> Result<(), ApiError> {
        self.ports(shard).ok_or_else(outdated)?;
        let name = shard.to_owned();
        if !entry.is_bootstrapped {
            self.volume.run_blocking(move |it| it.bootstrap(&name, entry.group)).await?;
            self.persist_entry(shard, Some(Entry { is_bootstrapped: true, ..entry })).await?;
        }
        let process = Process {
            config: self.config.clone(),
            shard: shard.to_owned(),
            group: entry.group,
            api: self.api.clone(),
            hosts: self.hosts.clone(),
            stop: self.stop.clone(),
            rebuilds: Mutex::default(),
        };
        self.running
            .insert(shard.into(), AbortOnDropHandle::new(shell::task::spawn(process.supervise())));
        Ok(())
    }

    /// The replica's initial ports, or `None` if no shard of this cluster can have this name.
    fn ports(&self, shard: &str) -> Option<ReplicaPorts> {
        platform::initial_ports(self.config, shard)
    }

    #[inline]
    fn routes(&self) -> Router {
        let (api, hosts) = (self.api.clone(), self.hosts.clone());
        let ready = async move || match &membership::waiting_shards(
            &api.state.borrow(),
            &hosts.borrow(),
        )[..]
        {
            [] => (StatusCode::OK, "ready\n".to_owned()),
            shards => {
                let reason = format!("the replicas of {} are not in sync\n", shards.join(", "));
                (StatusCode::SERVICE_UNAVAILABLE, reason)
            }
        };
        require_token(self.config.access.token.clone(), self.api.routes())
            // A router that does not know the leader yet retries after a 503, but not after a 404.
            .route("/admin/v1/snapshots/{*rest}", any(async || StatusCode::SERVICE_UNAVAILABLE))
            .route("/admin/v1/archive/{*rest}", any(async || StatusCode::SERVICE_UNAVAILABLE))
            .route("/healthz", get(async || "ok\n"))
            .route("/readyz", get(ready))
            .merge(shard_api::token_route(self.config.access.token.clone()))
            .merge(monitoring::routes(self.config, self.api.clone()))
            .fallback(async || {
                ApiError::new(
                    404,
                    "no such path",
                    "this host runs replicas; see GET /admin/v1/host",
                )
            })
    }
}
