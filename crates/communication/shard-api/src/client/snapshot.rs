//! Shell. The client for a shard's routes under `/admin/v1/snapshots` and `/admin/v1/archive`.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Method, Response};
use bytes::Bytes;
use net::http::url_of;
use ring::RangeSet;

use super::{ClientError, ShardClient, encode, protocol_error, refusal};
use crate::types::{
    Accepted, BasePageQuery, Committed, Confirmation, HoldRequest, KEYS_HEADER, LogPageQuery,
    MAX_PAGE_BYTES, MAX_RELEASE_WAIT, NEXT_HEADER, OFFSET_HEADER, PageQuery, SnapshotId,
    SnapshotPage,
};

/// The minimum timeout for a page, which may have to wait while the shard serves its clients.
const PAGE_TIMEOUT: Duration = Duration::from_secs(25);

impl ShardClient {
    /// Checks that the shard could hold its commands now (`POST /snapshots/{id}/prepare`).
    pub async fn prepare_snapshot(
        &self,
        address: &str,
        id: SnapshotId,
        request: HoldRequest,
    ) -> Result<(), ClientError> {
        let body = encode(address, &request)?;
        self.send(address, Method::POST, &path(id, "/prepare"), body).await.map(|Accepted {}| ())
    }

    /// Makes the shard hold its commands for a snapshot (`POST /snapshots/{id}/hold`).
    pub async fn hold_for_snapshot(
        &self,
        address: &str,
        id: SnapshotId,
        request: HoldRequest,
    ) -> Result<Committed, ClientError> {
        self.send(address, Method::POST, &path(id, "/hold"), encode(address, &request)?).await
    }

    /// Makes the shard resume its commands and confirm its snapshot (`POST
    /// /snapshots/{id}/release`).
    pub async fn release_snapshot(
        &self,
        address: &str,
        id: SnapshotId,
        committed: &Committed,
    ) -> Result<Confirmation, ClientError> {
        let patient = Self { timeout: self.timeout + MAX_RELEASE_WAIT, ..self.clone() };
        patient
            .send(address, Method::POST, &path(id, "/release"), encode(address, committed)?)
            .await
    }

    /// Restarts a snapshot's idle timeout, and returns the ranges that the shard has in it (`POST
    /// /snapshots/{id}/keep-alive`).
    pub async fn keep_snapshot_alive(
        &self,
        address: &str,
        id: SnapshotId,
    ) -> Result<RangeSet, ClientError> {
        self.send(address, Method::POST, &path(id, "/keep-alive"), Bytes::new()).await
    }

    /// Ends a snapshot and its hold, if they exist (`DELETE /snapshots/{id}`).
    pub async fn delete_snapshot(&self, address: &str, id: SnapshotId) -> Result<(), ClientError> {
        self.send(address, Method::DELETE, &path(id, ""), Bytes::new()).await.map(|Accepted {}| ())
    }

    /// Reads one page of the named shard's snapshot (`GET /snapshots/{id}/pages/{shard}`).
    pub async fn snapshot_page(
        &self,
        address: &str,
        id: SnapshotId,
        shard: &str,
        query: PageQuery,
    ) -> Result<SnapshotPage, ClientError> {
        let response = self.stream_snapshot_page(address, id, shard, query).await?;
        let (head, body) = response.into_parts();
        let fragment = read_body(address, body).await?;
        let header = |name| head.headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let n_keys = header(KEYS_HEADER).and_then(|text| text.parse().ok());
        let next = header(NEXT_HEADER).map(str::parse).transpose().ok();
        let offset = header(OFFSET_HEADER).map_or(Some(0), |text| text.parse().ok());
        let (Some(n_keys), Some(next), Some(next_offset)) = (n_keys, next, offset) else {
            return Err(protocol_error(address, &"a page has invalid headers"));
        };
        Ok(SnapshotPage { fragment, n_keys, next, next_offset })
    }

    /// Like [`Self::snapshot_page`], but returns the successful response with its body unread.
    pub async fn stream_snapshot_page(
        &self,
        address: &str,
        id: SnapshotId,
        shard: &str,
        query: PageQuery,
    ) -> Result<Response<Body>, ClientError> {
        self.stream_page(address, &path(id, &format!("/pages/{shard}?{query}"))).await
    }

    /// Requests a page of the named shard's log, and leaves its body unread.
    pub async fn stream_log_page(
        &self,
        address: &str,
        shard: &str,
        query: LogPageQuery,
    ) -> Result<Response<Body>, ClientError> {
        self.stream_page(address, &format!("admin/v1/archive/log/{shard}?{query}")).await
    }

    /// Requests a page of a base of the named shard, and leaves its body unread.
    pub async fn stream_base_page(
        &self,
        address: &str,
        shard: &str,
        query: BasePageQuery,
    ) -> Result<Response<Body>, ClientError> {
        self.stream_page(address, &format!("admin/v1/archive/base/{shard}?{query}")).await
    }

    async fn stream_page(&self, address: &str, path: &str) -> Result<Response<Body>, ClientError> {
        let url = url_of(format_args!("{address}/{path}"));
        let response = self.authorized().stream(&url, self.timeout.max(PAGE_TIMEOUT)).await;
        let response = response
            .map_err(|cause| ClientError::Unreachable { address: address.to_owned(), cause })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = read_body(address, response.into_body()).await?;
        Err(refusal(address, status, &body))
    }
}

async fn read_body(address: &str, body: Body) -> Result<Bytes, ClientError> {
    let read = tokio::time::timeout(PAGE_TIMEOUT, to_bytes(body, MAX_PAGE_BYTES)).await;
    let read = read.map_err(|error| protocol_error(address, &error))?;
    read.map_err(|error| protocol_error(address, &error))
}

fn path(id: SnapshotId, rest: &str) -> String {
    format!("admin/v1/snapshots/{id}{rest}")
}
