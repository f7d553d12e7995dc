//! Shell. The admin routes for snapshots and archives, which only routers call.

use axum::extract::{Path, Query, State};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use ring::RangeSet;
use shard_api::{
    Accepted, Committed, Confirmation, HoldRequest, PageQuery, Problem, SnapshotId, SnapshotPage,
};

use super::{Snapshots, archive};
use crate::admin::Body;

#[inline]
pub(crate) fn routes(snapshots: Snapshots) -> Router {
    Router::new()
        .route("/admin/v1/snapshots/{id}", delete(end))
        .route("/admin/v1/snapshots/{id}/prepare", post(prepare))
        // Routers of release 0.5.0 prepare a marker here.
        .route("/admin/v1/snapshots/{id}/prepare-marker", post(prepare))
        .route("/admin/v1/snapshots/{id}/hold", post(hold))
        .route("/admin/v1/snapshots/{id}/release", post(release))
        .route("/admin/v1/snapshots/{id}/keep-alive", post(keep_alive))
        .route("/admin/v1/snapshots/{id}/pages/{shard}", get(page))
        .route("/admin/v1/archive/log/{shard}", get(archive::log_page))
        .route("/admin/v1/archive/base/{shard}", get(archive::base_page))
        .with_state(snapshots)
}

async fn prepare(
    State(snapshots): State<Snapshots>,
    Path(id): Path<SnapshotId>,
    Body(request): Body<HoldRequest>,
) -> Result<Json<Accepted>, Problem> {
    snapshots.prepare(id, request).await.map(|()| Json(Accepted {}))
}

async fn hold(
    State(snapshots): State<Snapshots>,
    Path(id): Path<SnapshotId>,
    Body(request): Body<HoldRequest>,
) -> Result<Json<Committed>, Problem> {
    snapshots.hold(id, request).await.map(Json)
}

async fn release(
    State(snapshots): State<Snapshots>,
    Path(id): Path<SnapshotId>,
    Body(committed): Body<Committed>,
) -> Result<Json<Confirmation>, Problem> {
    snapshots.release(id, committed).await.map(Json)
}

async fn keep_alive(
    State(snapshots): State<Snapshots>,
    Path(id): Path<SnapshotId>,
) -> Result<Json<RangeSet>, Problem> {
    snapshots.keep_alive(id).map(Json)
}

async fn page(
    State(snapshots): State<Snapshots>,
    Path((id, shard)): Path<(SnapshotId, String)>,
    Query(query): Query<PageQuery>,
) -> Result<SnapshotPage, Problem> {
    snapshots.page(id, &shard, query).await
}

async fn end(State(snapshots): State<Snapshots>, Path(id): Path<SnapshotId>) -> Json<Accepted> {
    snapshots.end(id).await;
    Json(Accepted {})
}
