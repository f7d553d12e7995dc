//! Shell. Receives and sends HTTP bodies within the memory budget.

use std::collections::VecDeque;

use axum::body::{Body, HttpBody as _};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use tokio::sync::mpsc;

use super::HttpError;
use crate::error_replies::MORE_MEMORY;
use crate::memory::{Account, Evicted, MAX_ALLOWANCE_BYTES};
use crate::shard_connection::reallocate;

/// The size of the chunks of a long response. The HTTP server buffers up to 16 of them.
const CHUNK_BYTES: usize = 16 << 10;

/// Why a body was not received.
pub(super) enum ReadError {
    TooLarge,
    Broken(axum::Error),
    NoMemory,
}

impl From<Evicted> for ReadError {
    fn from(Evicted: Evicted) -> Self {
        Self::NoMemory
    }
}

/// Reads a body of at most `max_bytes`. For one of `n` bytes, `account` then holds `cost(n)`, which
/// must cover at least the body and one copy.
pub(super) async fn read(
    body: Body,
    max_bytes: usize,
    account: &mut Account,
    cost: fn(usize) -> usize,
) -> Result<BytesMut, ReadError> {
    let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut chunks = body.into_data_stream();
    let mut input = BytesMut::new();
    let mut n_received = 0;
    while let Some(chunk) = account.await_peer(chunks.next()).await? {
        let chunk = chunk.map_err(ReadError::Broken)?;
        n_received += chunk.len();
        if n_received > max_bytes {
            return Err(ReadError::TooLarge);
        }
        // Many clients see the error only if they could send most of their body.
        if declared > max_bytes {
            continue;
        }
        if n_received > input.capacity() {
            let capacity = declared.max(n_received).max(2 * input.capacity()).min(max_bytes);
            let held = cost(input.capacity());
            if capacity > CHUNK_BYTES {
                account.grow_request(held, cost(capacity) - held).await?;
            }
            reallocate(&mut input, capacity);
        }
        account.transferred(chunk.len());
        input.extend_from_slice(&chunk);
    }
    if account.is_counted() {
        account.complete_request(cost(input.capacity()));
    }
    Ok(input)
}

/// The response to [`ReadError::NoMemory`].
pub(super) fn no_memory() -> HttpError {
    let detail = format!(
        "the router is short of memory, and cannot wait for this request; nothing was applied; \
         try again, or {MORE_MEMORY}"
    );
    HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "too busy", detail)
}

/// Responds with `pieces`, which `account` holds. A task hands long ones to the server in copied
/// chunks, so that it can free them, and cut the response short, if the client is evicted.
pub(super) fn respond(mut pieces: VecDeque<Bytes>, mut account: Account) -> Response {
    let n_bytes: usize = pieces.iter().map(Bytes::len).sum();
    if n_bytes <= MAX_ALLOWANCE_BYTES {
        return pieces.make_contiguous().concat().into_response();
    }
    let (sender, mut receiver) = mpsc::channel::<Result<Bytes, !>>(4);
    tokio::spawn(async move {
        for piece in pieces {
            for chunk in piece.chunks(CHUNK_BYTES) {
                let Ok(Ok(permit)) = account.await_peer(sender.reserve()).await else { return };
                permit.send(Ok(Bytes::copy_from_slice(chunk)));
                account.transferred(chunk.len());
            }
        }
    });
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    let body = Body::from_stream(stream::poll_fn(move |cx| receiver.poll_recv(cx)));
    (content_type, [(header::CONTENT_LENGTH, n_bytes)], body).into_response()
}
