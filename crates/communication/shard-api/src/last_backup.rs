//! Pure. The record that `ringkv backup` leaves in a cluster, for routers to display.
//!
//! It is an ordinary key in the marker database, so it is replicated and handed off like any other.
//! Snapshots and key counts leave it out, and FLUSHALL removes it.

use serde::{Deserialize, Serialize};

/// The most recent successful backup of a cluster. It is stored as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    /// When the backup finished, in Unix milliseconds.
    pub finished_ms: u64,
    /// Its size in the storage, if known.
    pub bytes: Option<u64>,
}

impl LastBackup {
    /// The record's key in [`MARKER_DATABASE`](router_protocol::MARKER_DATABASE).
    pub const KEY: &str = "ringkv:last-backup";
}

#[cfg(test)]
mod tests {
    use super::*;
    use router_protocol::MARKER_PREFIX;

    #[test]
    fn stored_records_stay_readable() {
        let record = serde_json::from_str(r#"{"finished_ms":7,"bytes":9}"#).ok();
        assert_eq!(record, Some(LastBackup { finished_ms: 7, bytes: Some(9) }));
        assert!(LastBackup::KEY.as_bytes().starts_with(MARKER_PREFIX), "counts must skip the key");
    }
}
