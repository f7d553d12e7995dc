//! Shell. The HTTP endpoints and metrics of a replica, whether it is leader or follower.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use net::{Listening, TcpListener};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use shard_api::router_protocol::Replication;
use shard_api::{CopyState, Peers, Roster, Secret, Standing};
use tokio::sync::watch;

use super::answer::{Body, Refused};
use super::long_poll::Known;
use super::{for_those_who_know, metrics_text};
use crate::transfer::RateLimit;

/// A host runs at most one replica of each shard.
const MAX_COPIES: usize = ring::MAX_MEMBERS;

/// State shared between a replica and its request handlers.
#[derive(Clone)]
pub(crate) struct CopyApi {
    pub(crate) state: watch::Sender<CopyState>,
    pub(crate) roster: watch::Sender<Roster>,
    pub(crate) metrics: CopyMetrics,
    /// Shared by the snapshots and the handoffs that this replica sends.
    pub(crate) rate_limit: RateLimit,
}

impl CopyApi {
    pub(crate) fn new(roster: Roster) -> Self {
        let (state, metrics, rate_limit) = Default::default();
        Self { state, roster: watch::Sender::new(roster), metrics, rate_limit }
    }

    /// Returns the routes that every replica serves.
    pub(crate) fn routes(&self) -> Router {
        Router::new().route("/admin/v1/copy", post(exchange)).with_state(self.clone())
    }

    /// Forwards the peer addresses and rate limit of each membership update to the handoff drivers.
    pub(crate) fn relay_peers(&self, to: watch::Sender<Peers>) -> impl Future<Output = ()> + use<> {
        let mut rosters = self.roster.subscribe();
        rosters.mark_changed();
        async move {
            while rosters.changed().await.is_ok() {
                let roster = rosters.borrow_and_update().clone();
                to.send_modify(|peers| {
                    peers.addresses.extend(roster.peers);
                    peers.max_bytes_per_second = roster.max_bytes_per_second;
                });
            }
        }
    }

    /// Returns this leader's follower counts, given the previous result.
    pub(crate) fn replication(&self, previous: Replication) -> Replication {
        // The membership shrinks before the voter set does, so routers see a smaller quorum early.
        if self.roster.borrow().wanted.len() < 2 {
            return Replication::default();
        }
        let state = self.state.borrow();
        let has_quorum_follower = match state.voters.len() {
            // During a membership change, commits need the previous quorum too.
            0 => previous.quorum_followers > 0,
            n_voters => n_voters > 1,
        };
        if !has_quorum_follower {
            return Replication::default();
        }
        let complete = state.followers.values().filter(|it| **it == Standing::Complete).count();
        Replication { followers: u8::try_from(complete).unwrap_or(u8::MAX), quorum_followers: 1 }
    }

    /// Adopts the membership, unless it is older than the current one.
    fn take(&self, roster: Roster) -> Result<(), Refused> {
        limit_copies(roster.addresses.len().max(roster.wanted.len()))?;
        self.roster.send_if_modified(|known| {
            roster.version >= known.version && std::mem::replace(known, roster) != *known
        });
        Ok(())
    }
}

/// Rejects a replica count above [`MAX_COPIES`].
pub(crate) fn limit_copies(n_copies: usize) -> Result<(), Refused> {
    if n_copies > MAX_COPIES {
        return Err(Refused::new(400, "too many copies", format!("the limit is {MAX_COPIES}")));
    }
    Ok(())
}

/// The metrics of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct CopyMetrics {
    pub(crate) term: Gauge,
    pub(crate) leads: Gauge,
    pub(crate) leader_changes: Counter,
    pub(crate) entries: Counter,
    pub(crate) complete: Gauge,
    pub(crate) lag: Gauge<f64, AtomicU64>,
    pub(crate) lease: Gauge<f64, AtomicU64>,
    pub(crate) filling: Gauge,
    pub(crate) fill_bytes: Counter,
    pub(crate) differences: Counter,
}

impl CopyMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let (registry, it) = (registry.sub_registry_with_prefix("ringkv_copy"), self.clone());
        registry.register("term", "Current Raft term", it.term);
        registry.register("leads", "1 if this replica is the leader", it.leads);
        registry.register("leader_changes", "Leader changes observed", it.leader_changes);
        registry.register("entries", "Log entries applied", it.entries);
        registry.register("complete", "Voters in sync (leader only)", it.complete);
        registry.register("lag_seconds", "Lag of the slowest voter (leader only)", it.lag);
        registry.register("lease_seconds", "Remaining lease time (leader only)", it.lease);
        registry.register("filling", "Outgoing snapshot transfers in progress", it.filling);
        registry.register("fill_bytes", "Snapshot bytes sent", it.fill_bytes);
        registry.register("differences", "Replicas found to have diverged", it.differences);
    }
}

/// Serves health, metrics and the replica routes until this replica becomes leader.
pub(crate) async fn serve_follower(
    listener: Listening,
    api: CopyApi,
    token: Option<Secret>,
) -> io::Result<()> {
    let (listener, mut state) = (TcpListener::from_std(listener)?, api.state.subscribe());
    let mut registry = Registry::default();
    api.metrics.register(&mut registry);
    let registry = Arc::new(registry);
    let metrics = move || {
        let text = metrics_text(&registry);
        async { text }
    };
    let routes = for_those_who_know(token, api.routes())
        .route("/healthz", get(async || "ok\n"))
        .route("/metrics", get(metrics))
        .fallback(async || (StatusCode::SERVICE_UNAVAILABLE, "this replica is not the leader\n"));
    // Never drain: waiting for requests in flight would delay the new leader.
    let (_drain, never) = shell::drain::channel();
    tokio::select! {
        () = shard_api::serve(listener, routes, never) => {}
        _ = state.wait_for(|state| state.leads) => {}
    }
    Ok(())
}

/// Accepts a membership update and long-polls the replica's state.
async fn exchange(
    State(api): State<CopyApi>,
    Query(known): Query<Known>,
    Body(roster): Body<Roster>,
) -> Result<Json<CopyState>, Refused> {
    api.take(roster)?;
    Ok(Json(known.news(&api.state, |state| state.generation).await))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_a_quorum_follower_only_while_commits_need_one() {
        let (api, mut replication) = (CopyApi::new(Roster::default()), Replication::default());
        // From one replica to three, through a replacement, and back.
        let steps = [(1, 1, 0), (3, 1, 0), (3, 0, 0), (3, 3, 1), (3, 0, 1), (3, 3, 1), (1, 3, 0)];
        for (n_wanted, n_voters, promised) in steps {
            api.roster.send_modify(|roster| roster.wanted = vec![String::new(); n_wanted]);
            api.state.send_modify(|state| state.voters = (0..n_voters).collect());
            replication = api.replication(replication);
            assert_eq!(replication.quorum_followers, promised, "{n_wanted} {n_voters}");
        }
    }

    #[test]
    fn stale_or_oversized_membership_is_ignored() {
        let roster =
            |version, n| Roster { version, wanted: vec![String::new(); n], ..Roster::default() };
        let api = CopyApi::new(Roster::default());
        api.take(roster(2, MAX_COPIES)).unwrap();
        api.take(roster(1, 1)).unwrap();
        api.take(roster(3, MAX_COPIES + 1)).unwrap_err();
        assert_eq!(*api.roster.borrow(), roster(2, MAX_COPIES));
    }
}
