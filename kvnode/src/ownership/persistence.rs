//! Shell. Persists a shard's decisions (its owned ranges and handoffs) as JSON in the store's WAL,
//! so that they never reach the disk before the records they depend on.

use std::path::Path;

use bytes::Bytes;
use engine::format::{self, Generation};
use handoff::{ClusterId, Decisions, Incarnation, Shard};
use ring::RingDocument;
use shell::rng::Rng;
use store::{MetaKey, Store, StoreError};

use super::legacy_files;
use super::volume::VolumeError;

/// Once the ring allows a feature, the JSON is wrapped in an object that names it. Older releases
/// cannot parse that, so they cannot serve the shard even from a store whose format they know, such
/// as one that a new replica has received as a snapshot.
struct Wrapper {
    prefix: &'static [u8],
    applies: fn(&RingDocument) -> bool,
    generation: Generation,
}

/// Newest first. Features that only add records need no generation of their own.
const WRAPPERS: [Wrapper; 5] = [
    Wrapper {
        prefix: br#"{"with_chosen_tokens":"#,
        applies: RingDocument::supports_chosen_tokens,
        generation: Generation::Summaries,
    },
    Wrapper {
        prefix: br#"{"with_redis_7_4":"#,
        applies: RingDocument::supports_redis_7_4,
        generation: Generation::Summaries,
    },
    Wrapper {
        prefix: br#"{"with_transactions":"#,
        applies: RingDocument::supports_transactions,
        generation: Generation::Summaries,
    },
    Wrapper {
        prefix: br#"{"with_summaries":"#,
        applies: RingDocument::supports_store_format_13,
        generation: Generation::Summaries,
    },
    Wrapper {
        prefix: br#"{"with_collections":"#,
        applies: RingDocument::supports_collections,
        generation: Generation::Collections,
    },
];
const WRAPPER_SUFFIX: &[u8] = b"}";

/// Loads the decisions, or creates a new incarnation if the directory is unused. The caller must
/// hold the directory's lock.
///
/// # Errors
/// Fails if the directory belongs to another shard or cluster, is damaged or has lost data.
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

/// Persists the decisions and everything the store committed before them. Blocks.
pub(crate) fn write(store: &Store, decisions: &Decisions) -> Result<(), StoreError> {
    let mut json = serde_json::to_vec(decisions).map_err(std::io::Error::from)?;
    if let Some(wrapper) = WRAPPERS.iter().find(|it| decisions.ring().is_some_and(it.applies)) {
        json = [wrapper.prefix, &json, WRAPPER_SUFFIX].concat();
    }
    store.put_meta(MetaKey::Decisions, json.into())
}

/// Raises the format of the store in `dir` as far as its `stored` decisions allow, so that older
/// releases refuse it at startup. Returns whether it is now the newest. Blocks.
pub(crate) fn raise_format(dir: &Path, stored: Result<Option<Bytes>, StoreError>) -> bool {
    let generation = strip_wrapper(&stored.ok().flatten().unwrap_or_default()).0;
    generation > Generation::Plain
        && format::raise(dir, generation)
            .inspect_err(|error| tracing::warn!(%error, "cannot raise the store's format"))
            .is_ok_and(|()| generation == Generation::NEWEST)
}

/// Returns the generation that stored decisions allow, and their JSON.
fn strip_wrapper(stored: &[u8]) -> (Generation, &[u8]) {
    let wrapped = WRAPPERS.into_iter().find_map(|Wrapper { prefix, generation, .. }| {
        Some((generation, stored.strip_prefix(prefix)?.strip_suffix(WRAPPER_SUFFIX)?))
    });
    wrapped.unwrap_or((Generation::Plain, stored))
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
