//! Pure. Backup IDs, and the names of files: `<cluster ID>/<backup ID>/<file>`.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

pub(crate) const MANIFEST: &str = "manifest.json";
/// The directory beside the backups of a cluster that holds its archives.
pub(crate) const LOG_DIRECTORY: &str = "log";
/// Marks a file in a directory that is still being written.
pub(crate) const TEMPORARY_SUFFIX: &str = ".tmp";
const CHUNK_SUFFIX: &str = ".rdb.zst";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%S%.3fZ";

/// Identifies a backup by the time of its snapshot and a random number, as in
/// `20260314T030000.120Z-5f0c91ab`. IDs sort by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BackupId {
    time: Timestamp,
    random: u32,
}

impl BackupId {
    /// Returns `None` if the time is after the year 9999.
    pub(crate) fn new(unix_ms: u64, random: u32) -> Option<Self> {
        let time = Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()?;
        Some(Self { time, random })
    }

    /// The time of the snapshot, in milliseconds since the Unix epoch.
    pub fn unix_ms(self) -> u64 {
        self.time.as_millisecond().try_into().unwrap_or(0)
    }

    /// The time of the snapshot in RFC 3339 format, in whole seconds.
    pub fn created_at(self) -> String {
        format!("{:.0}", self.time)
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.time.strftime(TIME_FORMAT), self.random)
    }
}

impl FromStr for BackupId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (time, random) = text.split_once('-')?;
            let time = Offset::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?);
            Some(Self { time: time.ok()?, random: u32::from_str_radix(random, 16).ok()? })
        };
        // An ID names a directory, so it has only one spelling.
        let id = parse().filter(|id| id.to_string() == text);
        id.ok_or("not a backup ID; `ringkv backup list` shows the IDs")
    }
}

impl TryFrom<String> for BackupId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<BackupId> for String {
    fn from(id: BackupId) -> Self {
        id.to_string()
    }
}

/// The directory of one backup within a location.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupPath {
    /// The ID of the backup.
    pub id: BackupId,
    /// The ID of the cluster that was backed up.
    pub cluster_id: String,
}

impl BackupPath {
    pub(crate) fn directory(&self) -> String {
        format!("{}/{}", self.cluster_id, self.id)
    }

    pub(crate) fn file(&self, name: &str) -> String {
        format!("{}/{name}", self.directory())
    }
}

pub(crate) fn is_cluster_id(name: &str) -> bool {
    name.len() == 32 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

pub(crate) fn chunk_name(shard: &str, number: usize) -> String {
    format!("{shard}-{number:06}{CHUNK_SUFFIX}")
}

/// Whether a backup could have written a file of this name. No other file is ever deleted.
pub(crate) fn is_backup_file(name: &str) -> bool {
    let name = name.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(name);
    let chunk = name.strip_suffix(CHUNK_SUFFIX).and_then(|stem| stem.rsplit_once('-'));
    name == MANIFEST
        || chunk.is_some_and(|(shard, number)| {
            ring::is_valid_name(shard) && number.parse::<usize>().is_ok()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_one_spelling() {
        for (ms, text) in
            [(0, "20260314T030000.000Z-000000ab"), (120, "20260314T030000.120Z-000000ab")]
        {
            let id = BackupId::new(1_773_457_200_000 + ms, 0xab).unwrap();
            assert_eq!((id.to_string().as_str(), text.parse()), (text, Ok(id)));
            assert_eq!(id.created_at(), "2026-03-14T03:00:00Z");
        }
        for bad in ["", "..", "20260314T030000.120Z-ab", "20260314T030000.120Z-000000AB"] {
            assert!(bad.parse::<BackupId>().is_err(), "{bad}");
        }
        assert_eq!(BackupId::new(u64::MAX, 0), None);
    }

    #[test]
    fn only_manifests_and_chunks_are_backup_files() {
        for name in ["manifest.json", "manifest.json.tmp", &chunk_name("kv-0", 7)] {
            assert!(is_backup_file(name), "{name}");
        }
        for name in ["notes.txt", "dump.rdb.zst", "my-copy.rdb.zst", "a/kv-0-1.rdb.zst", ".tmp"] {
            assert!(!is_backup_file(name), "{name}");
        }
    }
}
