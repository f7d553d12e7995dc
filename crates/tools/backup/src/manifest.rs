//! Pure. The manifest, which lists the chunks of a backup and makes it complete.
//!
//! The file is one line of JSON. Its last field, `sha256`, is the checksum of all text before it.
//! In an encrypted backup, the field before that is `hmac`, which likewise covers all earlier text.

use std::collections::BTreeSet;

use bulk::{DatabaseMap, Page};
use rdb::{Item, Part, Value};
use ring::{DatabaseSet, Point, RingRange};
use router_protocol::settings::{DOCUMENTS, NOTIFICATIONS, SETTINGS, STANDALONE, Values};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shard_api::AcceptedLoss;

use crate::census::{Cohort, MAX_COHORTS};
use crate::crypto::{Cipher, Hex256, Key};
use crate::error::{Defect, Error};
use crate::layout::{BackupPath, chunk_name, is_cluster_id};
use crate::lineage::{Lineage, Restoration};

/// The format of a backup that has only strings and small hashes, which every release restores.
pub(crate) const BASIC_FORMAT: u64 = 1;
/// Adds the other types, and collections in parts.
const COLLECTIONS_FORMAT: u64 = 2;
/// Adds hashes with field TTLs, and libraries of functions.
const FIELD_TTL_FORMAT: u64 = 3;
/// Adds JSON documents.
const DOCUMENTS_FORMAT: u64 = 4;
/// The newest format.
pub(crate) const FORMAT: u64 = DOCUMENTS_FORMAT;
/// Enough for 2.5 TiB of keys and values.
pub(crate) const MAX_CHUNKS: usize = 350_000;
pub(crate) const MAX_MANIFEST_BYTES: u64 = 64 << 20;
/// Applies both before and after compression. It leaves room for a value of 255 MiB, which is the
/// largest that a cluster can be configured to accept.
pub(crate) const MAX_CHUNK_BYTES: u64 = 288 << 20;
/// The name to which the encryption of [`Manifest::users`] is bound. No chunk has it.
pub(crate) const USERS: &str = "users";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub(crate) format: u64,
    #[serde(flatten)]
    pub(crate) path: BackupPath,
    pub(crate) cluster_name: Option<String>,
    pub(crate) lineage: Option<Lineage>,
    #[serde(default, skip_serializing_if = "DatabaseSet::is_empty")]
    pub(crate) colocated_databases: DatabaseSet,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) during_import: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) database_keys: Vec<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cohorts: Option<Vec<Cohort>>,
    /// Release 0.3.0 and earlier record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) settings: Option<Settings>,
    /// The accepted losses. Release 0.5.0 and earlier record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) losses: Option<Vec<AcceptedLoss>>,
    /// The record of the stored users, encrypted if the chunks are, in base64. Release 0.6.0 and
    /// earlier record none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) users: Option<String>,
    pub(crate) encryption: Option<Encryption>,
    pub(crate) shards: Vec<Shard>,
}

/// The settings that CONFIG SET changes. Those that release 0.5.0 restores have fields of their
/// own, with the value in database 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) standalone_databases: DatabaseSet,
    pub(crate) notify_keyspace_events: String,
    /// Release 0.4.0 records none, and has no JSON commands.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) json_documents: bool,
    /// The other settings unless they are unset, and the databases that differ from database 0.
    #[serde(default, skip_serializing_if = "Values::is_empty")]
    pub(crate) others: Values,
}

impl From<Values> for Settings {
    fn from(mut values: Values) -> Self {
        let standalone = values.get(&STANDALONE, 0).unwrap_or(STANDALONE.off);
        let documents = values.get(&DOCUMENTS, 0).unwrap_or(DOCUMENTS.off);
        let notify_keyspace_events = values.0.remove(NOTIFICATIONS.name).unwrap_or_default();
        for setting in SETTINGS {
            let is_unset = setting.default.is_none() && values.get(setting, 0) == Some(setting.off);
            if is_unset || [&STANDALONE, &DOCUMENTS].contains(&setting) {
                values.0.remove(setting.name);
            }
        }
        Self {
            standalone_databases: DatabaseSet::from_bits(standalone as u16),
            notify_keyspace_events,
            json_documents: documents != DOCUMENTS.off,
            others: values,
        }
    }
}

impl Settings {
    /// The values that a restore copies, which are all but the standalone databases.
    pub(crate) fn into_values(self) -> Values {
        let mut values = self.others;
        values.insert(&DOCUMENTS, self.json_documents.into());
        values.0.insert(NOTIFICATIONS.name.to_owned(), self.notify_keyspace_events);
        values
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Encryption {
    pub(crate) key_fingerprint: String,
    pub(crate) salt: Hex256,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shard {
    pub(crate) name: String,
    /// The ranges that the shard owned at the time of the snapshot.
    pub(crate) ranges: Vec<RingRange>,
    /// In point order. A chunk's position is the number in its file name.
    pub(crate) chunks: Vec<Chunk>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chunk {
    /// The chunk has the shard's records after those of the previous chunk, up to this point.
    pub(crate) last: Point,
    /// Whether the key at that point has further parts in the next chunk.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) continues: bool,
    pub(crate) keys: u64,
    /// The size of the RDB file.
    pub(crate) rdb_bytes: u64,
    /// The size of the stored file, after compression and encryption.
    pub(crate) bytes: u64,
    /// The checksum of the stored file.
    pub(crate) sha256: Hex256,
}

/// What a complete backup contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// `NAMESPACE/NAME` for a cluster on Kubernetes.
    pub cluster_name: Option<String>,
    /// Where the data comes from. Earlier releases did not record that.
    pub lineage: Option<Lineage>,
    /// The losses that the cluster had accepted, if they were recorded.
    pub losses: Option<Vec<AcceptedLoss>>,
    /// The databases that are known to have been colocated.
    pub colocated_databases: DatabaseSet,
    /// Whether an import into the cluster was unfinished.
    pub during_import: bool,
    /// The number of keys, without scripts.
    pub keys: u64,
    /// The number of keys in each database. Empty unless they were counted while verifying.
    pub database_keys: Vec<u64>,
    /// The keys by database and TTL, if they were counted that way while verifying.
    pub cohorts: Option<Vec<Cohort>>,
    /// The stored size of all chunks.
    pub bytes: u64,
    /// The number of chunks.
    pub chunks: u64,
    /// Whether reading the backup requires a key.
    pub encrypted: bool,
    /// Whether this stands for a restore point, whose counts and sizes are unknown.
    pub is_uncounted: bool,
}

impl Summary {
    /// The ID of the lineage, if one was recorded.
    pub fn lineage_id(&self) -> Option<&str> {
        self.lineage.as_ref().map(|lineage| lineage.id.as_str())
    }

    /// The last restore into the cluster before this backup, if one was recorded.
    pub fn restoration(&self) -> Option<Restoration> {
        self.lineage.as_ref()?.restored
    }
}

impl Manifest {
    /// Returns the contents of the manifest file.
    pub(crate) fn encode(&self, cipher: Option<&Cipher>) -> Result<Vec<u8>, Error> {
        seal(self, cipher)
    }

    /// Parses and validates a manifest file, without authenticating it.
    pub(crate) fn decode(file: &[u8]) -> Result<Self, Defect> {
        let manifest: Self = unseal(file, FORMAT)?;
        manifest.check_shards().and(manifest.check_chunks()).map_err(Defect::corrupt)?;
        Ok(manifest)
    }

    /// Checks that `key` wrote `file`, from which this manifest was decoded. Returns the cipher for
    /// the chunks, if they are encrypted.
    pub(crate) fn authenticate(
        &self,
        file: &[u8],
        key: Option<&Key>,
    ) -> Result<Option<Cipher>, Defect> {
        authenticate(self.encryption.as_ref(), file, key)
    }

    /// Checks the names that become paths, and that the shards cover the ring exactly once.
    pub(crate) fn check_shards(&self) -> Result<(), &'static str> {
        if !is_cluster_id(&self.path.cluster_id) {
            return Err("the cluster ID is invalid");
        }
        let mut names = BTreeSet::new();
        if !self
            .shards
            .iter()
            .all(|shard| ring::is_valid_name(&shard.name) && names.insert(&shard.name))
        {
            return Err("a shard name is invalid or repeated");
        }
        let mut ranges: Vec<&RingRange> =
            self.shards.iter().flat_map(|shard| &shard.ranges).collect();
        ranges.sort_unstable();
        let end = ranges.iter().try_fold(Some(Point::MIN), |next, range| {
            (next == Some(range.start())).then(|| range.last().next())
        });
        if end == Some(None) {
            Ok(())
        } else {
            Err("the shards do not cover the ring exactly once")
        }
    }

    fn check_chunks(&self) -> Result<(), &'static str> {
        for Shard { chunks, .. } in &self.shards {
            // A chunk that continues sorts before the one that completes its point.
            let end = |chunk: &Chunk| (chunk.last, !chunk.continues);
            let is_ordered = chunks.is_sorted_by(|one, next| {
                end(one) < end(next) || one.continues && one.last == next.last
            });
            if !is_ordered || chunks.last().map(end) != Some((Point::MAX, true)) {
                return Err("the chunks of a shard do not cover its ranges");
            }
            if chunks
                .iter()
                .any(|chunk| chunk.bytes.max(chunk.rdb_bytes).max(chunk.keys) > MAX_CHUNK_BYTES)
            {
                return Err("a chunk is too large");
            }
        }
        Ok(())
    }

    /// Drops all shards but one. The result is for reading chunks, and must not be stored.
    pub(crate) fn keep_shard(&mut self, name: &str) -> Result<(), Error> {
        if !self.shards.iter().any(|shard| shard.name == name) {
            let names = Vec::from_iter(self.shards.iter().map(|shard| shard.name.as_str()));
            return Err(Error::Usage(format!(
                "--shard: {} has no shard {name:?}; choose one of {}",
                self.path.id,
                names.join(", ")
            )));
        }
        self.shards.retain(|shard| shard.name == name);
        Ok(())
    }

    /// All chunks with their file names.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = (String, Chunk)> {
        self.sequences().flatten()
    }

    /// Like [`Self::chunks`], but grouped so that no key spans two sequences. Shards take turns, so
    /// that a restore into a similar ring keeps all of them busy.
    pub(crate) fn sequences(&self) -> impl Iterator<Item = impl Iterator<Item = (String, Chunk)>> {
        let rounds = self.shards.iter().map(|shard| shard.chunks.len()).max().unwrap_or(0);
        (0..rounds).flat_map(move |first| {
            self.shards.iter().filter_map(move |Shard { name, chunks, .. }| {
                let (before, rest) = chunks.split_at_checked(first)?;
                if before.last().is_some_and(|chunk| chunk.continues) {
                    return None;
                }
                let sequence = rest.split_inclusive(|chunk| !chunk.continues).next()?;
                Some((first..).zip(sequence).map(|(number, it)| (chunk_name(name, number), *it)))
            })
        })
    }

    /// Changes a cluster's standalone databases to those that the selected keys need. A client that
    /// finds a cluster keeps its keys in database 0, whichever it has asked for. The result may
    /// include database 0, which only `--discovery` can make standalone.
    pub(crate) fn standalone_databases(
        &self,
        current: DatabaseSet,
        selected: &DatabaseMap,
    ) -> DatabaseSet {
        let recorded = self.settings.as_ref().map(|it| it.standalone_databases).unwrap_or_default();
        let kept = if selected.target(0) == Some(0) { current & recorded } else { current };
        let used =
            recorded.iter().filter(|it| self.database_keys.get(usize::from(*it)) != Some(&0));
        let targets = used.filter_map(|source| u8::try_from(selected.target(source.into())?).ok());
        kept | targets.collect()
    }

    pub(crate) fn summary(&self) -> Summary {
        let chunks = || self.shards.iter().flat_map(|shard| &shard.chunks);
        Summary {
            cluster_name: self.cluster_name.clone(),
            lineage: self.lineage.clone(),
            losses: self.losses.clone(),
            colocated_databases: self.colocated_databases,
            during_import: self.during_import,
            database_keys: self
                .database_keys
                .iter()
                .copied()
                .take(DatabaseSet::CAPACITY.into())
                .collect(),
            cohorts: self.cohorts.clone().filter(|cohorts| cohorts.len() <= MAX_COHORTS),
            keys: chunks().map(|chunk| chunk.keys).sum(),
            bytes: chunks().map(|chunk| chunk.bytes).sum(),
            chunks: chunks().count() as u64,
            encrypted: self.encryption.is_some(),
            is_uncounted: false,
        }
    }
}

/// The lowest format of a backup that has this page.
pub(crate) fn format_of(page: &Page) -> u64 {
    let format_of_item = |item: Item| match item {
        Item::Entry(entry) | Item::Part(Part { entry, .. }) => match entry.value {
            Value::String(_) | Value::Hash(_) => BASIC_FORMAT,
            Value::List(_) | Value::Set(_) | Value::SortedSet(_) | Value::Stream(_) => {
                COLLECTIONS_FORMAT
            }
            Value::ExpiringHash(_) => FIELD_TTL_FORMAT,
            Value::Json(_) => DOCUMENTS_FORMAT,
        },
        Item::Library(_) => FIELD_TTL_FORMAT,
        Item::Script(_) | Item::Skipped(_) => BASIC_FORMAT,
    };
    let lowest = if page.has_collections { COLLECTIONS_FORMAT } else { BASIC_FORMAT };
    page.items().flatten().map(format_of_item).fold(lowest, u64::max)
}

/// Encodes an object with a checksum and, given a cipher, with an HMAC.
pub(crate) fn seal(manifest: &impl Serialize, cipher: Option<&Cipher>) -> Result<Vec<u8>, Error> {
    let mut text =
        serde_json::to_vec(manifest).map_err(|error| Error::Internal(error.to_string()))?;
    text.pop();
    if let Some(cipher) = cipher {
        text.extend(field("hmac", cipher.sign(&text)).bytes());
    }
    let text = with_checksum(text);
    if text.len() as u64 > MAX_MANIFEST_BYTES {
        return Err(Error::TooLarge("the number of chunks"));
    }
    Ok(text)
}

/// Parses the output of [`seal`], and checks its format and its checksum.
pub(crate) fn unseal<T: DeserializeOwned>(file: &[u8], max_format: u64) -> Result<T, Defect> {
    #[derive(Deserialize)]
    struct Header {
        format: u64,
    }
    // The format comes first, because a later one may have another kind of checksum.
    match serde_json::from_slice(file).map_err(Defect::corrupt)? {
        Header { format: 0 } => return Err(Defect::corrupt("it has no valid format number")),
        Header { format } if format <= max_format => {}
        Header { format } => return Err(Defect::NewerFormat(format)),
    }
    without_checksum(file)?;
    serde_json::from_slice(file).map_err(Defect::corrupt)
}

/// Checks that `key` has sealed a file that claims this encryption, and returns its cipher.
pub(crate) fn authenticate(
    encryption: Option<&Encryption>,
    file: &[u8],
    key: Option<&Key>,
) -> Result<Option<Cipher>, Defect> {
    let Some(Encryption { key_fingerprint: needed, salt }) = encryption.cloned() else {
        return if key.is_some() { Err(Defect::NotEncrypted) } else { Ok(None) };
    };
    let Some(key) = key else { return Err(Defect::KeyRequired(needed)) };
    if key.fingerprint() != needed {
        return Err(Defect::WrongKey { needed, given: key.fingerprint() });
    }
    let cipher = Cipher::derive(key, salt);
    match split_field(without_checksum(file)?, "hmac") {
        Some((text, tag)) if cipher.has_signed(text, tag) => Ok(Some(cipher)),
        _ => Err(Defect::corrupt("it was changed by someone without the key")),
    }
}

fn field(name: &str, value: Hex256) -> String {
    format!(",\"{name}\":\"{value}\"")
}

/// Splits text that ends with a [`field`] into the earlier text and the field's value.
fn split_field<'a>(text: &'a [u8], name: &str) -> Option<(&'a [u8], Hex256)> {
    let (text, digits) = text.strip_suffix(b"\"")?.split_last_chunk::<{ Hex256::DIGITS }>()?;
    text.strip_suffix(format!(",\"{name}\":\"").as_bytes()).zip(Hex256::parse(digits))
}

/// Appends the checksum and the closing brace to the fields of an object.
pub(crate) fn with_checksum(mut text: Vec<u8>) -> Vec<u8> {
    text.extend(field("sha256", Hex256::sha256(&text)).bytes());
    text.extend(b"}\n");
    text
}

/// Reverses [`with_checksum`], and verifies the checksum.
fn without_checksum(file: &[u8]) -> Result<&[u8], Defect> {
    let fields = file.trim_ascii_end().strip_suffix(b"}");
    match fields.and_then(|fields| split_field(fields, "sha256")) {
        Some((text, checksum)) if Hex256::sha256(text) == checksum => Ok(text),
        _ => Err(Defect::corrupt("its checksum does not match")),
    }
}

/// A fuzz target. It also tries the input with a valid checksum appended, to get past that check.
///
/// # Panics
/// An accepted manifest does not survive a round trip, or names a file outside its directory.
#[cfg(feature = "testing")]
pub fn fuzz_manifest(input: &[u8]) {
    for file in [input, &with_checksum(input.trim_ascii_end().to_vec())] {
        let Ok(manifest) = Manifest::decode(file) else { continue };
        assert!(manifest.chunks().all(|(name, _)| crate::layout::is_backup_file(&name)));
        assert_eq!(manifest.summary().chunks, manifest.chunks().count() as u64);
        let encoded = manifest.encode(None).expect("a small manifest");
        assert_eq!(Manifest::decode(&encoded), Ok(manifest));
    }
}

#[cfg(test)]
mod tests;
