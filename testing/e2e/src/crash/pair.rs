//! Shell. Two servers that share a ring, with the test as their coordinator.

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

/// How long handoffs may take to end once nothing stands against them, and all left-overs to go.
const SETTLED_WITHIN: Duration = Duration::from_secs(120);
/// How many ranges a handoff has at most.
const MAX_RANGES: u32 = 6;

/// A server and the disk that is its own, if it has one.
pub(super) struct Machine {
    pub(super) server: Server,
    pub(super) disk: Option<PoweredDisk>,
    /// What it last said before it crashed.
    seen: Option<NodeState>,
}

pub(super) struct Pair {
    pub(super) machines: [Machine; 2],
    coordinator: Coordinator,
    bytes_per_second: Option<u64>,
    n_handoffs: u128,
}

impl Pair {
    /// Starts both servers on new directories and makes a ring of them.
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

    /// Commits the next epoch of the ring: a decision of every server.
    pub(super) async fn next_ring(&mut self) -> anyhow::Result<()> {
        let [one, two] = &self.machines;
        self.coordinator.next_ring(&[&one.server, &two.server]).await
    }

    /// Tells each server where the other one is, and how fast to move data.
    async fn tell_peers(&self) -> anyhow::Result<()> {
        let at = |machine: &Machine| (machine.server.name.clone(), machine.server.peer.clone());
        let addresses: BTreeMap<String, String> = self.machines.iter().map(at).collect();
        let peers = Peers { addresses, max_bytes_per_second: self.bytes_per_second };
        for machine in &self.machines {
            machine.server.change(TERM, Change::Peers(peers.clone())).await?;
        }
        Ok(())
    }

    /// Where clients connect.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.machines.iter().map(|machine| machine.server.resp.clone()).collect()
    }

    /// What both say of themselves.
    pub(super) async fn states(&self) -> anyhow::Result<[NodeState; 2]> {
        let [one, two] = &self.machines;
        Ok([one.server.state().await?, two.server.state().await?])
    }

    /// Begins a handoff of some ranges of one server to the other, at most so fast. Nothing where
    /// that one owns nothing.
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

    /// Takes down what a server says of itself, to be held against what it says after its crash;
    /// which sides of handoffs it is.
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

    /// Starts these servers again; they serve and remember everything.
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

    /// Requires that no point of the ring is served by both. Fails where they are twice in a row: a
    /// look at both is not a look at one moment.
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

    /// Waits until every handoff has ended, every point has one owner, and there are so many keys
    /// on both disks together and nothing besides.
    pub(super) async fn wait_settled(&mut self, n_keys: u64) -> anyhow::Result<()> {
        self.bytes_per_second = None;
        self.tell_peers().await?;
        let settled = wait::until("it settles", SETTLED_WITHIN, async || {
            let [one, two] = self.states().await?;
            facts::require_settled(&one, &two).map_err(|error| anyhow!(error))?;
            let mut sum = inventory::count(&self.machines[0].server.http).await?;
            sum += inventory::count(&self.machines[1].server.http).await?;
            ensure!((sum.keys, sum.records) == (n_keys, n_keys), "{sum:?}, not {n_keys} keys");
            anyhow::Ok(())
        });
        settled.await.with_context(|| self.outputs())
    }

    /// What both printed last.
    pub(super) fn outputs(&self) -> String {
        let output = |machine: &Machine| {
            format!("--- {}:\n{}", machine.server.name, machine.server.output())
        };
        self.machines.each_ref().map(output).join("\n")
    }

    /// Ends both in order.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        for machine in &mut self.machines {
            let status = machine.server.stop().await?;
            ensure!(status.success(), "{} ended with {status}", machine.server.name);
        }
        Ok(())
    }
}

/// A few of these ranges, one of them cut in two.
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
