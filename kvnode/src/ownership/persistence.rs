//! Shell. Persists a shard's decisions (its owned ranges and handoffs) as JSON in the store's WAL,
//! so that they never reach the disk before the records they depend on.

use std::path::Path;

use bytes::Bytes;
use engine::format::{self, Generation};
use handoff::{ClusterId, Decisions, Incarnation, Shard};
use ring::{ClusterVersion, Feature, RingDocument};
use shell::rng::Rng;
use store::{MetaKey, Store, StoreError};

use super::legacy_files;
use super::volume::VolumeError;

/// The JSON is wrapped in an object that names the cluster version. Older releases cannot parse
/// that, so they cannot serve the shard even from a store whose format they know, such as one that
/// a new replica has received as a snapshot. These are the wrappers up to version 0.3.
const NAMED_WRAPPERS: [(ClusterVersion, &str); 5] = [
    (ClusterVersion::V0_2, r#"{"with_collections":"#),
    (ClusterVersion::from_number(7), r#"{"with_summaries":"#),
    (ClusterVersion::from_number(9), r#"{"with_transactions":"#),
    (ClusterVersion::from_number(11), r#"{"with_redis_7_4":"#),
    (ClusterVersion::V0_3, r#"{"with_chosen_tokens":"#),
];
/// The text before the number in the wrapper of every later version.
const BEFORE_NUMBER: &str = r#"{"version":"#;
const AFTER_NUMBER: &str = r#","decisions":"#;
const WRAPPER_SUFFIX: &str = "}";

/// Loads the decisions, or creates a new incarnation if the directory is unused. The caller must
/// hold the directory's lock.
///
/// # Errors
/// Fails if the directory belongs to another shard or cluster, needs a later release, is damaged or
/// has lost data.
pub(crate) fn open(
    dir: &Path,
    cluster: ClusterId,
    name: &str,
    store: &Store,
    rng: &dyn Rng,
) -> Result<Decisions, VolumeError> {
    let damaged = |error: StoreError| VolumeError::Damaged {
        path: dir.to_owned(),
        detail: error.to_string(),
    };
    let stored = store.get_meta(MetaKey::Decisions).map_err(damaged)?;
    let version = strip_wrapper(&stored.unwrap_or_default()).0;
    if version > ClusterVersion::NEWEST {
        return Err(VolumeError::NewerVersion { path: dir.to_owned(), version });
    }
    if let Some(decisions) = read(store).map_err(damaged)? {
        check_owner(dir, &decisions, cluster, name)?;
        legacy_files::remove(dir)?;
        return Ok(decisions);
    }
    let mut decisions = if let Some(legacy) = legacy_files::read(dir, store)? {
        check_owner(dir, &legacy, cluster, name)?;
        legacy
    } else {
        let shard = Shard { name: name.into(), incarnation: Incarnation(rng.next_u128()) };
        Decisions::new(cluster, shard)
    };
    write(store, &decisions).map_err(damaged)?;
    decisions.take_changed();
    legacy_files::remove(dir)?;
    Ok(decisions)
}

/// Returns the latest decisions, or `None` if none have been written.
pub(crate) fn read(store: &Store) -> Result<Option<Decisions>, StoreError> {
    let Some(json) = store.get_meta(MetaKey::Decisions)? else { return Ok(None) };
    let decisions = serde_json::from_slice(strip_wrapper(&json).1);
    decisions.map(Some).map_err(|error| StoreError::Corrupt(format!("the decisions: {error}")))
}

/// Returns the cluster version that the shard has recorded, or the first if that is unreadable.
pub(crate) fn stored_version(store: &Store) -> ClusterVersion {
    strip_wrapper(&store.get_meta(MetaKey::Decisions).ok().flatten().unwrap_or_default()).0
}

/// Persists the decisions and everything the store committed before them. Blocks.
pub(crate) fn write(store: &Store, decisions: &Decisions) -> Result<(), StoreError> {
    let json = serde_json::to_string(decisions).map_err(std::io::Error::from)?;
    let version = decisions.ring().map(RingDocument::version).unwrap_or_default();
    store.put_meta(MetaKey::Decisions, wrap(version, json).into())
}

/// Raises the format of the store in `dir` as far as its `stored` decisions allow, so that older
/// releases refuse it at startup. Returns whether it is now the newest. Blocks.
pub(crate) fn raise_format(dir: &Path, stored: Result<Option<Bytes>, StoreError>) -> bool {
    let generation = generation_of(strip_wrapper(&stored.ok().flatten().unwrap_or_default()).0);
    generation > Generation::Plain
        && format::raise(dir, generation)
            .inspect_err(|error| tracing::warn!(%error, "cannot raise the store's format"))
            .is_ok_and(|()| generation == Generation::NEWEST)
}

const fn generation_of(version: ClusterVersion) -> Generation {
    match version.number() {
        _ if version.allows(Feature::CompressedLog) => Generation::CompressedLog,
        16.. => Generation::Compressed,
        7.. => Generation::Summaries,
        5.. => Generation::Collections,
        _ => Generation::Plain,
    }
}

fn wrap(version: ClusterVersion, json: String) -> String {
    let prefix = match NAMED_WRAPPERS.iter().find(|(named, _)| *named == version) {
        Some((_, prefix)) => (*prefix).to_owned(),
        None if version == ClusterVersion::V0_1 => return json,
        None => format!("{BEFORE_NUMBER}{}{AFTER_NUMBER}", version.number()),
    };
    prefix + &json + WRAPPER_SUFFIX
}

/// Returns the cluster version of stored decisions, and their JSON.
fn strip_wrapper(stored: &[u8]) -> (ClusterVersion, &[u8]) {
    let wrapped = str::from_utf8(stored).ok().and_then(parse_wrapper);
    wrapped.map_or((ClusterVersion::V0_1, stored), |(version, json)| (version, json.as_bytes()))
}

fn parse_wrapper(stored: &str) -> Option<(ClusterVersion, &str)> {
    let text = stored.strip_suffix(WRAPPER_SUFFIX)?;
    if let Some(numbered) = text.strip_prefix(BEFORE_NUMBER) {
        let (number, json) = numbered.split_once(AFTER_NUMBER)?;
        return Some((ClusterVersion::from_number(number.parse().ok()?), json));
    }
    NAMED_WRAPPERS.iter().find_map(|(version, prefix)| Some((*version, text.strip_prefix(prefix)?)))
}

fn check_owner(
    dir: &Path,
    decisions: &Decisions,
    cluster: ClusterId,
    name: &str,
) -> Result<(), VolumeError> {
    let path = dir.to_owned();
    let found = decisions.cluster();
    if found != cluster {
        return Err(VolumeError::OtherCluster { path, found, expected: cluster });
    }
    let found = &decisions.shard().name;
    if found != name {
        let (found, expected) = (found.clone(), name.to_owned());
        return Err(VolumeError::OtherShard { path, found, expected });
    }
    Ok(())
}
