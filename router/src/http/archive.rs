//! Shell. `/archive`: cuts the logs of all shards at one instant, and forwards an archiver's
//! requests for pages (ADR 58).

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::Method;
use axum::response::Response;
use bytes::Bytes;
use shard_api::{BasePageQuery, ClusterCut, CutRequest, LogPageQuery, MarkerRequest, Problem};

use super::Api;
use super::routes::{ADMINISTRATION, Routes};
use super::snapshots::{known_table, malformed, problem_of, take_cut};

/// Enough for the names and indexes of thousands of shards.
const MAX_BODY_BYTES: usize = 256 << 10;

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(Method::POST, "/archive/cuts", ADMINISTRATION, cut)
        .route(Method::GET, "/archive/log/{shard}", ADMINISTRATION, log_page)
        .route(Method::GET, "/archive/base/{shard}", ADMINISTRATION, base_page)
        .limit_bodies(MAX_BODY_BYTES)
}

async fn cut(State(api): State<Api>, body: Bytes) -> Result<Json<ClusterCut>, Problem> {
    let CutRequest { barrier, archived, restorable_ms } =
        serde_json::from_slice(&body).map_err(|error| malformed(&error))?;
    barrier.max_pause()?;
    let marker = |shard: &str| {
        let archived_index = archived.get(shard).copied().unwrap_or(0);
        Some(MarkerRequest { archived_index, restorable_ms })
    };
    take_cut(&api, barrier, marker).await.map(Json)
}

async fn log_page(
    State(api): State<Api>,
    path: Result<Path<String>, PathRejection>,
    query: Result<Query<LogPageQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    let Path(shard) = path.map_err(|error| malformed(&error))?;
    let Query(query) = query.map_err(|error| malformed(&error))?;
    let page = api.0.shards.stream_log_page(&address_of(&api, &shard)?, &shard, query).await;
    page.map_err(|error| problem_of(&shard, error))
}

async fn base_page(
    State(api): State<Api>,
    path: Result<Path<String>, PathRejection>,
    query: Result<Query<BasePageQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    let Path(shard) = path.map_err(|error| malformed(&error))?;
    let Query(query) = query.map_err(|error| malformed(&error))?;
    let page = api.0.shards.stream_base_page(&address_of(&api, &shard)?, &shard, query).await;
    page.map_err(|error| problem_of(&shard, error))
}

fn address_of(api: &Api, shard: &str) -> Result<String, Problem> {
    let table = known_table(api)?;
    let is_member = table.document.as_ref().is_none_or(|document| document.lists(shard));
    table.admin_addresses.get(shard).cloned().ok_or_else(|| match is_member {
        true => Problem::new(503, "shard unavailable", format!("{shard} has no address")),
        false => Problem::log_gone(format_args!("the cluster has no shard named {shard:?}")),
    })
}
