//! Shell. Serves an archiver the shard's log, and the pages of a base (ADR 58).

use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::response::IntoResponse;
use bytes::Bytes;
use engine::{LogMarker, LogPage, LogQuery};
use rustix::io::Errno;
use shard_api::{
    ARCHIVE_PAGE_BYTES, BasePageQuery, INDEX_HEADER, LogPageQuery, NEXT_HEADER, Problem,
};
use store::{MetaKey, StoreError};

use super::{Snapshots, blocking, busy, problem_of};

/// A simulation has little data, and should still see faults between two pages.
const PAGE_BYTES: usize = if cfg!(feature = "simulation") { 16 << 10 } else { ARCHIVE_PAGE_BYTES };

pub(super) async fn log_page(
    State(snapshots): State<Snapshots>,
    Path(shard): Path<String>,
    Query(LogPageQuery { after, until, next }): Query<LogPageQuery>,
) -> Result<impl IntoResponse, Problem> {
    snapshots.check_name(&shard)?;
    // A deposed leader may lack the later marker, which would look like a gap.
    snapshots.check_leader().await?;
    let mut memory = snapshots.reserve_page().await?;
    let query = LogQuery { after: after.0, until: until.0, next, max_bytes: PAGE_BYTES as u64 };
    let store = snapshots.store.clone();
    let page = blocking(move || store.read_log(query)).await?;
    // Only an archiver needs these files, so a failed read must not stop the shard.
    let page = page.map_err(|error| match error {
        StoreError::Io(error) if Errno::from_io_error(&error) != Some(Errno::IO) => busy(error),
        error => Problem::log_gone(format_args!("cannot read it: {error}")),
    })?;
    let LogPage { changes, last_index, is_last } =
        page.ok_or_else(|| Problem::log_gone("the shard no longer has this part of its log"))?;
    memory.resize(changes.capacity());
    let next = (!is_last).then(|| [(NEXT_HEADER, (last_index + 1).to_string())]);
    Ok(([(INDEX_HEADER, last_index.to_string())], next, Bytes::from_owner(memory.attach(changes))))
}

pub(super) async fn base_page(
    State(snapshots): State<Snapshots>,
    Path(shard): Path<String>,
    Query(BasePageQuery { from, marker }): Query<BasePageQuery>,
) -> Result<impl IntoResponse, Problem> {
    snapshots.check_name(&shard)?;
    snapshots.check_space_for_marker()?;
    let permit = snapshots.shared.reads.admit().await;
    let permit = permit.ok_or_else(|| busy("too many pages are being read"))?;
    let mut memory = snapshots.reserve_page().await?;
    let shared = Arc::clone(&snapshots.shared);
    let store = snapshots.store.clone();
    let read = blocking(move || -> Result<_, StoreError> {
        let _permit = permit;
        let page = shared.reads.measure(|| store.base_page(from, PAGE_BYTES))?;
        // A log with this marker has every write that the page may show.
        let marker = LogMarker { id: marker.0, ..store.marker()?.unwrap_or_default() };
        store.put_meta(MetaKey::LogMarker, marker.encode())?;
        Ok(page)
    });
    let (changes, next) = read.await?.map_err(problem_of)?;
    snapshots.shared.metrics.read_bytes.inc_by(changes.len() as u64);
    memory.resize(changes.capacity());
    let next = next.map(|point| [(NEXT_HEADER, point.to_string())]);
    Ok((next, Bytes::from_owner(memory.attach(changes))))
}
