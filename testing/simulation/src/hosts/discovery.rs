//! Shell. Finds the leaders for the router on the same machine, by polling the hosts as a router
//! does on Kubernetes. In a partition, the routers can therefore disagree about a leader.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use handoff::Shard;
use net::http::Security;
use net::{Sharing, TcpListener, listen};
use shard_api::{HostWatch, HostedReplica, RingMembership, ShardAddresses};
use tokio::sync::watch;
use tokio::task::spawn_local;

use super::directory::{After, LONG_POLL};
use super::{any, host_addresses};
use crate::shared::{CLUSTER, Shared};

const PORT: u16 = 5001;
const URL: &str = "http://127.0.0.1:5001";

type Published = watch::Sender<Option<RingMembership>>;

/// Starts to serve the membership, and returns its URL.
pub(super) fn start(shared: &Rc<Shared>) -> io::Result<&'static str> {
    let published = Published::new(None);
    let routes = Router::new().route("/membership", get(membership)).with_state(published.clone());
    let listener = TcpListener::from_std(listen(any(PORT), Sharing::Exclusive)?)?;
    spawn_local(net::http::serve(listener, routes, Security::default(), std::future::pending()));
    spawn_local(follow(Rc::clone(shared), published));
    Ok(URL)
}

async fn follow(shared: Rc<Shared>, published: Published) {
    let mut hosts = HostWatch::new(CLUSTER, None).for_router();
    hosts.follow(&host_addresses(&shared));
    let mut reports = hosts.subscribe();
    let mut documents = shared.document.subscribe();
    let (mut leader_terms, mut highest_terms) = (BTreeMap::new(), BTreeMap::new());
    let mut shards: BTreeMap<String, ShardAddresses> = BTreeMap::new();
    for generation in 1.. {
        tokio::select! {
            _ = reports.changed() => {}
            _ = documents.changed() => {}
        }
        let Some(document) = documents.borrow().1.clone() else { continue };
        let listed: Vec<_> = document.listed().filter_map(Shard::of).collect();
        let reported = reports.borrow();
        let is_listed = |shard: &str, replica: &HostedReplica| {
            listed.iter().any(|it| it.name == shard && it.incarnation == replica.incarnation)
        };
        reported.raise_terms(&mut highest_terms, is_listed);
        for (shard, (host, replica)) in reported.leaders(is_listed) {
            let newest = leader_terms.entry(shard.clone()).or_default();
            if replica.group_and_term() >= *newest {
                *newest = replica.group_and_term();
                shards.insert(shard.clone(), host.addresses(replica));
            }
        }
        shards.retain(|shard, _| document.lists(shard));
        highest_terms.retain(|shard, _| document.lists(shard));
        let terms = highest_terms.iter().map(|(name, (_, term))| (name.clone(), *term)).collect();
        let is_current = |it: &RingMembership| {
            it.document == document && it.shards == shards && it.terms == terms
        };
        if !published.borrow().as_ref().is_some_and(is_current) {
            let shards = shards.clone();
            published.send_replace(Some(RingMembership { generation, document, shards, terms }));
        }
    }
}

async fn membership(
    State(published): State<Published>,
    Query(query): Query<After>,
) -> Result<Json<RingMembership>, StatusCode> {
    let mut changes = published.subscribe();
    let changed = changes.wait_for(|it| it.as_ref().map(|it| it.generation) != query.after);
    let _ = tokio::time::timeout(LONG_POLL, changed).await.is_ok();
    published.borrow().clone().map(Json).ok_or(StatusCode::SERVICE_UNAVAILABLE)
}
