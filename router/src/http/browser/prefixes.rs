//! Shell. `GET /keys/prefixes`: takes a sample of a database, and measures its keys.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::Uri;
use axum::response::Response;
use bytes::Bytes;
use futures_util::future::join_all;
use resp::commands::KeyPermission;
use ring::{Point, RingRange, SLOTS};
use serde_json::json;
use tokio::time::timeout;

use super::error::BrowseError;
use super::query::Query;
use super::reader::Reader;
use super::sample::{self, Sample};
use super::search::Search;
use super::{MAX_SIZES_AT_ONCE, data, measure, respond};
use crate::audit::Reason;
use crate::console::statistics;
use crate::http::access::refused;
use crate::http::routes::Permit;
use crate::http::{Api, HttpError};

pub(super) const PARAMETERS: [&str; 3] = ["database", "prefix", "delimiter"];
/// How long a shard may take to name its heavy slots.
const PROFILE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn get(
    State(api): State<Api>,
    Extension(permit): Extension<Permit>,
    uri: Uri,
) -> Result<Response, HttpError> {
    let query = Query::parse(uri.query(), &PARAMETERS)?;
    let prefix = query.bytes("prefix").unwrap_or_default();
    let delimiter = query.get("delimiter", "one byte", |it| <[u8; 1]>::try_from(it).ok())?;
    let [delimiter] = delimiter.unwrap_or(*b":");
    // The estimate rests on a sample of all keys.
    if !permit.confirm()?.rules().has_all_keys(query.database()?, KeyPermission::R) {
        let cause = "sizes by prefix need the right to read all keys";
        return Err(refused(cause, Reason::Key, Some("*".to_owned())));
    }
    let reader = Reader::open(&api, permit, query.database()?).await?;
    let search = Search::new(reader.hash, prefix, b"*");
    let mut sample = Sample::new(reader.hash, search.scope);
    while let Some(start) = sample.next_page() {
        let (reply, _account) = reader.call(search.command(start, sample::PAGE_KEYS, None)).await?;
        sample.add(search.parse(&reply)?);
        if !reader.has_spare_time() {
            break;
        }
    }
    if sample.may_miss_slots() {
        for slot in heavy_slots(&api, &reader).await {
            if !reader.has_spare_time() || !sample.has_room() {
                break;
            }
            let command = search.command(slot.start(), sample::PAGE_KEYS, None);
            sample.add_heavy(slot, search.parse(&reader.call(command).await?.0)?);
        }
    }
    let (stored, _) = statistics::totals(&api.statistics());
    let n_stored = stored.databases.get(&reader.hash.database).map_or(0, |(n_keys, _)| *n_keys);
    let mut estimate = sample.estimate(prefix.len(), delimiter, n_stored);
    for (name, n_bytes) in large_keys(&api, &reader, prefix, &sample).await? {
        estimate.add_large_key(&name, n_bytes, prefix.len(), delimiter);
    }
    let sizes = measure(&reader, &estimate.names_to_measure()).await?;
    estimate.rank(&sizes);
    let mut rows = Vec::new();
    for (prefix, group) in &estimate.prefixes {
        let n_bytes = group.n_bytes(&sizes);
        rows.push(
            json!({ "prefix": data::name(prefix), "keys": group.n_keys(), "bytes": n_bytes }),
        );
    }
    let may_miss_slots = prefix.is_empty() && !sample.is_complete() && !reader.hash.is_colocated();
    let n_unsampled = if may_miss_slots { estimate.n_unsampled(n_stored) } else { 0 };
    let stored_bytes =
        stored.database_bytes.get(&reader.hash.database).filter(|_| prefix.is_empty());
    let response = json!({
        "prefixes": rows,
        "other": { "keys": estimate.other.n_keys(), "bytes": estimate.other.n_bytes(&sizes) },
        "sampled_keys": sample.n_keys(),
        "complete": sample.is_complete(),
        "unsampled_keys": n_unsampled,
        "stored_bytes": stored_bytes,
    });
    Ok(respond(&api, &response))
}

/// The slots that stand out by their bytes, in any database. A shard that is slow is left out.
async fn heavy_slots(api: &Api, reader: &Reader) -> Vec<RingRange> {
    let addresses = reader.table.admin_addresses.values();
    let profiles = addresses.map(|it| timeout(PROFILE_TIMEOUT, api.0.shards.profile(it, false)));
    let profiles = join_all(profiles).await.into_iter().flatten().flatten();
    let mut slots = Vec::from_iter(profiles.flat_map(|profile| profile.bytes.slots));
    slots.retain(|(slot, _)| *slot < SLOTS);
    slots.sort_by(|one, other| other.1.total_cmp(&one.1));
    let heaviest = slots.into_iter().take(sample::MAX_HEAVY_SLOTS);
    heaviest.map(|(slot, _)| Point::of_slot(slot).slot()).collect()
}

/// The names and sizes of the largest keys with this prefix that the shards have listed.
async fn large_keys(
    api: &Api,
    reader: &Reader,
    prefix: &[u8],
    sample: &Sample,
) -> Result<Vec<(Bytes, u64)>, BrowseError> {
    let statistics = api.statistics();
    let mut listed = Vec::new();
    for key in statistics.values().flat_map(|shard| &shard.large_keys) {
        let name = Bytes::from(key.name.to_bytes());
        // A truncated name may be that of a sampled key, which must not count twice.
        let is_ambiguous = key.name.truncated && sample.has_name_with(&name);
        if key.name.database == reader.hash.database && name.starts_with(prefix) && !is_ambiguous {
            listed.push((name, key));
        }
    }
    listed.sort_by_key(|(_, key)| std::cmp::Reverse(key.bytes));
    listed.truncate(MAX_SIZES_AT_ONCE);
    // The lists lag behind, so a key may have shrunk or been deleted.
    let names: Vec<Bytes> = listed.iter().map(|(name, _)| name.clone()).collect();
    let sizes = measure(reader, &names).await?;
    let sized = listed.into_iter().filter_map(|(name, key)| {
        let n_bytes = if key.name.truncated { key.bytes } else { *sizes.get(&name)? };
        Some((name, n_bytes))
    });
    Ok(sized.collect())
}
