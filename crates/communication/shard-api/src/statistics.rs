//! Pure. The load, the notable keys and the resource usage that a shard reports.
//!
//! Key names are user data. They belong only in responses that require the `read` role, and never
//! in metrics or logs.

use std::collections::BTreeMap;
use std::fmt;

use capacity::MemoryUsage;
use router_protocol::workload::Workload;
use serde::{Deserialize, Serialize};

/// Maximum length of a list of hot keys or large keys.
pub const MAX_LISTED_KEYS: usize = 10;
/// Maximum length of [`KeyName::key`], after escaping.
pub const MAX_KEY_NAME_BYTES: usize = 128;

/// A shard's recent load and replication lag.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// The rate of client commands on keys during the last interval.
    pub commands_per_second: u64,
    /// The keys that stand out from sampling noise, hottest first.
    pub hot_keys: Vec<HotKey>,
    /// The leader's host, if the shard is replicated.
    pub leader: Option<String>,
    /// An upper bound on each reachable follower's lag in milliseconds, by host. It is 0 for a
    /// follower that is in sync while there are no writes.
    pub lag_ms: BTreeMap<String, u64>,
    /// The requests that delay the others.
    #[serde(skip_serializing_if = "Workload::is_empty")]
    pub workload: Workload,
}

/// A shard's recent load and its evictions in one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseActivity {
    /// The rate of client commands on keys during the last interval, rounded up.
    pub commands_per_second: u64,
    /// The rate of evictions during that interval, rounded up.
    pub evictions_per_second: u64,
    /// The keys evicted since the shard's process started.
    pub evicted_keys: u64,
}

/// A key in a form that is safe to print.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyName {
    /// The key's database.
    pub database: u8,
    /// The key as text. Backslashes are doubled. Invalid UTF-8, control characters and invisible
    /// formatting characters are escaped as `redis-cli` reads them: `\n`, `\r`, `\t` or `\xNN`.
    pub key: String,
    /// Whether `key` is only a prefix, because of [`MAX_KEY_NAME_BYTES`].
    pub truncated: bool,
}

impl KeyName {
    /// Escapes and truncates `key`. Never splits a character or its escape sequence.
    pub fn new(database: u8, key: &[u8]) -> Self {
        // Escaping never shortens, so the remainder of a long key cannot affect the result.
        let prefix = key.get(..MAX_KEY_NAME_BYTES + size_of::<char>()).unwrap_or(key);
        let pieces = prefix.utf8_chunks().flat_map(|chunk| {
            let invalid = chunk.invalid().iter().map(|byte| byte.escape_ascii().to_string());
            chunk.valid().chars().map(printable).chain(invalid)
        });
        let mut name = Self { database, key: String::new(), truncated: false };
        for piece in pieces {
            name.truncated = name.key.len() + piece.len() > MAX_KEY_NAME_BYTES;
            if name.truncated {
                break;
            }
            name.key.push_str(&piece);
        }
        name
    }

    /// Reverses the escaping. If the name is truncated, this is the start of the key.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut key = Vec::new();
        let mut rest = self.key.as_bytes();
        loop {
            let (byte, after) = match rest {
                [] => return key,
                [b'\\', b'x', high, low, after @ ..] => {
                    let digit = |it: &u8| char::from(*it).to_digit(16).unwrap_or(0) as u8;
                    (digit(high) * 16 + digit(low), after)
                }
                [b'\\', b'n', after @ ..] => (b'\n', after),
                [b'\\', b'r', after @ ..] => (b'\r', after),
                [b'\\', b't', after @ ..] => (b'\t', after),
                [b'\\', byte, after @ ..] | [byte, after @ ..] => (*byte, after),
            };
            key.push(byte);
            rest = after;
        }
    }
}

/// Shows the key in double quotes, followed by `...` if it is truncated. Omits the database.
impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ellipsis = if self.truncated { "..." } else { "" };
        write!(f, "\"{}\"{ellipsis}", self.key.replace('"', "\\\""))
    }
}

fn printable(character: char) -> String {
    // Bidirectional controls and line separators rearrange the surrounding text, and zero-width
    // characters make different keys look the same.
    let is_formatting = matches!(
        u32::from(character),
        0x61c | 0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x206f | 0xfeff
    );
    let text = character.to_string();
    if is_formatting || character.is_control() || character == '\\' {
        text.as_bytes().escape_ascii().to_string()
    } else {
        text
    }
}

/// A key that receives a large part of its shard's commands. The figures are estimates.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HotKey {
    /// The key.
    #[serde(flatten)]
    pub name: KeyName,
    /// The rate of commands that name the key.
    pub commands_per_second: u64,
    /// The fraction of the shard's commands that name the key, from 0 to 1.
    pub share: f64,
}

/// A key of at least [`ring::MIN_LARGE_KEY_BYTES`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeKey {
    /// The key.
    #[serde(flatten)]
    pub name: KeyName,
    /// The size of the key and its value.
    pub bytes: u64,
    /// Set for a collection that is stored in pages, of which a command touches only those that it
    /// needs. Any other value is read and written whole.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collection: Option<CollectionSize>,
}

/// The type and the length of a collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectionSize {
    /// The name that the TYPE command reports.
    #[serde(rename = "type")]
    pub kind: String,
    /// The number of elements, which is not reported for a stream.
    pub length: Option<u64>,
}

/// The disk and memory usage of the host that serves a shard, and how far it is archived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The size of the file system that holds the data.
    pub disk_bytes: u64,
    /// The space that is left for data. It excludes the reserve and the room for compactions.
    pub disk_free_bytes: u64,
    /// Whether the shard refuses writes that add data.
    pub disk_full: bool,
    /// `None` on a system that does not report it.
    pub memory: Option<MemoryUsage>,
    /// The time of the cluster's newest restore point, in Unix milliseconds, if an archiver has
    /// told the shard within the last day. It trails the archive by one cut.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restorable_ms: Option<u64>,
    /// The state of the shard's storage engine. `None` for a whole volume, and in release 0.3.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageUsage>,
}

impl Usage {
    /// The fraction of the disk that is not left for data, in `0.0..=1.0`.
    pub fn disk_used_share(&self) -> f64 {
        self.disk_bytes.saturating_sub(self.disk_free_bytes) as f64 / self.disk_bytes.max(1) as f64
    }
}

/// The files of one replica's storage engine, and its compactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageUsage {
    /// The number of table files.
    pub tables: u64,
    /// Their size on disk.
    pub table_bytes: u64,
    /// The size that they would have without compressed blocks.
    pub uncompressed_table_bytes: u64,
    /// The part of that size which counting the keys reads. Long values are not among it.
    pub scanned_bytes: u64,
    /// The size of the files that an earlier release has written, and that wait for compression.
    pub bytes_to_compress: u64,
    /// The number of deletions in the table files.
    pub tombstones: u64,
    /// The estimated space that compaction would free.
    pub garbage_bytes: u64,
    /// The number of memtable flushes that are waiting for compaction.
    pub level0_runs: u64,
    /// The number of compactions since the process started.
    pub compactions: u64,
    /// The size of the flushed log that is kept for an archiver or a lagging replica.
    pub retained_log_bytes: u64,
    /// The time since the expiry of the oldest key that waits for its removal.
    pub expiry_backlog_seconds: u64,
    /// The memory that the indexes of the table files need.
    pub index_bytes: u64,
    /// The cache that would hold them, if the present one does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needed_cache_bytes: Option<u64>,
    /// The host's memory limit that would give it that cache by default. It is a power of two.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needed_memory_bytes: Option<u64>,
}

/// How a shard's data compares with its eviction limit. Sizes are uncompressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictionUsage {
    /// The size at which keys are evicted.
    pub limit_bytes: u64,
    /// An upper bound on the size of all live keys.
    pub data_bytes: u64,
    /// The size of the keys that no policy may evict, as of the last scan.
    pub permanent_bytes: u64,
    /// An upper bound on their size now. Older releases do not report it.
    #[serde(default)]
    pub max_permanent_bytes: Option<u64>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn escaping_is_reversible() {
        for byte in 0..=u8::MAX {
            let key = [&[b'\\', byte][..], "x41\u{200b}é".as_bytes()].concat();
            assert_eq!(KeyName::new(0, &key).to_bytes(), key);
        }
    }

    #[test]
    fn key_names_are_printable() {
        for (key, expected) in [
            ("<b>'é' \"日本\"".as_bytes(), "<b>'é' \"日本\""),
            (b"a\\n\n\t\0\x1b[0m\x7f", r"a\\n\n\t\x00\x1b[0m\x7f"),
            (b"\xff\xe2\x80", r"\xff\xe2\x80"),
            ("\u{202e}\u{85}".as_bytes(), r"\xe2\x80\xae\xc2\x85"),
            (b"", ""),
        ] {
            let expected = KeyName { database: 3, key: expected.to_owned(), truncated: false };
            assert_eq!(KeyName::new(3, key), expected);
        }
        assert_eq!(KeyName::new(0, b"a\"b").to_string(), r#""a\"b""#);
    }

    #[test]
    fn long_key_names_are_truncated_between_characters() {
        let fits = "k".repeat(MAX_KEY_NAME_BYTES);
        assert_eq!(KeyName::new(0, fits.as_bytes()).to_string(), format!("\"{fits}\""));
        let prefix = &fits[1..];
        for rest in ["é", "\n", "😀😀😀"] {
            let name = KeyName::new(0, format!("{prefix}{rest}").as_bytes());
            assert_eq!(name.to_string(), format!("\"{prefix}\"..."));
        }
    }

    #[test]
    fn key_names_are_flattened_in_json() {
        let key = HotKey { name: KeyName::new(1, b"k"), commands_per_second: 50, share: 0.25 };
        let wire_form = json!({
            "database": 1, "key": "k", "truncated": false, "commands_per_second": 50, "share": 0.25,
        });
        assert_eq!(serde_json::to_value(&key).unwrap(), wire_form);
        assert_eq!(serde_json::from_value::<HotKey>(wire_form).unwrap(), key);
    }
}
