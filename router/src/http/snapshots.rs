//! Shell. `/snapshots`: runs the barrier that gives all shards a snapshot of the same instant, and
//! forwards requests for its pages. A router keeps no state, so any router can serve any request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use barrier::{Cut, Step};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use ring::RangeSet;
use shard_api::{
    AcceptedLoss, ClientError, ClusterCut, ClusterSnapshot, Committed, Confirmation, HoldRequest,
    MarkerRequest, PageQuery, Problem, ShardClient, ShardSnapshot, SnapshotId, SnapshotRequest,
};
use shell::clock::{Clock as _, SystemClock};
use shell::rng::{OsRng, Rng as _};
use tokio::sync::watch;

use super::routes::{ADMINISTRATION, Routes};
use super::{Administration, Api};
use crate::routing::table::{Owner, Table};

const MAX_BODY_BYTES: usize = 1_024;

/// A snapshot pauses all shards and holds disk space, so even reading one is administration.
#[inline]
pub(super) fn routes() -> Routes {
    Routes::default()
        .route(Method::POST, "/snapshots", ADMINISTRATION, create)
        .route(Method::DELETE, "/snapshots/{id}", ADMINISTRATION, end)
        .route(Method::GET, "/snapshots/{id}/{shard}", ADMINISTRATION, page)
        .route(Method::POST, "/snapshots/{id}/{shard}", ADMINISTRATION, keep_alive)
        .limit_bodies(MAX_BODY_BYTES)
}

/// A shard that takes part in a barrier.
struct Participant<'a> {
    name: &'a str,
    address: &'a str,
    request: HoldRequest,
}

/// What the shards have answered so far.
struct Progress {
    cut: Cut,
    committed: BTreeSet<u64>,
    /// When the last one was held, in Unix milliseconds.
    held_at_ms: u64,
}

async fn create(State(api): State<Api>, body: Bytes) -> Result<Json<ClusterSnapshot>, Problem> {
    let request = parse_request(&body)?;
    let taken = take_cut(&api, request, |_| None).await;
    let snapshot = taken
        .inspect_err(|problem| tracing::info!(%problem, "cannot take a snapshot of the cluster"))?
        .instant;
    let ClusterSnapshot { id, pause_us, .. } = &snapshot;
    tracing::info!(%id, pause_us, "took a snapshot of the cluster");
    Ok(Json(snapshot))
}

/// Runs a barrier, in which each shard logs the `marker` for its name, or else takes a snapshot.
pub(super) async fn take_cut(
    api: &Api,
    request: SnapshotRequest,
    marker: impl Fn(&str) -> Option<MarkerRequest>,
) -> Result<ClusterCut, Problem> {
    let table = known_table(api)?;
    let client = &api.0.shards;
    let id = SnapshotId(OsRng.next_u128());
    let instance = match &api.0.administration {
        Administration::Coordinator(_) => api.0.instance.clone(),
        #[cfg(feature = "kubernetes")]
        Administration::Kubernetes { observed, .. } => {
            observed.borrow().object.as_ref().and_then(|it| it.metadata.uid.clone())
        }
    };
    let shards = participants(&table, request, marker);
    prepare(client, id, &shards).await?;
    let cut = Cut::new(shards.len());
    let progress = watch::Sender::new(Progress { cut, committed: BTreeSet::new(), held_at_ms: 0 });
    let confirmations = run_barrier(client, id, &shards, &progress).await?;
    let progress = progress.borrow();
    let pause_us = confirmations.iter().map(|it| it.pause_us).max().unwrap_or(0);
    let names = shards.iter().map(|shard| shard.name.to_owned());
    let table_bytes = names.zip(confirmations.iter().map(|it| it.table_bytes)).collect();
    let parts = shards.iter().zip(confirmations).filter(|(_, it)| !it.ranges.is_empty());
    let parts = parts
        .map(|(shard, it)| ShardSnapshot { name: shard.name.to_owned(), ranges: it.ranges.into() });
    let instant = ClusterSnapshot {
        id: id.to_string(),
        cluster_id: table.cluster_id.to_string(),
        cluster_name: match &api.0.administration {
            Administration::Coordinator(_) => None,
            #[cfg(feature = "kubernetes")]
            Administration::Kubernetes { cluster, .. } => Some(cluster.to_string()),
        },
        instance,
        colocated_databases: Some(table.colocated),
        // The table predates the barrier, so this is also true if the restore ended meanwhile.
        restoring: table.is_restoring,
        // A table that predates a loss has the lost shard, which no barrier can hold.
        losses: table.document.as_deref().map(AcceptedLoss::listed_in),
        created_at_ms: progress.held_at_ms,
        pause_us,
        shards: parts.collect(),
    };
    Ok(ClusterCut { instant, committed: progress.committed.clone(), table_bytes })
}

fn parse_request(body: &[u8]) -> Result<SnapshotRequest, Problem> {
    let body = if body.is_empty() { b"{}" } else { body };
    let request: SnapshotRequest = serde_json::from_slice(body).map_err(|error| {
        malformed(&format_args!("{error}; send no body, or JSON like {{\"max_pause_ms\": 250}}"))
    })?;
    request.max_pause().map(|_| request)
}

/// Returns the shards that own ranges, sorted by name, so that an empty shard that is down prevents
/// no backup. If the table is outdated, their claims leave a gap and the barrier fails.
fn participants(
    table: &Table,
    snapshot: SnapshotRequest,
    marker: impl Fn(&str) -> Option<MarkerRequest>,
) -> Vec<Participant<'_>> {
    let participants = table.owners.iter().filter_map(|(_, owner)| {
        let (Owner::Claimed { shard, .. } | Owner::Expected(shard)) = *owner;
        let info = table.shard(shard)?;
        let (name, address) = table.admin_addresses.get_key_value(&*info.name)?;
        let request =
            HoldRequest { incarnation: info.incarnation?, snapshot, marker: marker(name) };
        Some((shard, Participant { name, address, request }))
    });
    participants.collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Checks that all shards could hold their commands. This also opens the connections, so that the
/// hold does not include connecting.
async fn prepare(
    client: &ShardClient,
    id: SnapshotId,
    shards: &[Participant<'_>],
) -> Result<(), Problem> {
    let outcomes = shards.iter().map(async |shard| {
        let prepared = client.prepare_snapshot(shard.address, id, shard.request).await;
        prepared.map_err(|error| problem_of(shard.name, error))
    });
    all_or_worst(join_all(outcomes).await).map(drop)
}

/// Holds and releases the shards, and returns their confirmations in order. After a failure, no
/// shard that can be reached still holds commands or a snapshot.
async fn run_barrier(
    client: &ShardClient,
    id: SnapshotId,
    shards: &[Participant<'_>],
    progress: &watch::Sender<Progress>,
) -> Result<Vec<Confirmation>, Problem> {
    let outcomes = shards.iter().enumerate().map(async |(index, shard)| {
        let outcome = hold_and_release(client, id, shard, index, progress).await;
        if outcome.is_err() {
            progress.send_modify(|it| it.cut.on_failed(index));
        }
        outcome.map_err(|error| problem_of(shard.name, error))
    });
    let accepted = all_or_worst(join_all(outcomes).await).and_then(|confirmations| {
        let verdict = progress.borrow().cut.accept();
        verdict.map_err(|error| Problem::new(503, "barrier failed", error.to_string()))?;
        Ok(confirmations.into_iter().flatten().collect())
    });
    if accepted.is_err() {
        join_all(shards.iter().map(|shard| client.delete_snapshot(shard.address, id))).await;
    }
    accepted
}

/// Takes one shard through the barrier. Returns `None` if another shard has failed.
async fn hold_and_release(
    client: &ShardClient,
    id: SnapshotId,
    shard: &Participant<'_>,
    index: usize,
    progress: &watch::Sender<Progress>,
) -> Result<Option<Confirmation>, ClientError> {
    let decided = client.hold_for_snapshot(shard.address, id, shard.request).await?.ids;
    progress.send_modify(|progress| {
        progress.cut.on_held(index);
        progress.committed.extend(decided);
        progress.held_at_ms = SystemClock::new().unix_ms();
    });
    let mut changes = progress.subscribe();
    let step = changes.wait_for(|it| it.cut.step() != Step::Wait).await.map(|it| it.cut.step());
    if !matches!(step, Ok(Step::Release)) {
        // Resume this shard's clients now, without waiting for slower shards. The error to report
        // is that of the shard that failed first.
        let _ = client.delete_snapshot(shard.address, id).await;
        return Ok(None);
    }
    let committed = Committed { ids: progress.borrow().committed.clone() };
    let confirmation = client.release_snapshot(shard.address, id, &committed).await?;
    progress.send_modify(|it| it.cut.on_confirmed(index, confirmation.ranges.clone()));
    Ok(Some(confirmation))
}

/// Passes a page on as it arrives, because it may be as large as two values.
async fn page(
    State(api): State<Api>,
    path: Result<Path<(SnapshotId, String)>, PathRejection>,
    query: Result<Query<PageQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    let Path((id, shard)) = path.map_err(|error| malformed(&error))?;
    let Query(query) = query.map_err(|error| malformed(&error))?;
    let table = known_table(&api)?;
    let address = table.admin_addresses.get(&shard).ok_or_else(|| {
        Problem::snapshot_gone(format_args!("the cluster has no shard named {shard:?}"))
    })?;
    let page = api.0.shards.stream_snapshot_page(address, id, &shard, query).await;
    page.map_err(|error| problem_of(&shard, error))
}

/// Renews the snapshot on all shards. It is intact if their parts still cover the ring.
async fn keep_alive(
    State(api): State<Api>,
    path: Result<Path<(SnapshotId, String)>, PathRejection>,
) -> Result<StatusCode, Problem> {
    let Path((id, action)) = path.map_err(|error| malformed(&error))?;
    // This shares its route with the pages, because a shard may be named `keep-alive`.
    if action != "keep-alive" {
        return Err(Problem::new(405, "method not allowed", "use GET to read a page"));
    }
    let table = known_table(&api)?;
    let renewals = table.admin_addresses.iter().map(async |(name, address)| {
        let renewed = api.0.shards.keep_snapshot_alive(address, id).await;
        renewed.map_err(|error| problem_of(name, error))
    });
    until_covered(renewals.collect()).await.map(|()| StatusCode::NO_CONTENT)
}

/// Waits until the renewed parts cover the ring. Waiting for an unresponsive shard that has no part
/// would delay the next keep-alive until the snapshot counts as abandoned.
async fn until_covered(
    mut renewals: FuturesUnordered<impl Future<Output = Result<RangeSet, Problem>>>,
) -> Result<(), Problem> {
    let (mut covered, mut transient) = (RangeSet::default(), None);
    while let Some(renewal) = renewals.next().await {
        match renewal {
            Ok(ranges) => covered = covered.union(&ranges),
            Err(problem) if problem.status == 503 => transient = Some(problem),
            Err(_) => {}
        }
        if covered == RangeSet::full() {
            return Ok(());
        }
    }
    Err(transient.unwrap_or_else(|| Problem::snapshot_gone("a shard no longer has the snapshot")))
}

/// Ends the snapshot. On a shard that cannot be reached, it expires by itself.
async fn end(
    State(api): State<Api>,
    path: Result<Path<SnapshotId>, PathRejection>,
) -> Result<StatusCode, Problem> {
    let Path(id) = path.map_err(|error| malformed(&error))?;
    let table = known_table(&api)?;
    let addresses = table.admin_addresses.values();
    join_all(addresses.map(|address| api.0.shards.delete_snapshot(address, id))).await;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) fn known_table(api: &Api) -> Result<Arc<Table>, Problem> {
    let table = Arc::clone(&api.0.tables.borrow());
    if table.admin_addresses.is_empty() {
        return Err(Problem::new(503, "not ready", "the router does not know the shards yet"));
    }
    Ok(table)
}

/// Returns all values, or else an error, preferring one that a retry would not resolve.
fn all_or_worst<T>(results: Vec<Result<T, Problem>>) -> Result<Vec<T>, Problem> {
    let errors = results.iter().filter_map(|result| result.as_ref().err());
    let worst = errors.min_by_key(|problem| problem.status == 503).cloned();
    worst.map_or_else(|| results.into_iter().collect(), Err)
}

/// Converts the failure of a request to a shard into the response for the client.
pub(super) fn problem_of(shard: &str, error: ClientError) -> Problem {
    let problem = match error {
        // Passing this on would make the client suspect its own password.
        ClientError::Refused(Problem { status: 401, .. }) => Problem::new(
            502,
            "token refused",
            "it refuses the router's token; give all processes the same --token-file",
        ),
        ClientError::Refused(problem) => problem,
        ClientError::Unreachable { .. }
        | ClientError::NotServing { .. }
        | ClientError::Protocol { .. } => Problem::new(503, "shard unavailable", error.to_string()),
    };
    Problem { detail: format!("shard {shard}: {}", problem.detail), ..problem }
}

pub(super) fn malformed(error: &dyn std::fmt::Display) -> Problem {
    Problem::new(400, "malformed request", error.to_string())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use net::http::HttpError;
    use ring::{Point, RingRange};
    use shard_api::{DEFAULT_PAUSE_MS, MAX_PAUSE_MS};

    use super::*;

    #[test]
    fn the_maximum_pause_is_optional_and_bounded() {
        let parse = |body: &str| {
            parse_request(body.as_bytes()).map(|it| it.max_pause_ms).map_err(|it| it.status)
        };
        let with_pause = |ms: u64| parse(&format!(r#"{{"max_pause_ms": {ms}}}"#));
        assert_eq!(["", "{}"].map(parse), [Ok(DEFAULT_PAUSE_MS); 2]);
        assert_eq!(["{", r#"{"max_pause": 1}"#].map(parse), [Err(400); 2]);
        assert_eq!([1, MAX_PAUSE_MS].map(with_pause), [Ok(1), Ok(MAX_PAUSE_MS)]);
        assert_eq!([0, MAX_PAUSE_MS + 1].map(with_pause), [Err(400); 2]);
    }

    #[tokio::test]
    async fn a_keep_alive_waits_only_for_the_shards_that_have_a_part() {
        let part = RangeSet::from(RingRange::new(Point::MIN, Point(9)).unwrap());
        // `None` is a shard that never responds.
        let status = |others: Vec<Option<Result<RangeSet, Problem>>>| {
            let responses = others.into_iter().chain([Some(Ok(part.clone()))]);
            let renewals = responses.map(|response| async move {
                let Some(response) = response else { return std::future::pending().await };
                response
            });
            until_covered(renewals.collect()).now_or_never().map(|it| it.map_err(|it| it.status))
        };
        let refused = |status| Some(Err(Problem::new(status, "refused", "")));
        assert_eq!(status(vec![None, Some(Ok(part.complement()))]), Some(Ok(())));
        assert_eq!(status(vec![None, refused(410)]), None);
        assert_eq!(status(vec![refused(503), refused(410)]), Some(Err(503)));
        assert_eq!(status(vec![refused(410)]), Some(Err(410)));
    }

    #[test]
    fn a_refused_token_is_reported_even_while_another_is_unreachable() {
        let cause =
            HttpError::Unreachable(net::ConnectError::NoServer("connection refused".into()));
        let down = problem_of("kv-0", ClientError::Unreachable { address: "a:1".into(), cause });
        let denied = problem_of("kv-1", ClientError::Refused(Problem::new(401, "no token", "")));
        assert_eq!((down.status, denied.status), (503, 502));
        assert!(
            denied.detail.starts_with("shard kv-1: ") && denied.detail.contains("--token-file"),
            "{denied}"
        );
        assert_eq!(all_or_worst(vec![Ok(()), Err(down), Err(denied.clone())]), Err(denied));
    }
}
