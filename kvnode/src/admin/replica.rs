//! Shell. The HTTP endpoints and metrics of a replica, whether it is leader or follower.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use capacity::Volumes;
use net::{StdListener, TcpListener};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use shard_api::view::Replication;
use shard_api::{Access, Membership, Peers, ReplicaState, SyncState};
use tokio::sync::watch;

use super::body::{ApiError, Body};
use super::long_poll::LongPollQuery;
use super::{metrics_text, require_token};
use crate::encryption;
use crate::transfer::RateLimit;

/// A host runs at most one replica of each shard.
const MAX_REPLICAS: usize = ring::MAX_MEMBERS;

/// State shared between a replica and its request handlers.
#[derive(Clone)]
pub(crate) struct ReplicaApi {
    pub(crate) state: watch::Sender<ReplicaState>,
    pub(crate) membership: watch::Sender<Membership>,
    /// The lag of each reachable follower, by host. It is not part of `state`, because it changes
    /// on every tick and would end the long polls.
    pub(crate) lag: watch::Sender<BTreeMap<String, Duration>>,
    /// The volumes of the group, which are kept apart from `membership` for a similar reason.
    pub(crate) volumes: watch::Sender<Volumes>,
    pub(crate) metrics: ReplicaMetrics,
    /// Shared by the snapshots and the handoffs that this replica sends.
    pub(crate) rate_limit: RateLimit,
    /// The number of snapshots open for backups or exports, which a leadership transfer would end.
    pub(crate) open_snapshots: Gauge,
    /// The number of unfinished handoffs from this shard.
    pub(crate) outgoing_handoffs: Gauge,
    /// Set while the shard owns ranges, but hears from no router.
    pub(crate) lacks_routers: Arc<AtomicBool>,
}

impl ReplicaApi {
    pub(crate) fn new(membership: Membership) -> Self {
        let (state, lag, metrics, rate_limit, open_snapshots) = Default::default();
        Self {
            state,
            membership: watch::Sender::new(membership),
            lag,
            volumes: watch::Sender::default(),
            metrics,
            rate_limit,
            open_snapshots,
            outgoing_handoffs: Gauge::default(),
            lacks_routers: Arc::default(),
        }
    }

    /// Returns the routes that every replica serves.
    #[inline]
    pub(crate) fn routes(&self) -> Router {
        Router::new().route("/admin/v1/copy", post(update_and_poll)).with_state(self.clone())
    }

    /// Forwards the peer addresses and rate limit of each membership update to the handoff drivers.
    pub(crate) fn relay_peers(&self, to: watch::Sender<Peers>) -> impl Future<Output = ()> + use<> {
        let mut memberships = self.membership.subscribe();
        memberships.mark_changed();
        async move {
            while memberships.changed().await.is_ok() {
                let membership = memberships.borrow_and_update().clone();
                to.send_modify(|peers| {
                    peers.addresses.extend(membership.peers);
                    peers.max_bytes_per_second = membership.max_bytes_per_second;
                });
            }
        }
    }

    /// Returns this leader's follower counts for INFO and WAIT. `previous` is the last result,
    /// which decides whether a follower is needed while the voters are changing.
    pub(crate) fn replication(&self, previous: Replication) -> Replication {
        // The membership shrinks before the voter set does, so routers see a smaller quorum early.
        if self.membership.borrow().desired_voters.len() < 2 {
            return Replication::default();
        }
        let state = self.state.borrow();
        let has_quorum_follower = match state.voters.len() {
            // No voters are listed during a membership change. Commits still need the old quorum.
            0 => previous.quorum_followers > 0,
            n_voters => n_voters > 1,
        };
        if !has_quorum_follower {
            return Replication::default();
        }
        let n_in_sync = state.followers.values().filter(|it| **it == SyncState::InSync).count();
        let followers = u8::try_from(n_in_sync).unwrap_or(u8::MAX);
        Replication { followers, quorum_followers: 1, ..previous }
    }

    /// Adopts the membership, unless it is older than the current one.
    fn update_membership(&self, mut membership: Membership) -> Result<(), ApiError> {
        check_replica_count(membership.addresses.len().max(membership.desired_voters.len()))?;
        self.volumes.send_replace(std::mem::take(&mut membership.volumes));
        self.membership.send_if_modified(|known| {
            // Store it unless it is older, and wake the watchers only if it differs.
            membership.version >= known.version && std::mem::replace(known, membership) != *known
        });
        Ok(())
    }
}

pub(crate) fn check_replica_count(n_replicas: usize) -> Result<(), ApiError> {
    if n_replicas > MAX_REPLICAS {
        return Err(ApiError::new(400, "too many copies", format!("the limit is {MAX_REPLICAS}")));
    }
    Ok(())
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicaMetrics {
    pub(crate) term: Gauge,
    pub(crate) is_leader: Gauge,
    pub(crate) leader_changes: Counter,
    pub(crate) entries: Counter,
    pub(crate) in_sync: Gauge,
    pub(crate) lag: Gauge<f64, AtomicU64>,
    pub(crate) lease: Gauge<f64, AtomicU64>,
    pub(crate) snapshots_in_progress: Gauge,
    pub(crate) snapshot_bytes: Counter,
    pub(crate) divergences: Counter,
    pub(crate) fsyncs: FsyncHistogram,
}

#[derive(Clone, Debug)]
pub(crate) struct FsyncHistogram(pub(crate) Histogram);

impl Default for FsyncHistogram {
    fn default() -> Self {
        Self(Histogram::new(exponential_buckets(0.000_25, 2.0, 16)))
    }
}

impl ReplicaMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let (registry, it) = (registry.sub_registry_with_prefix("ringkv_copy"), self.clone());
        registry.register("term", "Current Raft term", it.term);
        registry.register("leads", "1 if this replica is the leader", it.is_leader);
        registry.register("leader_changes", "Leader changes observed", it.leader_changes);
        registry.register("entries", "Log entries applied", it.entries);
        registry.register("complete", "Voters in sync (leader only)", it.in_sync);
        registry.register("lag_seconds", "Lag of the slowest voter (leader only)", it.lag);
        registry.register("lease_seconds", "Remaining lease time (leader only)", it.lease);
        registry.register(
            "filling",
            "Outgoing snapshot transfers in progress",
            it.snapshots_in_progress,
        );
        registry.register("fill_bytes", "Snapshot bytes sent", it.snapshot_bytes);
        registry.register("differences", "Replicas found to have diverged", it.divergences);
        registry.register("fsync_seconds", "Duration of the fsyncs of the Raft log", it.fsyncs.0);
    }
}

/// Serves health, metrics and the replica routes until this replica becomes leader.
pub(crate) async fn serve_follower(
    listener: StdListener,
    api: ReplicaApi,
    access: &Access,
) -> io::Result<()> {
    let (listener, mut state) = (TcpListener::from_std(listener)?, api.state.subscribe());
    let mut registry = encryption::registry(&access.tls);
    api.metrics.register(&mut registry);
    let registry = Arc::new(registry);
    let metrics = move || {
        let text = metrics_text(&registry);
        async { text }
    };
    let routes = require_token(access.token.clone(), api.routes())
        .route("/healthz", get(async || "ok\n"))
        .route("/metrics", get(metrics))
        .fallback(async || (StatusCode::SERVICE_UNAVAILABLE, "this replica is not the leader\n"));
    // Never drain: waiting for requests in flight would delay the new leader.
    let (_drain, never) = shell::drain::channel();
    tokio::select! {
        () = shard_api::serve(listener, routes, access.tls.clone().into(), never) => {}
        _ = state.wait_for(|state| state.is_leader) => {}
    }
    Ok(())
}

/// Accepts a membership update and long-polls the replica's state.
async fn update_and_poll(
    State(api): State<ReplicaApi>,
    Query(known): Query<LongPollQuery>,
    Body(membership): Body<Membership>,
) -> Result<Json<ReplicaState>, ApiError> {
    api.update_membership(membership)?;
    Ok(Json(known.wait_for_change(&api.state, |state| state.generation).await))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_a_quorum_follower_only_while_commits_need_one() {
        let (api, mut replication) =
            (ReplicaApi::new(Membership::default()), Replication::default());
        // From one replica to three, through a replacement, and back.
        let steps = [(1, 1, 0), (3, 1, 0), (3, 0, 0), (3, 3, 1), (3, 0, 1), (3, 3, 1), (1, 3, 0)];
        for (n_desired, n_voters, expected) in steps {
            api.membership.send_modify(|membership| {
                membership.desired_voters = vec![String::new(); n_desired];
            });
            api.state.send_modify(|state| state.voters = (0..n_voters).collect());
            replication = api.replication(replication);
            assert_eq!(replication.quorum_followers, expected, "{n_desired} {n_voters}");
        }
    }

    #[test]
    fn stale_or_oversized_membership_is_ignored() {
        let membership = |version, n| Membership {
            version,
            desired_voters: vec![String::new(); n],
            ..Membership::default()
        };
        let api = ReplicaApi::new(Membership::default());
        api.update_membership(membership(2, MAX_REPLICAS)).unwrap();
        api.update_membership(membership(1, 1)).unwrap();
        api.update_membership(membership(3, MAX_REPLICAS + 1)).unwrap_err();
        assert_eq!(*api.membership.borrow(), membership(2, MAX_REPLICAS));
    }
}
