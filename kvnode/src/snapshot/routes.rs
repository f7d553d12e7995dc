//! Shell. The admin routes under `/admin/v1/snapshots`, which only routers call.

use axum::extract::{Path, Query, State};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use ring::RangeSet;
use shard_api::{
    Accepted, Confirmation, HoldRequest, PageQuery, Problem, SnapshotId, SnapshotPage,
};

use super::Snapshots;
use crate::admin::Body;

pub(crate) fn routes(snapshots: Snapshots) -> Router {
    Router::new()
        .route("/admin/v1/snapshots/{id}", delete(end))
        .route("/admin/v1/snapshots/{id}/prepare", post(prepare))
        .route("/admin/v1/snapshots/{id}/hold", post(hold))
        .route("/admin/v1/snapshots/{id}/release", post(release))
        .route("/admin/v1/snapshots/{id}/keep-alive", post(keep_alive))
        .route("/admin/v1/snapshots/{id}/pages/{shard}", get(page))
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
) -> Result<Json<Accepted>, Problem> {
    snapshots.hold(id, request).await.map(|()| Json(Accepted {}))
}

async fn release(
    State(snapshots): State<Snapshots>,
    Path(id): Path<SnapshotId>,
) -> Result<Json<Confirmation>, Problem> {
    snapshots.release(id).await.map(Json)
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
