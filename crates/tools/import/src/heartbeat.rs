//! Shell. The record with which an importer shows that it is running, and keeps others out.
//!
//! The importer rewrites it several times a second, always by compare-and-set. Others watch whether
//! its version changes, so no clocks are compared.

use std::collections::BTreeSet;
use std::time::Duration;

use bulk::Cluster;
use resp::{Command, Value};
use router_protocol::MARKER_DATABASE;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::stream::Positions;
use crate::summary::Summary;

/// Keys in the marker database must start with `MARKER_PREFIX`.
const KEY: &str = "ringkv:importer";
/// How often an observer reads the heartbeat.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// An importer counts as gone after this many reads of the same version. Counting reads instead of
/// time keeps an outage of the cluster from making it look dead.
const MAX_SILENT_POLLS: u32 = 50;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Heartbeat {
    /// A random ID of the importer's process.
    pub(crate) importer: u64,
    pub(crate) is_following: bool,
    /// Whether the source may have keys that the import leaves out.
    pub(crate) is_partial: bool,
    /// Whether no scan is outstanding, so that a cut-over would not take long.
    pub(crate) has_scanned: bool,
    /// Whether the marker is still that of an earlier import or restore.
    pub(crate) is_starting: bool,
    pub(crate) has_exited: bool,
    /// The databases in which this import, including earlier runs, may have written keys.
    pub(crate) databases: BTreeSet<u32>,
    /// The positions up to which the source's changes have been copied.
    pub(crate) checkpoint: Positions,
    /// A random ID of the latest attempt to cut over, stored before it reads the source's offsets.
    pub(crate) attempt: u64,
    /// Whether that attempt has produced `summary`, and waits for `--finish` to end the import.
    pub(crate) is_offering: bool,
    /// What the importer is doing, or why it has exited.
    pub(crate) note: String,
    pub(crate) summary: Summary,
}

/// A heartbeat as it is stored.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) heartbeat: Heartbeat,
    version: i64,
}

pub(crate) async fn read(cluster: &Cluster) -> Result<Option<Stored>, Error> {
    let replies = cluster.pipeline(MARKER_DATABASE, &[Command::new(&["RINGKV.GET", KEY])]).await?;
    if let [reply] = &replies[..] {
        if reply.is_null() {
            return Ok(None);
        }
        if let Some([Value::Bulk(Some(json)), Value::Integer(version), ..]) = reply.as_slice()
            && let Ok(heartbeat) = serde_json::from_slice(json)
        {
            return Ok(Some(Stored { heartbeat, version: *version }));
        }
    }
    Err(bulk::Error::InvalidResponse("the importer's heartbeat is unreadable".to_owned()).into())
}

/// Writes `new` if the stored heartbeat is still `old`. `false` means that it was not, which also
/// happens if the write was retried after it had succeeded.
pub(crate) async fn swap(
    cluster: &Cluster,
    old: Option<&Stored>,
    new: &Heartbeat,
) -> Result<bool, Error> {
    let json = serde_json::json!(new).to_string();
    let put = match old.map(|old| old.version.to_string()) {
        Some(version) => Command::new(&["RINGKV.PUT", KEY, &json, "IFMATCH", &version]),
        None => Command::new(&["RINGKV.PUT", KEY, &json, "IFNONE"]),
    };
    match cluster.pipeline(MARKER_DATABASE, &[put]).await?.pop() {
        Some(Value::Error(reason)) => {
            let (database, reason) = (MARKER_DATABASE.into(), reason.escape_ascii().to_string());
            Err(bulk::Error::WriteRefused { database, key: KEY.into(), reason }.into())
        }
        reply => {
            Ok(matches!(reply.as_ref().and_then(Value::as_slice), Some([Value::Integer(1), ..])))
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// The heartbeat has just changed.
    Alive,
    Unknown,
    Gone,
}

/// Tells from successive reads whether an importer is running.
#[derive(Debug, Default)]
pub(crate) struct Observer {
    version: Option<i64>,
    n_silent_polls: u32,
}

impl Observer {
    pub(crate) fn observe(&mut self, stored: Option<&Stored>) -> Liveness {
        let Some(stored) = stored.filter(|stored| !stored.heartbeat.has_exited) else {
            return Liveness::Gone;
        };
        if self.version.replace(stored.version).is_some_and(|before| before != stored.version) {
            self.n_silent_polls = 0;
            return Liveness::Alive;
        }
        self.n_silent_polls += 1;
        if self.n_silent_polls > MAX_SILENT_POLLS { Liveness::Gone } else { Liveness::Unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_importer_is_gone_once_it_has_exited_or_stayed_silent() {
        let stored = |version, has_exited| Stored {
            heartbeat: Heartbeat { has_exited, ..Heartbeat::default() },
            version,
        };
        let mut observer = Observer::default();
        assert_eq!(observer.observe(None), Liveness::Gone);
        assert_eq!(observer.observe(Some(&stored(1, true))), Liveness::Gone);
        assert_eq!(observer.observe(Some(&stored(1, false))), Liveness::Unknown);
        assert_eq!(observer.observe(Some(&stored(2, false))), Liveness::Alive);
        for _ in 0..MAX_SILENT_POLLS {
            assert_eq!(observer.observe(Some(&stored(2, false))), Liveness::Unknown);
        }
        assert_eq!(observer.observe(Some(&stored(2, false))), Liveness::Gone);
    }

    #[test]
    fn a_stored_heartbeat_stays_readable() {
        let json = r#"{"importer":7,"is_following":true,"has_exited":false,"databases":[0,3],
            "note":"n","summary":{"keys":2},"from_a_later_version":1}"#;
        let expected = Heartbeat {
            importer: 7,
            is_following: true,
            has_exited: false,
            databases: [0, 3].into(),
            note: "n".to_owned(),
            summary: Summary { keys: 2, ..Summary::default() },
            ..Heartbeat::default()
        };
        assert_eq!(serde_json::from_str::<Heartbeat>(json).unwrap(), expected);
    }
}
