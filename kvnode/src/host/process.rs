//! Shell. Supervises a replica's process: restarts it, sends it its membership and polls its state.

#[cfg(not(feature = "simulation"))]
mod child;
mod healing;
#[cfg(feature = "simulation")]
pub(super) mod simulated;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use parking_lot::Mutex;
use planted::Bug;
use shard_api::{
    Access, HostedReplica, Hosts, MAX_UNRESPONSIVE, Membership, ReplicaPorts, ReplicaState,
    ShardClient, Watchdog,
};
use shell::backoff::Backoff;
use shell::clock::since_boot;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::api::HostApi;
use super::membership::{exit_notice, membership};
use super::platform;
use super::rebuild::RebuildPolicy;
use crate::config::Config;
#[cfg(not(feature = "simulation"))]
use child::Child;
#[cfg(feature = "simulation")]
use simulated::Child;

/// How long a replica may take to respond. A long poll takes about a second.
pub(super) const MAX_RESPONSE_TIME: Duration = Duration::from_secs(2);
/// The initial and maximum restart delay. The delay is reset once a process has run for as long as
/// the maximum.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
/// Delay before polling an unreachable replica again.
const POLL_RETRY_DELAY: Duration = Duration::from_millis(20);

pub(super) struct Process {
    /// The configuration of the host.
    pub(super) config: Config,
    pub(super) shard: String,
    pub(super) group: u64,
    pub(super) api: HostApi,
    pub(super) hosts: watch::Receiver<Hosts>,
    /// Makes the replica transfer leadership and exit. The replica applies its own time limit.
    pub(super) stop: CancellationToken,
    pub(super) rebuilds: Mutex<RebuildPolicy>,
}

impl Process {
    /// Keeps the process running until `stop` is cancelled. Dropping the future kills the process.
    pub(super) async fn supervise(self) {
        let mut ports = None;
        loop {
            let end = self.stop.child_token();
            let mut running = pin!(self.keep_running(&mut ports, &end));
            let fault = tokio::select! {
                () = &mut running => return,
                fault = Box::pin(self.wait_for_fault()) => fault,
            };
            end.cancel();
            running.await;
            Box::pin(self.discard(fault)).await;
        }
    }

    /// Restarts the process until `end` is cancelled, and returns once it has exited.
    async fn keep_running(&self, ports: &mut Option<ReplicaPorts>, end: &CancellationToken) {
        let mut backoff = BACKOFF;
        while !end.is_cancelled() {
            let started = Instant::now();
            let reason = self.run_once(ports, end).await;
            // Either an I/O error or an exit status.
            let reason = reason.map_or_else(|it| it.to_string(), |it| it.to_string());
            self.set_state(None);
            if started.elapsed() >= BACKOFF.max() {
                backoff.reset();
            }
            let delay = backoff.next_delay();
            if !end.is_cancelled() {
                tracing::warn!(
                    shard = self.shard,
                    reason,
                    backoff = ?delay,
                    "replica is down; restarting it"
                );
                end.run_until_cancelled(sleep(delay)).await;
            }
        }
    }

    /// Allocates `ports` if there are none, and clears them if the replica could not listen.
    async fn run_once(
        &self,
        ports: &mut Option<ReplicaPorts>,
        end: &CancellationToken,
    ) -> io::Result<ExitStatus> {
        let current = match *ports {
            Some(current) => current,
            None => *ports.insert(platform::allocate_ports(&self.config, &self.shard).await?),
        };
        self.edit(|replica| replica.ports = current);
        let unresponsive = Notify::new();
        let mut last_state = ReplicaState::default();
        let (status, process_id) = tokio::select! {
            exit = self.run(current, &unresponsive, end) => exit?,
            never = self.poll(current.http, &unresponsive, &mut last_state) => match never {},
        };
        self.publish_exit(&last_state, process_id);
        if status.code() == Some(shell::exit::UNAVAILABLE.into()) {
            *ports = None;
        } else if status.code() == Some(shell::exit::DAMAGED.into()) {
            self.rebuilds.lock().record_damage(since_boot());
        }
        Ok(status)
    }

    /// Returns only once the process has exited, so that a second one never starts on its store.
    /// Even a killed process does not exit while it is in uninterruptible disk sleep.
    async fn run(
        &self,
        ports: ReplicaPorts,
        unresponsive: &Notify,
        end: &CancellationToken,
    ) -> io::Result<(ExitStatus, Option<u32>)> {
        let shard = &self.shard;
        let mut child = Child::spawn(&self.config, shard, self.group, ports)?;
        let process_id = child.id();
        let mut is_ending = false;
        loop {
            tokio::select! {
                () = end.cancelled(), if !is_ending => {
                    is_ending = true;
                    child.request_stop();
                    // A replica that is about to be rebuilt may be blocked on its disk.
                    if !self.stop.is_cancelled() {
                        child.kill()?;
                    }
                }
                () = unresponsive.notified() => {
                    let timeout = MAX_UNRESPONSIVE;
                    tracing::error!(shard, ?timeout, "replica is unresponsive; killing it");
                    child.kill()?;
                }
                status = child.wait() => return Ok((status?, process_id)),
            }
        }
    }

    async fn poll(&self, port: u16, unresponsive: &Notify, last_state: &mut ReplicaState) -> ! {
        let address = SocketAddr::new(own_address(&self.config), port).to_string();
        let Access { token, tls, .. } = &self.config.access;
        let client =
            ShardClient::new(MAX_RESPONSE_TIME).with_token(token.as_ref()).with_tls(tls.clone());
        let (mut own, mut hosts) = (self.api.state.subscribe(), self.hosts.clone());
        let (mut known_generation, mut watchdog) = (None, Watchdog::default());
        loop {
            let sent = self.membership();
            let outdated = async {
                while self.membership() == sent {
                    tokio::select! {
                        _ = own.changed() => {}
                        Ok(()) = hosts.changed() => {}
                    }
                }
            };
            let state = tokio::select! {
                state = client.sync_replica(&address, &sent, known_generation) => state,
                () = outdated => continue,
            };
            if watchdog.observe(state.as_ref().err()) {
                unresponsive.notify_one();
            }
            let state = state.ok();
            match &state {
                Some(state) => last_state.clone_from(state),
                None if planted::is(Bug::NoticeBeforeExit) => {
                    self.publish_exit(last_state, last_state.process_id);
                }
                None => {}
            }
            // A replica that becomes leader replaces its HTTP server, so retry once without delay.
            let is_retry = known_generation.is_none();
            known_generation = state.as_ref().map(|state| state.generation);
            self.set_state(state);
            if is_retry && known_generation.is_none() {
                sleep(POLL_RETRY_DELAY).await;
            }
        }
    }

    fn membership(&self) -> Membership {
        let own = self.api.replica(&self.shard);
        let group = own.map(|own| membership(&self.shard, &own, &self.hosts.borrow()));
        Membership {
            is_polled_by_routers: self.api.routers.is_recent(),
            ..group.unwrap_or_default()
        }
    }

    /// Lets the followers of a process that has exited elect another leader at once.
    fn publish_exit(&self, last_state: &ReplicaState, process_id: Option<u32>) {
        if let Some(notice) = exit_notice(last_state, process_id) {
            self.edit(|replica| replica.exited_leader = Some(notice));
        }
    }

    fn set_state(&self, state: Option<ReplicaState>) {
        self.edit(|replica| replica.state = state);
    }

    fn edit(&self, edit: impl FnOnce(&mut HostedReplica)) {
        self.api.edit(|replicas| {
            if let Some(replica) = replicas.get_mut(&self.shard) {
                edit(replica);
            }
        });
    }
}

/// The address at which a host reaches its own replicas.
pub(crate) fn own_address(config: &Config) -> IpAddr {
    let bound = config.addresses.http.ip();
    if bound.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { bound }
}
