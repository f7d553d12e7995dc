//! Shell. The client for the admin API of shards and hosts, with one typed method per route.

mod snapshot;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Method, Response, StatusCode};
use bytes::Bytes;
use net::Tls;
use net::http::{HttpClient, HttpError, url_of};
use ring::{RangeSet, RingDocument};
use router_protocol::workload::{Cancellation, Workload};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;

use crate::delta::{Polled, Revision};
use crate::token::{Token, TokenRole};
use crate::types::{
    Accepted, Count, CountRequest, CountResponse, HostAddresses, HostCommand, HostState,
    MAX_PROFILE_WAIT, Membership, PortRequest, Problem, Profile, ReplicaPorts, ReplicaState,
    Request, RingMembership, SAMPLED_RECORDS, ShardState, TagRequest, TagResponse,
};

/// The number of records counted per request, small enough to finish well within any timeout.
const COUNT_BATCH_RECORDS: u64 = 50_000;

/// The minimum timeout for requests that transfer keys and values, which can be large.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of polled addresses at which a client forgets them all, since many must be obsolete.
const MAX_POLLED_ADDRESSES: usize = 2 * ring::MAX_MEMBERS;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server responded with an error.
    #[error(transparent)]
    Refused(Problem),
    /// No response arrived. The request may still have taken effect.
    #[error("{address} is not reachable: {cause}")]
    Unreachable {
        /// The address that the request was sent to.
        address: String,
        /// The underlying error.
        cause: HttpError,
    },
    /// The process runs, but does not serve the shard's API at present.
    #[error("{address} is not serving: it is starting, stopping, or not the leader")]
    NotServing {
        /// The address that the request was sent to.
        address: String,
    },
    /// The response does not conform to this API.
    #[error("{address} sent an invalid response: {cause}")]
    Protocol {
        /// The address that the request was sent to.
        address: String,
        /// What is wrong with the response.
        cause: String,
    },
}

/// An admin API client. One instance can be used for any number of shards and hosts.
#[derive(Clone, Debug)]
pub struct ShardClient {
    http: HttpClient,
    timeout: Duration,
    token: Option<Token>,
    /// The result of the latest poll of each address. Clones share it.
    polled: Arc<Mutex<BTreeMap<String, Revision>>>,
}

impl ShardClient {
    /// Creates a client with the given request timeout.
    pub fn new(timeout: Duration) -> Self {
        Self { http: HttpClient::new(timeout), timeout, token: None, polled: Arc::default() }
    }

    /// Makes the client send this bearer token, if any, with every request.
    #[must_use]
    pub fn with_token(self, token: Option<&Token>) -> Self {
        Self { token: token.cloned(), ..self }
    }

    /// Makes the client use TLS whenever the internal mode says so.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { http: self.http.with_internal_tls(tls), ..self }
    }

    /// Fetches the TLS settings that a process uses (`GET /tls`). This needs no token, and also
    /// works in plaintext, so a client without TLS reaches a process with expired certificates.
    pub async fn tls_reports(&self, address: &str) -> Result<tls::Reports, ClientError> {
        self.send(address, Method::GET, "tls", Bytes::new()).await
    }

    /// Asks a host or router which role this client's token has there (`GET /token`).
    pub async fn token_role(&self, address: &str) -> Result<TokenRole, ClientError> {
        self.send(address, Method::GET, "admin/v1/token", Bytes::new()).await
    }

    /// Fetches a shard's state (`GET /state`).
    pub async fn state(&self, address: &str) -> Result<ShardState, ClientError> {
        self.poll(address, "admin/v1/state").await
    }

    /// Asks whether a shard is working on a long command, such as a script (`GET /busy`).
    pub async fn is_busy(&self, address: &str) -> Result<bool, ClientError> {
        self.send(address, Method::GET, "admin/v1/busy", Bytes::new()).await
    }

    /// Asks which requests delay the others (`GET /workload`).
    pub async fn workload(&self, address: &str) -> Result<Workload, ClientError> {
        self.send(address, Method::GET, "admin/v1/workload", Bytes::new()).await
    }

    /// Stops work on a shard, and returns the number of aborted scripts (`POST /cancel`).
    pub async fn cancel(&self, address: &str, work: &Cancellation) -> Result<usize, ClientError> {
        self.send(address, Method::POST, "admin/v1/cancel", encode(address, work)?).await
    }

    /// Fetches the ring document that a shard has recorded (`GET /ring`).
    pub async fn ring(&self, address: &str) -> Result<RingDocument, ClientError> {
        self.send(address, Method::GET, "admin/v1/ring", Bytes::new()).await
    }

    /// Fetches the size and load of a shard's slots (`GET /profile`). For a fresh profile, a quiet
    /// shard first counts its latest writes, which takes up to [`MAX_PROFILE_WAIT`].
    pub async fn profile(&self, address: &str, is_fresh: bool) -> Result<Profile, ClientError> {
        let wait = if is_fresh { MAX_PROFILE_WAIT } else { Duration::ZERO };
        let client = Self { timeout: self.timeout + wait, ..self.clone() };
        let path = format!("admin/v1/profile?fresh={is_fresh}");
        client.send(address, Method::GET, &path, Bytes::new()).await
    }

    /// Applies a change (`POST /change`). The change is durable when this returns successfully.
    pub async fn change(&self, address: &str, request: &Request) -> Result<(), ClientError> {
        let body = encode(address, request)?;
        let Accepted {} = self.send(address, Method::POST, "admin/v1/change", body).await?;
        Ok(())
    }

    /// Counts the data in `ranges` exactly, with as many bounded `POST /count` requests as needed.
    pub async fn count(&self, address: &str, ranges: RangeSet) -> Result<Count, ClientError> {
        let (mut total, mut rest) = (Count::default(), ranges);
        while !rest.is_empty() {
            let request = CountRequest { ranges: rest, records_max: Some(COUNT_BATCH_RECORDS) };
            let counted = self.count_some(address, &request).await?;
            // Without this check, a shard that makes no progress would be polled forever.
            if counted.rest == request.ranges || !request.ranges.covers(&counted.rest) {
                return Err(protocol_error(address, &"the count is not making progress"));
            }
            total += counted.count;
            rest = counted.rest;
        }
        Ok(total)
    }

    /// Estimates the data in `ranges` from a single `POST /count` of up to [`SAMPLED_RECORDS`].
    pub async fn estimate(&self, address: &str, ranges: RangeSet) -> Result<Count, ClientError> {
        let request = CountRequest { ranges, records_max: Some(SAMPLED_RECORDS) };
        Ok(self.count_some(address, &request).await?.extrapolated(&request.ranges))
    }

    async fn count_some(
        &self,
        address: &str,
        request: &CountRequest,
    ) -> Result<CountResponse, ClientError> {
        let body = encode(address, request)?;
        self.send(address, Method::POST, "admin/v1/count", body).await
    }

    /// Runs one migration step (`POST /migrate-tags`), which is durable when this returns.
    pub async fn migrate_tags(
        &self,
        address: &str,
        request: &TagRequest,
    ) -> Result<TagResponse, ClientError> {
        let body = encode(address, request)?;
        let client = Self { timeout: self.timeout.max(MIGRATION_TIMEOUT), ..self.clone() };
        client.send(address, Method::POST, "admin/v1/migrate-tags", body).await
    }

    /// Sends a replica its membership and returns its state (`POST /copy`). Long-polls for about a
    /// second while the state's generation equals `known`.
    pub async fn sync_replica(
        &self,
        address: &str,
        membership: &Membership,
        known: Option<u64>,
    ) -> Result<ReplicaState, ClientError> {
        let query = long_poll_query(known);
        let body = encode(address, membership)?;
        self.send(address, Method::POST, &format!("admin/v1/copy{query}"), body).await
    }

    /// Fetches a host's state (`GET /host`). Long-polls for about a second while the state's
    /// generation equals `known`. `is_for_router` tells the host that routers can reach it.
    pub async fn host(
        &self,
        address: &str,
        known: Option<u64>,
        is_for_router: bool,
    ) -> Result<HostState, ClientError> {
        // Only a poll that follows a response shows that traffic flows in both directions.
        let marker = if is_for_router && known.is_some() { "&router=true" } else { "" };
        let path = format!("admin/v1/host{}{marker}", long_poll_query(known));
        self.poll(address, &path).await
    }

    /// Sends a command to a host (`POST /host`).
    pub async fn send_command(
        &self,
        address: &str,
        command: &HostCommand,
    ) -> Result<(), ClientError> {
        let body = encode(address, command)?;
        let Accepted {} = self.send(address, Method::POST, "admin/v1/host", body).await?;
        Ok(())
    }

    /// Fetches the committed ring document and the shards' addresses from a coordinator (`GET
    /// /membership`). Long-polls for about a second while the generation equals `known`.
    pub async fn membership(
        &self,
        coordinator: &str,
        known: Option<u64>,
    ) -> Result<RingMembership, ClientError> {
        let query = long_poll_query(known);
        self.poll(coordinator, &format!("membership{query}")).await
    }

    /// Fetches the addresses of all hosts from the `ringkv local` supervisor (`POST /hosts`).
    /// Long-polls for about a second while they equal `known`.
    pub async fn hosts(
        &self,
        supervisor: &str,
        known: &HostAddresses,
    ) -> Result<HostAddresses, ClientError> {
        self.send(supervisor, Method::POST, "hosts", encode(supervisor, known)?).await
    }

    /// Requests a replica's ports from the `ringkv local` supervisor (`POST /replica-ports`).
    pub async fn replica_ports(
        &self,
        supervisor: &str,
        request: &PortRequest,
    ) -> Result<ReplicaPorts, ClientError> {
        self.send(supervisor, Method::POST, "replica-ports", encode(supervisor, request)?).await
    }

    /// Fetches a value, of which only the changes since the previous poll are transferred.
    async fn poll<T: Polled>(&self, address: &str, path: &str) -> Result<T, ClientError> {
        let mut revision = self.polled.lock().await.get(address).cloned().unwrap_or_default();
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}known={}", revision.tag());
        let response = self.exchange(address, Method::GET, &path, Bytes::new()).await?;
        if !response.status().is_success() {
            return Err(refusal(address, response.status(), response.body()));
        }
        revision.update::<T>(response.body()).map_err(|error| protocol_error(address, &error))?;
        let value = decode(address, response.status(), revision.json());
        self.remember(address, revision).await;
        value
    }

    async fn remember(&self, address: &str, revision: Revision) {
        let mut polled = self.polled.lock().await;
        if polled.len() >= MAX_POLLED_ADDRESSES {
            polled.clear();
        }
        polled.insert(address.to_owned(), revision);
    }

    async fn send<A: DeserializeOwned>(
        &self,
        address: &str,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<A, ClientError> {
        let response = self.exchange(address, method, path, body).await?;
        decode(address, response.status(), response.body())
    }

    async fn exchange(
        &self,
        address: &str,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, ClientError> {
        let url = url_of(format_args!("{address}/{path}"));
        let response = self.authorized().send(method, &url, body, self.timeout).await;
        response.map_err(|cause| ClientError::Unreachable { address: address.to_owned(), cause })
    }

    /// Returns a client that presents the current token.
    fn authorized(&self) -> HttpClient {
        let http = self.http.clone();
        let Some(token) = &self.token else { return http };
        http.with_authorization(token.primary().bearer())
    }
}

fn long_poll_query(known: Option<u64>) -> String {
    known.map_or_else(String::new, |generation| format!("?after={generation}"))
}

fn encode<R: Serialize>(address: &str, request: &R) -> Result<Bytes, ClientError> {
    serde_json::to_vec(request).map(Bytes::from).map_err(|error| protocol_error(address, &error))
}

fn decode<A: DeserializeOwned>(
    address: &str,
    status: StatusCode,
    body: &[u8],
) -> Result<A, ClientError> {
    if status.is_success() {
        return serde_json::from_slice(body).map_err(|error| protocol_error(address, &error));
    }
    Err(refusal(address, status, body))
}

fn refusal(address: &str, status: StatusCode, body: &[u8]) -> ClientError {
    match serde_json::from_slice::<Problem>(body) {
        Ok(problem) => ClientError::Refused(problem),
        Err(_) if status == StatusCode::SERVICE_UNAVAILABLE => {
            ClientError::NotServing { address: address.to_owned() }
        }
        Err(_) => {
            protocol_error(address, &format_args!("HTTP status {status} without problem details"))
        }
    }
}

fn protocol_error(address: &str, cause: &dyn std::fmt::Display) -> ClientError {
    ClientError::Protocol { address: address.to_owned(), cause: cause.to_string() }
}

#[cfg(test)]
mod tests;
