//! Shell. Fills a cluster with data that does not compress.

use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;

use anyhow::ensure;
use e2e::scenario;
use serde_json::Value;

use super::cluster::Cluster;

/// The size of each value.
const VALUE_BYTES: u64 = 256 << 10;

impl Cluster {
    /// Writes a quarter of a mebibyte to each of the keys `<prefix><number>`. It uses the Service's
    /// address, which only the test cluster makes reachable, because port forwarding is slow.
    pub(crate) fn fill(&self, prefix: &str, numbers: Range<u32>) -> anyhow::Result<()> {
        self.fill_database(0, prefix, numbers)
    }

    /// Like [`Self::fill`], in any database.
    pub(crate) fn fill_database(
        &self,
        database: u8,
        prefix: &str,
        numbers: Range<u32>,
    ) -> anyhow::Result<()> {
        let hasher = RandomState::new();
        let value: Vec<u8> =
            (0..VALUE_BYTES / 8).flat_map(|it| hasher.hash_one(it).to_le_bytes()).collect();
        let address = self.router_address()?;
        let access = self.access()?;
        scenario(async {
            let mut client = access.connect(&address).await?;
            client.require(&format!("SELECT {database}"), "OK").await?;
            for key in numbers.map(|number| format!("{prefix}{number}")) {
                let reply = client.call(&[b"SET", key.as_bytes(), &value]).await?.text();
                ensure!(reply == "OK", "SET {key}: {reply}");
            }
            Ok(())
        })
    }

    /// The share of the fullest volume that is not left for data, as a router reports it.
    pub(crate) fn disk_used_share(&self) -> anyhow::Result<f64> {
        let used_share = |shard: &Value| {
            let usage = &shard["usage"];
            Some(1.0 - usage["disk_free_bytes"].as_f64()? / usage["disk_bytes"].as_f64()?)
        };
        let fullest = |status: &Value| {
            status["servers"].as_array()?.iter().filter_map(used_share).reduce(f64::max)
        };
        let status =
            self.wait_response("/status", "the usage is known", |it| fullest(it).is_some())?;
        Ok(fullest(&status).unwrap_or_default())
    }
}
