//! Shell. `POST /pipeline`: runs a pipeline of RESP commands, and responds with their replies.
//!
//! A data thread serves the pipeline like a Redis connection, with the same ordering, retries and
//! memory limits. Unlike one, it may select the databases of scripts and of the marker.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::BytesMut;
use resp::{CommandDecoder, Decoded, Limits};
use serde::Deserialize;
use shell::clock::{Clock as _, SystemClock};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::body::{self, ReadError};
use super::routes::Permit;
use super::{Api, HttpError, stopping};
use crate::audit::Caller;
use crate::data::Request;
use crate::data::client::{RepliesTooLarge, SubmittedPipeline};

/// The maximum number of pipelines that are read or run at a time. Further requests wait.
pub(super) const MAX_PIPELINES: usize = 16;
/// The maximum number of commands in a pipeline.
const MAX_COMMANDS: usize = 65_536;
/// The maximum time for receiving and running a pipeline.
const MAX_DURATION: Duration = Duration::from_secs(120);
/// How much a body, or its replies, may exceed the largest element.
const MAX_OVERHEAD_BYTES: usize = 2 << 20;
/// The assumed size of a command, for estimating how many a body holds.
const SHORT_COMMAND_BYTES: usize = 32;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Options {
    /// The Unix time in milliseconds after which no further command is forwarded. It lets a client
    /// that has lost the response know when its request can no longer overtake a later one.
    deadline_ms: Option<u64>,
}

pub(super) async fn post(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Extension(permit): Extension<Permit>,
    options: Result<Query<Options>, QueryRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpError> {
    let Query(Options { deadline_ms }) = options.map_err(|error| {
        let detail = format!("{error}; the only parameter is deadline_ms, in Unix milliseconds");
        HttpError::new(StatusCode::BAD_REQUEST, "invalid query", detail)
    })?;
    let left_ms = deadline_ms.unwrap_or(u64::MAX).saturating_sub(SystemClock::new().unix_ms());
    let deadline = Instant::now() + Duration::from_millis(left_ms).min(MAX_DURATION);
    let value_limit = api.0.value_limit.for_restores();
    // A value over a lowered limit should fail its own command rather than the whole request.
    let max_value_bytes = value_limit.max(Limits::default().max_bulk_bytes);
    let max_bytes = max_value_bytes + MAX_OVERHEAD_BYTES;
    // One element of a hash is a field and a value, and each may have the largest size.
    let max_body_bytes = (max_bytes + max_value_bytes).min(api.0.request_bytes_max);
    let mut account = api.0.router.budget.account();
    let receive = async {
        let turn = Arc::clone(&api.0.pipelines).acquire_owned().await.map_err(|_| stopping())?;
        match body::read(body, max_body_bytes, &mut account, memory_for).await {
            Ok(body) => Ok((turn, body)),
            Err(ReadError::TooLarge) => Err(too_large(max_body_bytes, "bytes")),
            Err(ReadError::Broken(cause)) => Err(malformed(cause)),
            Err(ReadError::NoMemory) => Err(body::no_memory()),
        }
    };
    let received = timeout_at(deadline, receive).await.ok().filter(|_| Instant::now() < deadline);
    let (turn, body) = received.ok_or_else(|| {
        let detail = "the pipeline could not start before its deadline; nothing was applied";
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "deadline passed", detail)
    })??;
    let permit = permit.confirm().map(|_| Arc::new(permit))?;
    let commands = decode(body, Limits::for_values(value_limit))?;
    let (sender, replies) = oneshot::channel();
    let mut pipeline = SubmittedPipeline::new(commands, account, max_bytes, sender);
    pipeline.caller = Some(caller);
    pipeline.is_ordered_per_key =
        headers.get_all("prefer").iter().any(|it| it == shard_api::ORDER_PER_KEY);
    let sender = Arc::clone(&permit);
    pipeline.is_revoked = Box::new(move || sender.confirm().is_err());
    let permits = [turn].into();
    api.submit(Request::Pipeline { pipeline: Box::new(pipeline), deadline, permits })?;
    let replies = replies.await;
    // This is how a backup, a restore or an import records its state.
    api.0.memory.invalidate_records();
    match replies {
        Ok(Ok((replies, account))) => Ok(body::respond(replies, account)),
        Ok(Err(RepliesTooLarge)) => {
            let detail = format!(
                "the replies are over the limit of {max_bytes} bytes; nothing was applied; \
                 read less"
            );
            Err(HttpError::new(StatusCode::UNPROCESSABLE_ENTITY, "replies too large", detail))
        }
        Err(_) => Err(interrupted(&permit, deadline)),
    }
}

/// The response to a pipeline that has ended without its replies.
fn interrupted(permit: &Permit, deadline: Instant) -> HttpError {
    let (status, cause) = if Instant::now() >= deadline {
        (StatusCode::GATEWAY_TIMEOUT, "the pipeline did not complete before its deadline")
    } else if permit.confirm().is_err() {
        (StatusCode::BAD_GATEWAY, "the user is no longer an admin")
    } else {
        (StatusCode::BAD_GATEWAY, "the router is stopping or short of memory; see its log")
    };
    let detail = format!("{cause}; some commands may have been applied");
    HttpError::new(status, "outcome unknown", detail)
}

/// The memory for a body of `n_bytes`: the body, and either copies of long commands or the decoded
/// form of short ones.
fn memory_for(n_bytes: usize) -> usize {
    let n_commands = (n_bytes / SHORT_COMMAND_BYTES).min(MAX_COMMANDS);
    n_bytes + n_bytes.max(n_commands * size_of::<Decoded>())
}

/// Decodes the whole body before any of it runs, so that a damaged one changes nothing.
fn decode(mut input: BytesMut, limits: Limits) -> Result<Vec<Decoded>, HttpError> {
    let (mut decoder, mut commands) = (CommandDecoder::new(limits), Vec::new());
    while let Some(command) = decoder.decode(&mut input).map_err(malformed)? {
        if commands.len() == MAX_COMMANDS {
            return Err(too_large(MAX_COMMANDS, "commands"));
        }
        commands.push(command);
    }
    if !decoder.is_between_commands(&input) {
        return Err(malformed("the last command is incomplete"));
    }
    Ok(commands)
}

fn malformed(cause: impl std::fmt::Display) -> HttpError {
    let detail = format!("{cause}; nothing was applied; send a sequence of RESP commands");
    HttpError::new(StatusCode::BAD_REQUEST, "malformed pipeline", detail)
}

fn too_large(limit: usize, unit: &str) -> HttpError {
    let detail =
        format!("a pipeline may have at most {limit} {unit}; nothing was applied; split it");
    HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, "pipeline too large", detail)
}
