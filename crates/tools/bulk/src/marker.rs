//! Shell. The marker with which a restore or an import claims a cluster and records its state.
//!
//! It is an ordinary key in a reserved database, so it is replicated and handed off like any other.
//! Snapshots leave it out, and FLUSHALL removes it.

use resp::{Command, Value};
use router_protocol::{MARKER_DATABASE, MARKER_KEY};
use serde::{Deserialize, Serialize};
use shard_api::LastBackup;

use crate::{Cluster, Error};

/// The last restore or import into a cluster. It is stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// What is filling the cluster.
    pub operation: Operation,
    /// The ID of the backup, or the address of the source.
    pub source: String,
    /// How far the operation has come.
    pub state: MarkerState,
}

/// An operation that fills a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// `ringkv restore`.
    Restore,
    /// `ringkv import`.
    Import,
}

/// The state of an [`Operation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MarkerState {
    /// The operation is running, or was interrupted.
    Running,
    /// `ringkv import --finish` has asked the importer to cut over.
    FinishRequested,
    /// The operation has succeeded. A repetition must write nothing.
    Finished,
}

/// Fails if a restore may have been running between two readings of the marker. That includes one
/// that has both started and finished.
pub(crate) fn check_no_restore(
    before: Option<&Marker>,
    after: Option<&Marker>,
) -> Result<(), Error> {
    match after.filter(|marker| marker.operation == Operation::Restore) {
        Some(marker) if marker.state != MarkerState::Finished || before != after => {
            Err(Error::RestoreUnfinished { backup: marker.source.clone() })
        }
        _ => Ok(()),
    }
}

pub(crate) fn is_during_import<'a>(mut markers: impl Iterator<Item = &'a Marker>) -> bool {
    markers.any(|it| it.operation == Operation::Import && it.state != MarkerState::Finished)
}

impl Cluster {
    /// Reads the marker. Returns `None` if there is none.
    pub async fn marker(&self) -> Result<Option<Marker>, Error> {
        Ok(self.versioned_marker().await?.map(|(marker, _)| marker))
    }

    /// Atomically replaces the marker `expected` with `new`. Returns whether the marker now equals
    /// `new`, which includes the case that it did so already.
    pub async fn set_marker(&self, expected: Option<&Marker>, new: &Marker) -> Result<bool, Error> {
        let (current, version) = self.versioned_marker().await?.unzip();
        if current.as_ref() != expected {
            return Ok(current.as_ref() == Some(new));
        }
        let json = serde_json::to_string(new).map_err(Error::invalid)?;
        let put = match version {
            None => Command::new(&["RINGKV.PUT", MARKER_KEY, &json, "IFNONE"]),
            Some(version) => {
                Command::new(&["RINGKV.PUT", MARKER_KEY, &json, "IFMATCH", &version.to_string()])
            }
        };
        let reply = self.call(MARKER_DATABASE, put).await?;
        // A retried write conflicts with its own first attempt.
        Ok(matches!(reply.as_slice(), Some([Value::Integer(1), ..]))
            || self.marker().await?.as_ref() == Some(new))
    }

    /// Records next to the marker that a backup of this size has just succeeded.
    pub async fn record_backup(&self, bytes: u64) -> Result<(), Error> {
        let record = LastBackup { finished_ms: self.now_ms().await?, bytes: Some(bytes) };
        let json = serde_json::to_string(&record).map_err(Error::invalid)?;
        self.call(MARKER_DATABASE, Command::new(&["SET", LastBackup::KEY, &json])).await.map(drop)
    }

    async fn versioned_marker(&self) -> Result<Option<(Marker, i64)>, Error> {
        let reply = self.call(MARKER_DATABASE, Command::new(&["RINGKV.GET", MARKER_KEY])).await?;
        if reply.is_null() {
            return Ok(None);
        }
        let Some([Value::Bulk(Some(json)), Value::Integer(version), ..]) = reply.as_slice() else {
            return Err(Error::invalid("RINGKV.GET returned no version"));
        };
        let marker = serde_json::from_slice(json).map_err(|error| {
            Error::invalid(format!("the marker of a restore or import is unreadable: {error}"))
        })?;
        Ok(Some((marker, *version)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_markers_stay_readable() {
        for (operation, state, json) in [
            (
                Operation::Restore,
                MarkerState::Running,
                r#""restore","source":"a","state":"running""#,
            ),
            (
                Operation::Import,
                MarkerState::FinishRequested,
                r#""import","source":"a","state":"finish_requested""#,
            ),
            (
                Operation::Import,
                MarkerState::Finished,
                r#""import","source":"a","state":"finished""#,
            ),
        ] {
            let marker: Marker =
                serde_json::from_str(&format!("{{\"operation\":{json}}}")).unwrap();
            assert_eq!(marker, Marker { operation, source: "a".to_owned(), state });
        }
    }
}
