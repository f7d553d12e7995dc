//! Shell. The requests of an archiver. Each is sent once, because an archiver never gives up, and
//! has its own rules for what to repeat.

use std::str::FromStr;

use bytes::Bytes;
use http::{Method, Response};
use ring::Point;
use shard_api::{BasePageQuery, ClusterCut, CutRequest, INDEX_HEADER, LogPageQuery, NEXT_HEADER};

use crate::cluster::Failed;
use crate::marker::{check_no_restore, is_during_import};
use crate::{Cluster, Error};

/// Consecutive entries of a shard's log.
#[derive(Clone, Debug)]
pub struct LogPage {
    /// Their encoded changes.
    pub changes: Bytes,
    /// The index of the last one.
    pub last_index: u64,
    /// Where the next page starts, if there is one.
    pub next: Option<u64>,
}

impl Cluster {
    /// Cuts the logs of all shards. Also returns whether an import was unfinished.
    ///
    /// # Errors
    /// Those of [`Self::snapshot`], or [`Error::Transient`].
    pub async fn cut(&self, request: &CutRequest) -> Result<(ClusterCut, bool), Error> {
        let before = self.marker().await?;
        check_no_restore(before.as_ref(), before.as_ref())?;
        let was_filling = self.is_filling().await?;
        let body = serde_json::to_vec(request).map_err(Error::invalid)?;
        let response =
            self.send(Method::POST, "/archive/cuts", body.into()).await.map_err(give_up)?;
        let cut: ClusterCut = serde_json::from_slice(response.body()).map_err(Error::invalid)?;
        if cut.instant.restoring {
            return Err(Error::Restoring);
        }
        let after = self.marker().await?;
        check_no_restore(before.as_ref(), after.as_ref())?;
        let is_filling = was_filling || self.is_filling().await?;
        Ok((cut, is_filling || is_during_import(before.iter().chain(&after))))
    }

    /// Reads a page of at most `max_bytes`. Returns `None` if the shard no longer has the entries.
    pub async fn log_page(
        &self,
        shard: &str,
        query: LogPageQuery,
        max_bytes: usize,
    ) -> Result<Option<LogPage>, Error> {
        let response = match self.get(&format!("/archive/log/{shard}?{query}"), max_bytes).await {
            Err(Failed::Fatal(Error::SnapshotGone(_))) => return Ok(None),
            response => response.map_err(give_up)?,
        };
        let last_index = header_above(&response, INDEX_HEADER, &0)?.ok_or_else(invalid_headers)?;
        let next = header_above(&response, NEXT_HEADER, &query.next.unwrap_or(0))?;
        Ok(Some(LogPage { changes: response.into_body(), last_index, next }))
    }

    /// Reads at most `max_bytes` of a base. Returns the encoded changes, and where the next page
    /// starts.
    pub async fn base_page(
        &self,
        shard: &str,
        query: BasePageQuery,
        max_bytes: usize,
    ) -> Result<(Bytes, Option<Point>), Error> {
        let path = format!("/archive/base/{shard}?{query}");
        let response = self.get(&path, max_bytes).await.map_err(give_up)?;
        let next = header_above(&response, NEXT_HEADER, &query.from)?;
        Ok((response.into_body(), next))
    }
}

/// Parses an optional header, whose value must exceed `floor`.
fn header_above<T: FromStr + Ord>(
    response: &Response<Bytes>,
    name: &str,
    floor: &T,
) -> Result<Option<T>, Error> {
    let Some(value) = response.headers().get(name) else { return Ok(None) };
    let value = value.to_str().ok().and_then(|text| text.parse::<T>().ok());
    value.filter(|value| value > floor).map(Some).ok_or_else(invalid_headers)
}

fn invalid_headers() -> Error {
    Error::invalid("a page has invalid headers")
}

fn give_up(failed: Failed) -> Error {
    match failed {
        Failed::Transient(cause) | Failed::Lost(cause) => Error::Transient(cause),
        Failed::Fatal(error) => error,
    }
}
