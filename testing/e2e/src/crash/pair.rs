//! Shell. Runs two shards that share a ring, with the test acting as their coordinator.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use handoff::{HandoffId, HandoffTerms};
use ring::{Point, RangeSet, RingRange};
use shard_api::{Change, Peers, ShardState};

use super::coordinator::{Coordinator, TERM};
use super::invariants;
use crate::disk::PoweredDisk;
use crate::random::Random;
use crate::shard::ShardProcess;
use crate::{inventory, wait};

/// Timeout for unthrottled handoffs to finish and for leftover data to be deleted.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Limits the average number of ranges in a handoff. A single handoff may have more.
const MAX_RANGES: u32 = 6;

/// A shard and its dedicated disk, if it has one.
pub(super) struct Member {
    pub(super) shard: ShardProcess,
    pub(super) disk: Option<PoweredDisk>,
    /// The last state that the shard reported before it crashed.
    observed: Option<ShardState>,
}

pub(super) struct Pair {
    pub(super) processes: [Member; 2],
    coordinator: Coordinator,
    bytes_per_second: Option<u64>,
    n_handoffs: u128,
}

impl Pair {
    /// Starts both shards on new directories and bootstraps a ring.
    pub(super) async fn start(
        directory: &Path,
        durability: &'static str,
        disks: [Option<PoweredDisk>; 2],
    ) -> anyhow::Result<Self> {
        let coordinator = Coordinator::start().await?;
        let process = |name: &str, disk: Option<PoweredDisk>| {
            let own = directory.join(name);
            let data = disk.as_ref().map_or(own, |disk| disk.path().join("data"));
            let (log, address) = (directory.join(format!("{name}.log")), &coordinator.address);
            let shard =
                ShardProcess::prepare(name.to_owned(), data, log, address.clone(), durability)?;
            anyhow::Ok(Member { shard, disk, observed: None })
        };
        let [one, two] = disks;
        let processes = [process("kv-0", one)?, process("kv-1", two)?];
        let mut pair = Self { processes, coordinator, bytes_per_second: None, n_handoffs: 0 };
        let [one, two] = &mut pair.processes;
        one.shard.start()?;
        two.shard.start()?;
        pair.coordinator.bootstrap(&mut [&mut one.shard, &mut two.shard]).await?;
        pair.send_peers().await?;
        Ok(pair)
    }

    /// Commits the next ring epoch, which both shards persist with an fsync.
    pub(super) async fn next_ring(&mut self) -> anyhow::Result<()> {
        let [one, two] = &self.processes;
        self.coordinator.next_ring(&[&one.shard, &two.shard]).await
    }

    /// Sends both shards the peer addresses and the handoff rate limit.
    async fn send_peers(&self) -> anyhow::Result<()> {
        let at = |process: &Member| (process.shard.name.clone(), process.shard.peer.clone());
        let addresses: BTreeMap<String, String> = self.processes.iter().map(at).collect();
        let peers = Peers { addresses, max_bytes_per_second: self.bytes_per_second };
        for process in &self.processes {
            process.shard.change(TERM, Change::Peers(peers.clone())).await?;
        }
        Ok(())
    }

    /// Returns the RESP addresses.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.processes.iter().map(|process| process.shard.resp.clone()).collect()
    }

    /// Fetches the state of both shards.
    pub(super) async fn states(&self) -> anyhow::Result<[ShardState; 2]> {
        let [one, two] = &self.processes;
        Ok([one.shard.state().await?, two.shard.state().await?])
    }

    /// Starts a rate-limited handoff of random ranges from `source` to the other shard. Returns
    /// `false` if no range was selected.
    pub(super) async fn start_handoff(
        &mut self,
        source: usize,
        bytes_per_second: Option<u64>,
        random: &mut Random,
    ) -> anyhow::Result<bool> {
        self.bytes_per_second = bytes_per_second;
        self.send_peers().await?;
        let states = self.states().await?;
        let target = 1 - source;
        let (from, to) = (&states[source], &states[target]);
        let ranges = some_ranges(&from.owned.ranges(), random);
        if ranges.is_empty() {
            return Ok(false);
        }
        self.n_handoffs += 1;
        let id = HandoffId(u128::from(random.next()) << 64 | self.n_handoffs);
        let epoch = 1 + from.highest_epoch.max(to.highest_epoch);
        let terms = |peer: &ShardState| HandoffTerms {
            peer: peer.shard.clone(),
            ranges: ranges.clone(),
            epoch,
        };
        let receive = Change::Receive { id, terms: terms(from) };
        let give = Change::Give { id, terms: terms(to) };
        self.processes[target].shard.change(TERM, receive).await?;
        self.processes[source].shard.change(TERM, give).await?;
        Ok(true)
    }

    /// Records a shard's state for comparison after its crash. Returns its role and phase in each
    /// unfinished handoff.
    pub(super) async fn record_state(&mut self, index: usize) -> anyhow::Result<Vec<String>> {
        let process = &mut self.processes[index];
        let state = process.shard.state().await?;
        if let Some(earlier) = &process.observed {
            invariants::require_persisted(earlier, &state).map_err(|error| anyhow!(error))?;
        }
        let open = state.handoffs.iter().filter(|handoff| !handoff.finished);
        let sides = open.map(|handoff| format!("{:?} {:?}", handoff.role, handoff.phase)).collect();
        process.observed = Some(state);
        Ok(sides)
    }

    /// Restarts the given shards, waits until they serve, and checks that they lost no metadata.
    pub(super) async fn restart(&mut self, indices: &[usize]) -> anyhow::Result<()> {
        for index in indices {
            self.processes[*index].shard.start()?;
        }
        for index in indices {
            let process = &mut self.processes[*index];
            let state = process.shard.wait_admitted().await?;
            if let Some(before) = &process.observed {
                invariants::require_persisted(before, &state).map_err(|error| anyhow!(error))?;
            }
        }
        self.send_peers().await
    }

    /// Requires that no point is served by both shards. The two states are not read atomically, so
    /// only two violations in a row count.
    pub(super) async fn require_one_owner(&self) -> anyhow::Result<()> {
        let check = async || {
            let [one, two] = self.states().await?;
            anyhow::Ok(invariants::require_one_owner(&one, &two))
        };
        if check().await?.is_err() {
            check().await?.map_err(|error| anyhow!(error))?;
        }
        Ok(())
    }

    /// Waits until all handoffs have finished, every point has one owner, and the two disks
    /// together hold exactly `n_keys` keys and no other records.
    pub(super) async fn wait_settled(&mut self, n_keys: u64) -> anyhow::Result<()> {
        self.bytes_per_second = None;
        self.send_peers().await?;
        let settled = wait::until("the shards settle", SETTLE_TIMEOUT, async || {
            let [one, two] = self.states().await?;
            invariants::require_settled(&one, &two).map_err(|error| anyhow!(error))?;
            let mut sum = inventory::count(&self.processes[0].shard.http).await?;
            sum += inventory::count(&self.processes[1].shard.http).await?;
            ensure!((sum.keys, sum.records) == (n_keys, n_keys), "{sum:?}, not {n_keys} keys");
            anyhow::Ok(())
        });
        settled.await.with_context(|| self.outputs())
    }

    /// Returns the recent output of both shards.
    pub(super) fn outputs(&self) -> String {
        let output =
            |process: &Member| format!("--- {}:\n{}", process.shard.name, process.shard.output());
        self.processes.each_ref().map(output).join("\n")
    }

    /// Shuts both shards down gracefully.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        for process in &mut self.processes {
            let status = process.shard.stop().await?;
            ensure!(status.success(), "{} exited with {status}", process.shard.name);
        }
        Ok(())
    }
}

/// Picks a few of the owned ranges at random, and shortens the last.
fn some_ranges(owned: &RangeSet, random: &mut Random) -> RangeSet {
    let n_ranges = u32::try_from(owned.len()).unwrap_or(u32::MAX);
    let n_selected = 1 + random.below(MAX_RANGES);
    let chosen = owned.iter().filter(|_| random.below(n_ranges) < n_selected);
    let mut ranges: Vec<RingRange> = chosen.collect();
    if let Some(last) = ranges.pop() {
        let (start, end) = (last.start().0, last.last().0);
        let part = u128::from(random.below(1 << 16)) * ((end - start) >> 16);
        ranges.extend(RingRange::new(last.start(), Point(start + part)));
    }
    ranges.into_iter().collect()
}
