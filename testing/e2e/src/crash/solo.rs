//! Shell. Runs a single shard that owns the whole ring, with one writer.

use std::path::Path;
use std::rc::Rc;
use std::time::Instant;

use anyhow::ensure;

use super::coordinator::Coordinator;
use super::oracle::State;
use super::writer::{Shared, Writer, states};
use crate::random::Random;
use crate::resp::Client;
use crate::shard::ShardProcess;

/// Number of keys that the writer uses.
const KEYS: u32 = 24;
/// Size of a filler value.
const FILLER_BYTES: u32 = 64 << 10;

/// A single shard with its coordinator and writer.
pub(super) struct Solo {
    pub(super) shard: ShardProcess,
    pub(super) coordinator: Coordinator,
    pub(super) writer: Writer,
    /// Whether the ring has been bootstrapped.
    pub(super) is_created: bool,
    shared: Shared,
}

impl Solo {
    /// Prepares a shard without starting it. The writer's seed is fixed, so runs are repeatable.
    pub(super) async fn prepare(directory: &Path, data: &Path) -> anyhow::Result<Self> {
        let coordinator = Coordinator::start().await?;
        let (log, address) = (directory.join("kv-0.log"), coordinator.address.clone());
        let shard =
            ShardProcess::prepare("kv-0".to_owned(), data.to_owned(), log, address, "always")?;
        let addresses = vec![shard.resp.clone()];
        let shared = Shared { addresses, started: Instant::now(), stop: Rc::default() };
        let writer = Writer::new(0, KEYS, 1);
        Ok(Self { shard, coordinator, writer, is_created: false, shared })
    }

    /// Takes over the ring and write history of a killed shard, to run on a copy of its data.
    pub(super) fn resume_from(&mut self, other: &Self) {
        self.coordinator.adopt(&other.coordinator);
        self.writer = other.writer.clone();
        self.shared.started = other.shared.started;
        self.is_created = other.is_created;
    }

    /// Starts the shard on a new directory and bootstraps its ring.
    pub(super) async fn create(&mut self) -> anyhow::Result<()> {
        self.shard.start()?;
        self.coordinator.bootstrap(&mut [&mut self.shard]).await?;
        self.is_created = true;
        Ok(())
    }

    /// Sends up to `count` commands. Returns `false` if the shard stops replying.
    pub(super) async fn write(&mut self, count: u32) -> anyhow::Result<bool> {
        self.writer.write(count, &self.shared).await
    }

    /// Writes `n_bytes` of unchecked filler, interleaved with the writer's commands so that small
    /// records lie between the large ones.
    pub(super) async fn fill(&mut self, n_bytes: u32) -> anyhow::Result<()> {
        let mut client = Client::connect(&self.shard.resp).await?;
        let mut random = Random::new(1);
        for number in 0..n_bytes / FILLER_BYTES {
            let value = random.bytes(FILLER_BYTES as usize);
            let reply = client.call(&[b"SET", format!("f:{number}").as_bytes(), &value]).await?;
            ensure!(reply.text() == "OK", "SET: {}", reply.text());
            ensure!(self.write(1).await?, "the shard stopped replying");
        }
        Ok(())
    }

    /// Reads the state or error reply of every key. Returns `None` if the shard exits meanwhile.
    pub(super) async fn read(&self) -> Option<Vec<(String, Result<State, String>)>> {
        let mut client = Client::connect(&self.shard.resp).await.ok()?;
        let keys: Vec<String> = self.writer.oracle.keys().map(ToOwned::to_owned).collect();
        let states = states(&mut client, &keys).await.ok()?;
        Some(keys.into_iter().zip(states).collect())
    }
}
