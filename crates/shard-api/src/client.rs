//! Shell. The client of a node's administration API: one typed method for each path.

use std::time::Duration;

use axum::http::{Method, StatusCode};
use bytes::Bytes;
use net::http::{HttpClient, HttpError, url_of};
use ring::{RangeSet, RingDocument};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Secret;
use crate::types::{
    Accepted, CopyPorts, CopyState, Count, CountRequest, Counted, HostAddresses, HostOrder,
    HostState, Membership, NodeState, PortRequest, Problem, Request, Roster, SAMPLED_RECORDS,
    TagAnswer, TagRequest,
};

/// Records that a node is asked to count at a time: few enough to be counted well within any time
/// that one waits for an answer.
const COUNTED_RECORDS: u64 = 50_000;

/// How long a node may take for keys and their values, which can be long, at least.
const KEYS_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a request has no answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The node answered that it does not do this.
    #[error(transparent)]
    Refused(Problem),
    /// There was no answer. The request may have taken effect.
    #[error("{address} is not reachable: {cause}")]
    Unreachable {
        /// Who was asked.
        address: String,
        /// What happened.
        cause: HttpError,
    },
    /// What answered does not speak this API.
    #[error("{address} gave an answer that is not understood: {cause}")]
    Protocol {
        /// Who was asked.
        address: String,
        /// What is wrong with it.
        cause: String,
    },
}

/// A client for any number of nodes.
#[derive(Clone, Debug)]
pub struct NodeClient {
    http: HttpClient,
    timeout: Duration,
}

impl NodeClient {
    /// A client that waits so long for an answer.
    pub fn new(timeout: Duration) -> Self {
        Self { http: HttpClient::new(timeout), timeout }
    }

    /// The same client; it shows this token, if there is one, with every request.
    #[must_use]
    pub fn with_token(self, token: Option<&Secret>) -> Self {
        let Some(token) = token else { return self };
        Self { http: self.http.with_authorization(token.bearer()), ..self }
    }

    /// `GET /state`.
    pub async fn state(&self, address: &str) -> Result<NodeState, ClientError> {
        self.ask(address, Method::GET, "admin/v1/state", Bytes::new()).await
    }

    /// `GET /ring`: the ring document that the node has recorded.
    pub async fn ring(&self, address: &str) -> Result<RingDocument, ClientError> {
        self.ask(address, Method::GET, "admin/v1/ring", Bytes::new()).await
    }

    /// `POST /change`. The change is durable when this is answered.
    pub async fn change(&self, address: &str, request: &Request) -> Result<(), ClientError> {
        let body = encode(address, request)?;
        let Accepted {} = self.ask(address, Method::POST, "admin/v1/change", body).await?;
        Ok(())
    }

    /// `POST /count`, as often as it takes: each answer comes soon, however much there is.
    pub async fn count(&self, address: &str, ranges: RangeSet) -> Result<Count, ClientError> {
        let (mut total, mut rest) = (Count::default(), ranges);
        while !rest.is_empty() {
            let request = CountRequest { ranges: rest, records_max: Some(COUNTED_RECORDS) };
            let counted = self.count_some(address, &request).await?;
            // Whoever counts nothing would be asked for ever.
            if counted.rest == request.ranges || !request.ranges.covers(&counted.rest) {
                return Err(protocol(address, &"its count does not come to an end"));
            }
            total += counted.count;
            rest = counted.rest;
        }
        Ok(total)
    }

    /// `POST /count` once: counted up to [`SAMPLED_RECORDS`], and estimated from these where there
    /// are more.
    pub async fn estimate(&self, address: &str, ranges: RangeSet) -> Result<Count, ClientError> {
        let request = CountRequest { ranges, records_max: Some(SAMPLED_RECORDS) };
        Ok(self.count_some(address, &request).await?.extrapolated(&request.ranges))
    }

    async fn count_some(
        &self,
        address: &str,
        request: &CountRequest,
    ) -> Result<Counted, ClientError> {
        let body = encode(address, request)?;
        self.ask(address, Method::POST, "admin/v1/count", body).await
    }

    /// `POST /migrate-tags`. What it changes is durable when this is answered.
    pub async fn migrate_tags(
        &self,
        address: &str,
        request: &TagRequest,
    ) -> Result<TagAnswer, ClientError> {
        let body = encode(address, request)?;
        let patient = Self { timeout: self.timeout.max(KEYS_TIMEOUT), ..self.clone() };
        patient.ask(address, Method::POST, "admin/v1/migrate-tags", body).await
    }

    /// `POST /copy`: to one of several copies of a server. While its state has the known
    /// generation, the answer takes about a second.
    pub async fn copy(
        &self,
        address: &str,
        roster: &Roster,
        known: Option<u64>,
    ) -> Result<CopyState, ClientError> {
        let query = after(known);
        let body = encode(address, roster)?;
        self.ask(address, Method::POST, &format!("admin/v1/copy{query}"), body).await
    }

    /// `GET /host`. While the generation is the known one, the answer takes about a second.
    pub async fn host(&self, address: &str, known: Option<u64>) -> Result<HostState, ClientError> {
        let path = format!("admin/v1/host{}", after(known));
        self.ask(address, Method::GET, &path, Bytes::new()).await
    }

    /// `POST /host`.
    pub async fn order(&self, address: &str, order: &HostOrder) -> Result<(), ClientError> {
        let body = encode(address, order)?;
        let Accepted {} = self.ask(address, Method::POST, "admin/v1/host", body).await?;
        Ok(())
    }

    /// `GET /membership` of a coordinator: the committed ring document, and where the servers are.
    /// While the generation is the known one, the answer takes about a second.
    pub async fn membership(
        &self,
        coordinator: &str,
        known: Option<u64>,
    ) -> Result<Membership, ClientError> {
        let query = after(known);
        self.ask(coordinator, Method::GET, &format!("membership{query}"), Bytes::new()).await
    }

    /// `POST /hosts` of `ringkv local`: the addresses of all hosts. While they equal `known`, the
    /// response takes about a second.
    pub async fn hosts(
        &self,
        supervisor: &str,
        known: &HostAddresses,
    ) -> Result<HostAddresses, ClientError> {
        self.ask(supervisor, Method::POST, "hosts", encode(supervisor, known)?).await
    }

    /// `POST /replica-ports` of `ringkv local`: free ports for a replica that is about to start.
    pub async fn replica_ports(
        &self,
        supervisor: &str,
        request: &PortRequest,
    ) -> Result<CopyPorts, ClientError> {
        self.ask(supervisor, Method::POST, "replica-ports", encode(supervisor, request)?).await
    }

    async fn ask<A: DeserializeOwned>(
        &self,
        address: &str,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<A, ClientError> {
        let url = url_of(format_args!("{address}/{path}"));
        let answer = self.http.send(method, &url, body, self.timeout).await;
        let unreachable = |cause| ClientError::Unreachable { address: address.to_owned(), cause };
        let answer = answer.map_err(unreachable)?;
        decode(address, answer.status(), answer.body())
    }
}

fn after(known: Option<u64>) -> String {
    known.map_or_else(String::new, |generation| format!("?after={generation}"))
}

fn encode<R: Serialize>(address: &str, request: &R) -> Result<Bytes, ClientError> {
    serde_json::to_vec(request).map(Bytes::from).map_err(|error| protocol(address, &error))
}

fn decode<A: DeserializeOwned>(
    address: &str,
    status: StatusCode,
    body: &[u8],
) -> Result<A, ClientError> {
    if status.is_success() {
        return serde_json::from_slice(body).map_err(|error| protocol(address, &error));
    }
    Err(match serde_json::from_slice::<Problem>(body) {
        Ok(problem) => ClientError::Refused(problem),
        Err(_) => protocol(address, &format_args!("HTTP status {status} without a problem")),
    })
}

fn protocol(address: &str, cause: &dyn std::fmt::Display) -> ClientError {
    ClientError::Protocol { address: address.to_owned(), cause: cause.to_string() }
}

#[cfg(test)]
mod tests;
