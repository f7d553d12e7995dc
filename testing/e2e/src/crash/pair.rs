//! Shell. Runs two shards that share a ring, with the test acting as their coordinator.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use handoff::{HandoffId, Terms};
use ring::{Point, RangeSet, RingRange};
use shard_api::{Change, NodeState, Peers};

use super::coordinator::{Coordinator, TERM};
use super::facts;
use crate::disk::PoweredDisk;
use crate::random::Random;
use crate::server::Server;
use crate::{inventory, wait};

/// Timeout for unthrottled handoffs to finish and for leftover data to be deleted.
const SETTLED_WITHIN: Duration = Duration::from_secs(120);
/// Maximum expected number of ranges in a handoff; the actual number is random.
const MAX_RANGES: u32 = 6;

/// A shard and its dedicated disk, if it has one.
pub(super) struct Machine {
    pub(super) server: Server,
    pub(super) disk: Option<PoweredDisk>,
    /// The last state that the shard reported before it crashed.
    seen: Option<NodeState>,
}

pub(super) struct Pair {
    pub(super) machines: [Machine; 2],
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
        let machine = |name: &str, disk: Option<PoweredDisk>| {
            let own = directory.join(name);
            let data = disk.as_ref().map_or(own, |disk| disk.path().join("data"));
            let (log, address) = (directory.join(format!("{name}.log")), &coordinator.address);
            let server = Server::prepare(name.to_owned(), data, log, address.clone(), durability)?;
            anyhow::Ok(Machine { server, disk, seen: None })
        };
        let [one, two] = disks;
        let machines = [machine("kv-0", one)?, machine("kv-1", two)?];
        let mut pair = Self { machines, coordinator, bytes_per_second: None, n_handoffs: 0 };
        let [one, two] = &mut pair.machines;
        one.server.start()?;
        two.server.start()?;
        pair.coordinator.bootstrap(&mut [&mut one.server, &mut two.server]).await?;
        pair.tell_peers().await?;
        Ok(pair)
    }

    /// Commits the next ring epoch, which makes both shards persist a decision.
    pub(super) async fn next_ring(&mut self) -> anyhow::Result<()> {
        let [one, two] = &self.machines;
        self.coordinator.next_ring(&[&one.server, &two.server]).await
    }

    /// Sends both shards the peer addresses and the handoff rate limit.
    async fn tell_peers(&self) -> anyhow::Result<()> {
        let at = |machine: &Machine| (machine.server.name.clone(), machine.server.peer.clone());
        let addresses: BTreeMap<String, String> = self.machines.iter().map(at).collect();
        let peers = Peers { addresses, max_bytes_per_second: self.bytes_per_second };
        for machine in &self.machines {
            machine.server.change(TERM, Change::Peers(peers.clone())).await?;
        }
        Ok(())
    }

    /// Returns the RESP addresses.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.machines.iter().map(|machine| machine.server.resp.clone()).collect()
    }

    /// Fetches the state of both shards.
    pub(super) async fn states(&self) -> anyhow::Result<[NodeState; 2]> {
        let [one, two] = &self.machines;
        Ok([one.server.state().await?, two.server.state().await?])
    }

    /// Starts a rate-limited handoff of random ranges from `source` to the other shard. Returns
    /// `false` if no range was selected.
    pub(super) async fn begin_handoff(
        &mut self,
        source: usize,
        bytes_per_second: Option<u64>,
        random: &mut Random,
    ) -> anyhow::Result<bool> {
        self.bytes_per_second = bytes_per_second;
        self.tell_peers().await?;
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
        let terms =
            |peer: &NodeState| Terms { peer: peer.server.clone(), ranges: ranges.clone(), epoch };
        let receive = Change::Receive { id, terms: terms(from) };
        let give = Change::Give { id, terms: terms(to) };
        self.machines[target].server.change(TERM, receive).await?;
        self.machines[source].server.change(TERM, give).await?;
        Ok(true)
    }

    /// Records a shard's state for comparison after its crash. Returns its role and phase in each
    /// unfinished handoff.
    pub(super) async fn take_down(&mut self, index: usize) -> anyhow::Result<Vec<String>> {
        let machine = &mut self.machines[index];
        let state = machine.server.state().await?;
        if let Some(earlier) = &machine.seen {
            facts::require_remembered(earlier, &state).map_err(|error| anyhow!(error))?;
        }
        let open = state.handoffs.iter().filter(|handoff| !handoff.finished);
        let sides = open.map(|handoff| format!("{:?} {:?}", handoff.role, handoff.phase)).collect();
        machine.seen = Some(state);
        Ok(sides)
    }

    /// Restarts the given shards, waits until they serve, and checks that they lost no metadata.
    pub(super) async fn restart(&mut self, indices: &[usize]) -> anyhow::Result<()> {
        for index in indices {
            self.machines[*index].server.start()?;
        }
        for index in indices {
            let machine = &mut self.machines[*index];
            let state = machine.server.wait_serves().await?;
            if let Some(before) = &machine.seen {
                facts::require_remembered(before, &state).map_err(|error| anyhow!(error))?;
            }
        }
        self.tell_peers().await
    }

    /// Requires that no point is served by both shards. The two states are not read atomically, so
    /// only two violations in a row count.
    pub(super) async fn require_one_owner(&self) -> anyhow::Result<()> {
        let look = async || {
            let [one, two] = self.states().await?;
            anyhow::Ok(facts::require_one_owner(&one, &two))
        };
        if look().await?.is_err() {
            look().await?.map_err(|error| anyhow!(error))?;
        }
        Ok(())
    }

    /// Waits until all handoffs have finished, every point has one owner, and the two disks
    /// together hold exactly `n_keys` keys and no other records.
    pub(super) async fn wait_settled(&mut self, n_keys: u64) -> anyhow::Result<()> {
        self.bytes_per_second = None;
        self.tell_peers().await?;
        let settled = wait::until("the shards settle", SETTLED_WITHIN, async || {
            let [one, two] = self.states().await?;
            facts::require_settled(&one, &two).map_err(|error| anyhow!(error))?;
            let mut sum = inventory::count(&self.machines[0].server.http).await?;
            sum += inventory::count(&self.machines[1].server.http).await?;
            ensure!((sum.keys, sum.records) == (n_keys, n_keys), "{sum:?}, not {n_keys} keys");
            anyhow::Ok(())
        });
        settled.await.with_context(|| self.outputs())
    }

    /// Returns the recent output of both shards.
    pub(super) fn outputs(&self) -> String {
        let output = |machine: &Machine| {
            format!("--- {}:\n{}", machine.server.name, machine.server.output())
        };
        self.machines.each_ref().map(output).join("\n")
    }

    /// Shuts both shards down gracefully.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        for machine in &mut self.machines {
            let status = machine.server.stop().await?;
            ensure!(status.success(), "{} exited with {status}", machine.server.name);
        }
        Ok(())
    }
}

/// Picks a few of the owned ranges at random, and shortens the last.
fn some_ranges(owned: &RangeSet, random: &mut Random) -> RangeSet {
    let n_ranges = u32::try_from(owned.len()).unwrap_or(u32::MAX);
    let wanted = 1 + random.below(MAX_RANGES);
    let chosen = owned.iter().filter(|_| random.below(n_ranges) < wanted);
    let mut ranges: Vec<RingRange> = chosen.collect();
    if let Some(last) = ranges.pop() {
        let (start, end) = (last.start().0, last.last().0);
        let part = u128::from(random.below(1 << 16)) * ((end - start) >> 16);
        ranges.extend(RingRange::new(last.start(), Point(start + part)));
    }
    ranges.into_iter().collect()
}
