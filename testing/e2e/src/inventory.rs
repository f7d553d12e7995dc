//! Shell. Compares the keys on each shard's disk with the placement computed from the ring.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ring::{Point, RangeMap, RangeSet, Ring, RingDocument};
use shard_api::{Count, CountRequest};

use crate::cluster::LocalCluster;
use crate::history::register_names;
use crate::resp::{Client, Reply};
use crate::status::Status;
use crate::{http, wait};

/// Timeout for a source to delete the data that it handed off.
const DELETE_TIMEOUT: Duration = Duration::from_secs(60);

/// Computes the owner of each range from a ring document.
///
/// # Errors
/// Fails if the document is invalid.
pub fn assignment(document: &RingDocument) -> anyhow::Result<RangeMap<String>> {
    Ok(Ring::from_document(document).context("the ring document is not valid")?.assignment())
}

/// Groups `keys` by the shard that should hold them.
#[must_use]
pub fn expected_keys(
    owners: &RangeMap<String>,
    keys: impl Iterator<Item = String>,
) -> BTreeMap<String, BTreeSet<String>> {
    let mut expected: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (_, owner) in owners.iter() {
        expected.entry(owner.clone()).or_default();
    }
    for key in keys {
        if let Some(owner) = owners.get(Point::of(key.as_bytes())) {
            expected.entry(owner.clone()).or_default().insert(key);
        }
    }
    expected
}

/// Counts the registers among the first `keys` that change owner, by old and new owner.
#[must_use]
pub fn keys_that_move(
    before: &RangeMap<String>,
    after: &RangeMap<String>,
    keys: u32,
) -> BTreeMap<(String, String), u64> {
    let mut moved = BTreeMap::new();
    for key in register_names(keys) {
        let point = Point::of(key.as_bytes());
        if let (Some(from), Some(to)) = (before.get(point), after.get(point))
            && from != to
        {
            *moved.entry((from.clone(), to.clone())).or_default() += 1;
        }
    }
    moved
}

const CANCELLED: &str = "cancelled";

/// The keys moved in the last rebalance, by source and target, as counted by the targets. Cancelled
/// handoffs are excluded, because another handoff sends their keys again.
#[must_use]
pub fn keys_moved(status: &Status) -> BTreeMap<(String, String), u64> {
    let mut moved = BTreeMap::new();
    let handoffs = status.last_rebalance.iter().flat_map(|change| &change.handoffs);
    let moving = handoffs.filter(|handoff| handoff.state != CANCELLED && handoff.keys_moved > 0);
    for handoff in moving {
        let pair = (handoff.source.clone(), handoff.target.clone());
        *moved.entry(pair).or_default() += handoff.keys_moved;
    }
    moved
}

/// Checks that each of `keys` is on its owner's disk only, and that no disk holds anything else.
///
/// Retries for a while, because a source deletes handed-off data in the background.
///
/// # Errors
/// Reports a shard with missing or unexpected keys.
pub async fn require_exact_placement(
    cluster: &LocalCluster,
    keys: BTreeSet<String>,
) -> anyhow::Result<()> {
    require_placement_beside(cluster, keys, 0).await
}

/// Like [`require_exact_placement`], for a cluster that also holds this many hidden keys.
pub(crate) async fn require_placement_beside(
    cluster: &LocalCluster,
    keys: BTreeSet<String>,
    n_hidden: u64,
) -> anyhow::Result<()> {
    wait::until("every disk holds its own keys and no others", DELETE_TIMEOUT, async || {
        // Cached scripts are stored as records too.
        cluster.client().await?.words("SCRIPT FLUSH").await?;
        compare_placement(cluster, keys.clone(), n_hidden).await
    })
    .await
}

/// Like [`require_exact_placement`], but without retrying. Checks each shard's record count for its
/// whole disk, and then the keys that it lists.
///
/// # Errors
/// Reports a shard with missing or unexpected keys.
pub async fn require_placement_now(
    cluster: &LocalCluster,
    keys: BTreeSet<String>,
) -> anyhow::Result<()> {
    compare_placement(cluster, keys, 0).await
}

async fn compare_placement(
    cluster: &LocalCluster,
    keys: BTreeSet<String>,
    mut n_hidden: u64,
) -> anyhow::Result<()> {
    let membership = cluster.membership().await?;
    let owners = assignment(&membership.document)?;
    let expected = expected_keys(&owners, keys.into_iter());
    ensure!(
        membership.shards.keys().eq(expected.keys()),
        "shards {:?}, owners {:?}",
        membership.shards.keys(),
        expected.keys()
    );
    for (name, addresses) in &membership.shards {
        let expected = expected.get(name).context("unknown shard")?;
        let count = count(&addresses.http).await?;
        let (keys, records) = (count.keys, count.records);
        ensure!(
            keys == expected.len() as u64 && records <= keys + n_hidden,
            "{name} holds {keys} keys in {records} records, expected {}",
            expected.len()
        );
        n_hidden -= records - keys;
        let mut client = Client::connect(&addresses.resp).await.with_context(|| name.clone())?;
        let found = list(&mut client, &owners, name).await.with_context(|| name.clone())?;
        ensure!(
            found == *expected,
            "{name} has {} unexpected keys and lacks {}",
            found.difference(expected).count(),
            expected.difference(&found).count()
        );
    }
    Ok(())
}

/// Counts everything on a shard's disk, including ranges that the shard does not own.
///
/// # Errors
/// Fails if the request fails.
pub async fn count(http: &str) -> anyhow::Result<Count> {
    let request = CountRequest { ranges: RangeSet::full(), records_max: None };
    http::post(http, "/admin/v1/count", &request).await?.json()
}

/// Lists the keys in the ranges of the shard `name`, with the requests that routers send.
///
/// # Errors
/// Fails if the connection breaks, or the shard refuses one of its ranges.
pub async fn list(
    client: &mut Client,
    owners: &RangeMap<String>,
    name: &str,
) -> anyhow::Result<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    for (range, _) in owners.iter().filter(|(_, owner)| *owner == name) {
        let mut from = Some(range.start());
        while let Some(start) = from {
            let points = [start, range.last()].map(Point::to_be_bytes).concat();
            let reply = client.call(&[b"RINGKV.LIST", &points, b"1000", b"1000"]).await?;
            let [next, found, ..] = reply.items() else { bail!("RINGKV.LIST: {reply:?}") };
            keys.extend(found.items().iter().map(Reply::text));
            from = next.bytes().map(|_| next.text().parse()).transpose()?;
            ensure!(from != Some(start), "RINGKV.LIST makes no progress at {start}");
        }
    }
    Ok(keys)
}

/// Returns every key that SCAN finds at a router.
///
/// # Errors
/// Fails on a connection error or if the scan does not terminate.
pub async fn scan(resp: &str) -> anyhow::Result<BTreeSet<String>> {
    let found = Client::connect(resp).await?.scan(&["COUNT", "1000"]).await?;
    Ok(found.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect())
}
