//! Pure. The results of an import or a check.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use rdb::{SkipReason, Skipped};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

use crate::survey::Survey;

/// The result of an import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The keys in the source, including those that were skipped.
    pub keys: u64,
    /// The keys in the imported databases of the cluster. Earlier releases do not count them.
    pub cluster_keys: Option<u64>,
    /// Whether these two counts cover only the keys that `--only` selects.
    pub has_patterns: bool,
    /// One of the ways in which the two sides differ, if they do.
    pub difference: Option<String>,
    /// The writes to the cluster. A key of a server counts once for each time that it was copied.
    pub written: u64,
    /// The keys of a file that the cluster already had, normally from an interrupted run.
    pub existing: u64,
    /// The keys that expired before they were written.
    pub expired: u64,
    /// The keys that differed when the cluster was compared with a server, and were copied again.
    pub recopied: u64,
    /// The keys that this comparison deleted from the cluster, because the server lacks them.
    pub deleted: u64,
    /// The keys that the server evicted during the import.
    pub evicted: u64,
    /// Whether a server that was not followed counted writes during the import.
    pub source_had_writes: bool,
    /// The lines of the skip file.
    pub skipped: u64,
    /// Whether an earlier run had finished this import, so that no key was written.
    pub already_finished: bool,
}

impl Summary {
    /// Describes the difference between the two sides, with their key counts.
    pub(crate) fn mismatch(&self) -> Option<String> {
        let difference = self.difference.as_ref()?;
        let copied = self.cluster_keys.unwrap_or_default();
        let evicted = match self.evicted {
            0 => String::new(),
            n_keys => format!(", {n_keys} evicted by the source"),
        };
        Some(format!(
            "{difference} (keys: {} at the source, {copied} in the cluster{evicted})",
            self.keys
        ))
    }
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Checked {
    /// The keys in the source.
    pub keys: u64,
    /// The keys that a server evicted during the check.
    pub evicted: u64,
    /// How many keys, function libraries and pieces of module data do not fit.
    pub unsupported: u64,
    /// The first thousand of them.
    pub listed: Vec<Unsupported>,
    /// The calls of each command that a server has run and ringkv lacks, by a name such as `swapdb`
    /// or `memory|stats`.
    pub missing_commands: BTreeMap<String, u64>,
    /// What it takes to move the source.
    pub plan: Survey,
}

/// Something in the source that ringkv cannot store. In JSON, a name that is not UTF-8 appears as
/// `key_hex` instead of `key`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Unsupported {
    /// The key's database. `None` if this is not a key.
    pub database: Option<u32>,
    /// The name of the key, function library or module type.
    pub key: Bytes,
    /// Why it does not fit.
    pub reason: String,
}

impl Unsupported {
    pub(crate) fn function(name: Bytes) -> Self {
        Self { database: None, key: name, reason: SkipReason::Function.to_string() }
    }
}

/// Whether ringkv has this database.
pub(crate) fn has_database(database: u32) -> bool {
    database < resp::redis::DATABASES.into()
}

pub(crate) const NO_SUCH_DATABASE: &str = "databases above 15 are not supported";

/// Whether what is skipped for this reason is a key.
pub(crate) const fn is_key(reason: &SkipReason) -> bool {
    !matches!(
        reason,
        SkipReason::Function
            | SkipReason::ModuleData
            | SkipReason::SearchIndexes
            | SkipReason::ScriptTooLarge { .. }
    )
}

impl From<Skipped> for Unsupported {
    fn from(Skipped { database, key, reason }: Skipped) -> Self {
        Self { database: is_key(&reason).then_some(database), key, reason: reason.to_string() }
    }
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, reason) = (bulk::escape_key(&self.key), &self.reason);
        match self.database {
            Some(database) => write!(f, "key {key} in database {database}: {reason}"),
            None => write!(f, "{key}: {reason}"),
        }
    }
}

impl Serialize for Unsupported {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(Some(3))?;
        object.serialize_entry("database", &self.database)?;
        match std::str::from_utf8(&self.key) {
            Ok(key) => object.serialize_entry("key", key)?,
            Err(_) => object.serialize_entry("key_hex", &format_args!("{:x}", self.key))?,
        }
        object.serialize_entry("reason", &self.reason)?;
        object.end()
    }
}
