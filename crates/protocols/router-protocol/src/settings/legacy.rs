//! Pure. How the settings are stored and sent before cluster version 0.6, which has no [`Record`].
//!
//! | Setting | Until then |
//! |---|---|
//! | `notify-keyspace-events`, `json-documents` | A version and 16 bits each, on every shard |
//! | `standalone-databases` | JSON in the hidden key [`STANDALONE_KEY`] |
//! | `slowlog-log-slower-than` | Only in the routers' memory |
//!
//! The old versions are ordered like those of the record, so migrating is merging.

use bytes::Bytes;
use resp::Command;
use ring::{ClusterVersion, DatabaseSet, Feature, RingDocument};
use serde::{Deserialize, Serialize};

use super::record::Change;
use super::{DOCUMENTS, NOTIFICATIONS, Record, STANDALONE, Setting};
use crate::parse_number;

/// The key in the marker database that holds `standalone-databases`, if that has been changed.
pub const STANDALONE_KEY: &str = "ringkv:lineage:standalone";

/// A version and a value.
type Pair = (u64, u16);

/// The settings as a shard stores them and shows them in its view, and as routers send them to it:
/// the record, beside the two settings in the form of release 0.5.0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    settings: Option<Record>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    notifications: Option<Pair>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    documents: Option<Pair>,
}

impl Envelope {
    /// As much of a record as the shards of a cluster of this version may store.
    pub fn of(record: &Record, version: ClusterVersion) -> Self {
        if version.allows(Feature::SettingsRecord) {
            let settings = (!record.is_empty()).then(|| record.clone());
            return Self { settings, ..Self::default() };
        }
        let pair = |setting| record.latest(setting, None).map(|it| (it.version, it.value as u16));
        Self { settings: None, notifications: pair(&NOTIFICATIONS), documents: pair(&DOCUMENTS) }
    }

    /// The changes in both forms.
    pub fn record(&self) -> Record {
        let mut record = self.settings.clone().unwrap_or_default();
        for (_, setting, pair) in self.pairs() {
            if let Some((version, bits)) = pair {
                record.insert(setting.name, None, Change { version, value: bits.into() });
            }
        }
        record
    }

    /// Merges each part with the same part of `other`.
    pub fn merge(&mut self, other: &Self) {
        if let Some(record) = &other.settings {
            self.settings.get_or_insert_default().merge(record);
        }
        self.notifications = self.notifications.max(other.notifications);
        self.documents = self.documents.max(other.documents);
    }

    /// The stored forms of the record, of `notify-keyspace-events` and of `json-documents`.
    pub fn to_stored(&self) -> [Option<Bytes>; 3] {
        let [notifications, documents] = [self.notifications, self.documents].map(|pair| {
            let (version, bits) = pair?;
            Some([&version.to_be_bytes()[..], &bits.to_be_bytes()].concat().into())
        });
        [self.json(), notifications, documents]
    }

    /// The inverse of [`Self::to_stored`]. A malformed part is left out, and routers bring it back.
    pub fn from_stored([record, notifications, documents]: [Option<Bytes>; 3]) -> Self {
        let pair = |bytes: Bytes| {
            let (version, bits) = bytes.split_first_chunk()?;
            Some((u64::from_be_bytes(*version), u16::from_be_bytes(bits.try_into().ok()?)))
        };
        Self {
            settings: record.and_then(|json| serde_json::from_slice(&json).ok()),
            notifications: notifications.and_then(pair),
            documents: documents.and_then(pair),
        }
    }

    /// Encodes one request of a feed for each part.
    pub(crate) fn to_requests(&self) -> Bytes {
        let record = self.json().map(|json| Command::new(&[b"SETTINGS", &json[..]]));
        let pairs = self.pairs().into_iter().filter_map(|(name, _, pair)| {
            let (version, bits) = pair?;
            Some(Command::new(&[name, &version.to_string(), &bits.to_string()]))
        });
        record.into_iter().chain(pairs).flat_map(Command::into_raw).collect()
    }

    /// Parses one of those requests. Returns `None` for any other command.
    pub(crate) fn from_request(command: &Command) -> Option<Self> {
        let number = |index| parse_number(command.arg(index)?);
        let pair = || Some((number(1)?, u16::try_from(number(2)?).ok()?));
        let mut envelope = Self::default();
        match (command.name(), command.len()) {
            (b"SETTINGS", 2) => {
                envelope.settings = Some(serde_json::from_slice(command.arg(1)?).ok()?);
            }
            (b"NOTIFICATIONS", 3) => envelope.notifications = Some(pair()?),
            (b"DOCUMENTS", 3) => envelope.documents = Some(pair()?),
            _ => return None,
        }
        Some(envelope)
    }

    fn json(&self) -> Option<Bytes> {
        serde_json::to_vec(self.settings.as_ref()?).ok().map(Bytes::from)
    }

    fn pairs(&self) -> [(&'static str, &'static Setting, Option<Pair>); 2] {
        [
            ("NOTIFICATIONS", &NOTIFICATIONS, self.notifications),
            ("DOCUMENTS", &DOCUMENTS, self.documents),
        ]
    }
}

/// The record for a [`STANDALONE_KEY`] that was written at the Unix time `written_ms`.
pub fn standalone_record(list: DatabaseSet, written_ms: u64) -> Record {
    let mut record = Record::default();
    record.set((&STANDALONE).into(), list.bits().into(), written_ms);
    record
}

/// Whether the cluster can have written a [`STANDALONE_KEY`].
pub fn may_have_key(document: &RingDocument) -> bool {
    document.has_standalone_databases()
        && document.initial_version < Some(Feature::SettingsRecord.version())
}
