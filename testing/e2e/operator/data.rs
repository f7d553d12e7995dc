//! Shell. Writes and verifies test data. It connects directly to the shards, so no router is
//! needed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::inventory::{assignment, expected_keys, list};
use e2e::resp::Access;
use ring::{RangeMap, RingDocument};
use serde_json::Value;

use crate::workflow::ClusterState;

/// Number of keys in a cluster.
const KEYS: u32 = 300;
/// Number of keys that are overwritten before each case.
const KEYS_PER_ROUND: u32 = 30;
/// The RESP port of an unreplicated shard.
pub(crate) const RESP_PORT: u16 = 6400;
/// The RESP port of shard 0's replicas. Other shards add their ordinal to it.
pub(crate) const REPLICA_PORT: u16 = 7000;
/// How long the status may name a former leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// The acknowledged value of each key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Data {
    values: BTreeMap<String, String>,
    rounds: u32,
}

impl Data {
    /// Writes all keys on the first call, and a subset on later calls. A retry after a failure
    /// writes the same values again.
    pub(crate) async fn write(
        &mut self,
        cluster: &Value,
        addresses: &BTreeMap<String, String>,
        access: &Access,
    ) -> anyhow::Result<()> {
        let round = self.rounds;
        let count = if round == 0 { KEYS } else { KEYS_PER_ROUND };
        let keys = (0..count).map(|n| format!("key:{}", (round * KEYS_PER_ROUND + n) % KEYS));
        for (shard, keys) in owners(cluster, keys)? {
            let mut client = access.connect(&address(cluster, addresses, &shard)?).await?;
            for key in keys {
                let value = format!("value of round {round} of {key}");
                let reply = client.call(&[b"SET", key.as_bytes(), value.as_bytes()]).await?;
                ensure!(reply.text() == "OK", "SET at {shard}: {}", reply.text());
                self.values.insert(key, value);
            }
        }
        self.rounds += 1;
        Ok(())
    }

    /// Checks that each shard has exactly the keys that it owns, with their latest values.
    pub(crate) async fn require(
        &self,
        cluster: &Value,
        addresses: &BTreeMap<String, String>,
        access: &Access,
    ) -> anyhow::Result<()> {
        for (shard, expected) in owners(cluster, self.values.keys().cloned())? {
            let address = address(cluster, addresses, &shard)?;
            let mut client = access.connect(&address).await?;
            let found = list(&mut client, &ranges(cluster)?, &shard).await?;
            ensure!(
                found == expected,
                "{shard} has {} unexpected keys and is missing {} of {}",
                found.difference(&expected).count(),
                expected.difference(&found).count(),
                expected.len()
            );
            for key in &expected {
                let reply = client.call(&[b"GET", key.as_bytes()]).await?.text();
                let value = &self.values[key];
                ensure!(reply == *value, "{key} at {shard} is {reply}, not {value}");
            }
        }
        Ok(())
    }
}

/// Groups the keys by the shard that owns them.
fn owners(
    cluster: &Value,
    keys: impl Iterator<Item = String>,
) -> anyhow::Result<BTreeMap<String, BTreeSet<String>>> {
    Ok(expected_keys(&ranges(cluster)?, keys))
}

/// The shard that owns each range.
fn ranges(cluster: &Value) -> anyhow::Result<RangeMap<String>> {
    let ring = cluster["status"]["ring"].clone();
    let document: RingDocument = serde_json::from_value(ring).context("no ring document")?;
    assignment(&document)
}

/// How long to retry a failed write or check. Zero without replication, as no leader can change.
pub(crate) const fn retry_timeout(state: ClusterState) -> Duration {
    if matches!(state, ClusterState::Replicated(_)) { LEADER_TIMEOUT } else { Duration::ZERO }
}

/// The RESP address of a shard: its leader's pod if it is replicated, or else its own pod.
fn address(
    cluster: &Value,
    addresses: &BTreeMap<String, String>,
    shard: &str,
) -> anyhow::Result<String> {
    let mut shards = cluster["status"]["servers"].as_array().into_iter().flatten();
    let leader = shards.find(|one| one["name"] == shard).and_then(|one| one["leader"].as_str());
    let ordinal: u16 = shard.rsplit('-').next().unwrap_or_default().parse()?;
    let (pod, port) = leader.map_or((shard, RESP_PORT), |pod| (pod, REPLICA_PORT + ordinal));
    let address = addresses.get(pod).with_context(|| format!("{pod} is not running"))?;
    Ok(format!("{address}:{port}"))
}
