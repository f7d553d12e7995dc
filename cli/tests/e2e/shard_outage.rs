//! While a shard is down, pipelines that need it do not block the keys of the other shards, unless
//! their router dies too.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT};
use e2e::network::Party;
use e2e::process::{Signal, freeze, send};
use e2e::random::Random;
use e2e::resp::{Client, Reply, frame};
use e2e::{inventory, load_test, wait};
use futures_util::future::try_join_all;
use tokio::time::sleep;

use crate::pubsub::Router;

const DOWN: &str = "kv-2";
const PIPELINE_DEPTH: usize = 16;
/// Exceeds the five seconds within which the keys of a dead router are usually freed.
const OUTAGE: Duration = Duration::from_secs(6);
/// Far below the ten seconds for which a request waits for a shard.
const MAX_BYSTANDER_DELAY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
enum Outage {
    /// The shard's connections stay open.
    Frozen,
    /// The supervisor is frozen too, so that it does not restart the shard.
    Killed,
}

impl Outage {
    /// Returns the process that must be resumed to end the outage.
    fn begin(self, cluster: &LocalCluster) -> anyhow::Result<u32> {
        let shard = cluster.process_of(&Party::Shard(DOWN.to_owned()))?;
        let Self::Killed = self else { return freeze(shard).map(|()| shard) };
        let supervisor = cluster.process_of(&Party::Coordinator)?;
        freeze(supervisor)?;
        send(shard, Signal::KILL).map(|()| supervisor)
    }
}

/// Clients that send pipelines of alternating GETs and SETs for random keys.
struct Load {
    keys: Vec<String>,
    /// The keys of each client's latest pipeline.
    in_flight: Vec<RefCell<Vec<String>>>,
    n_succeeded: Cell<u64>,
    n_failed: Cell<u64>,
    longest_delay: Cell<Duration>,
}

impl Load {
    fn new(n_clients: usize, keys: &BTreeSet<String>) -> Self {
        Self {
            keys: keys.iter().cloned().collect(),
            in_flight: vec![RefCell::default(); n_clients],
            n_succeeded: Cell::new(0),
            n_failed: Cell::new(0),
            longest_delay: Cell::default(),
        }
    }

    /// Runs the clients. Returns only if the router refuses a connection.
    async fn run(&self, router: &str) -> anyhow::Result<()> {
        try_join_all((0..self.in_flight.len()).map(|it| self.work(it, router))).await.map(drop)
    }

    async fn work(&self, number: usize, router: &str) -> anyhow::Result<()> {
        let mut random = Random::new((self.keys.len() + number) as u64);
        let mut client = Client::connect(router).await?;
        loop {
            let keys = [(); PIPELINE_DEPTH].map(|()| random.one_of(&self.keys).clone());
            let command = |(index, key): (usize, &String)| match index % 2 {
                0 => frame(&[b"GET", key.as_bytes()]),
                _ => frame(&[b"SET", key.as_bytes(), b"value"]),
            };
            let frames = Vec::from_iter(keys.iter().enumerate().map(command));
            self.in_flight[number].replace(keys.into());
            let started = Instant::now();
            let replies = client.exchange(&frames).await;
            self.longest_delay.set(self.longest_delay.get().max(started.elapsed()));
            if replies.is_ok_and(|all| !all.iter().any(|(it, _)| matches!(it, Reply::Error(_)))) {
                self.n_succeeded.set(self.n_succeeded.get() + 1);
            } else {
                self.n_failed.set(self.n_failed.get() + 1);
                client = Client::connect(router).await?;
            }
        }
    }

    async fn wait_for_progress(&self) -> anyhow::Result<()> {
        let goal = self.n_succeeded.get() + 20 * self.in_flight.len() as u64;
        wait::until("more pipelines succeed", SETTLE_TIMEOUT, async || {
            (self.n_succeeded.get() >= goal).then_some(()).ok_or(self.n_succeeded.get())
        })
        .await
    }

    fn require_no_disruption(&self) -> anyhow::Result<()> {
        let (n_failed, delay) = (self.n_failed.get(), self.longest_delay.get());
        println!("    the slowest pipeline of a bystander took {delay:.2?}");
        ensure!(n_failed == 0 && delay < MAX_BYSTANDER_DELAY, "{n_failed} failed; {delay:?}");
        Ok(())
    }
}

/// Returns this many keys, and those among them that are not on the shard that goes down.
async fn keys(cluster: &LocalCluster, n_keys: usize) -> anyhow::Result<[BTreeSet<String>; 2]> {
    let owners = inventory::assignment(&cluster.membership().await?.document)?;
    let all = BTreeSet::from_iter((0..n_keys).map(|number| format!("key:{number}")));
    let mut shards = inventory::expected_keys(&owners, all.iter().cloned());
    shards.remove(DOWN).context("the shard does not exist")?;
    Ok([all, shards.into_values().flatten().collect()])
}

/// The bystanders share their router and their keys with clients that need the missing shard.
#[test]
fn load_test_clients_of_the_other_shards_are_served() -> anyhow::Result<()> {
    load_test(async {
        let mut cluster = LocalCluster::start(Options::shards(3).apart()).await?;
        let [all, healthy] = keys(&cluster, 2_000).await?;
        for outage in [Outage::Frozen, Outage::Killed] {
            let (affected, bystanders) = (Load::new(8, &all), Load::new(8, &healthy));
            let story = async {
                affected.wait_for_progress().await?;
                let frozen = outage.begin(&cluster)?;
                wait::until("a pipeline gives up", SETTLE_TIMEOUT, async || {
                    (affected.n_failed.get() > 0).then_some(()).ok_or("none has")
                })
                .await?;
                bystanders.wait_for_progress().await?;
                send(frozen, Signal::CONT)?;
                affected.wait_for_progress().await
            };
            tokio::select! {
                result = affected.run(&cluster.resp) => result?,
                result = bystanders.run(&cluster.resp) => result?,
                result = story => result?,
            }
            bystanders.require_no_disruption().with_context(|| format!("{outage:?}"))?;
        }
        cluster.stop().await
    })
}

/// Prints the figures that docs/develop/transactions.md states.
#[test]
fn load_test_a_dead_router_blocks_only_its_keys_until_the_shard_returns() -> anyhow::Result<()> {
    load_test(async {
        let mut cluster = LocalCluster::start(Options::shards(3).apart()).await?;
        for (outage, delay_ms) in
            [(Outage::Frozen, 50), (Outage::Frozen, 2_000), (Outage::Killed, 50)]
        {
            println!("    {outage:?} shard, and the router is killed {delay_ms} ms later:");
            let n_locked = crash_router(&cluster, outage, Duration::from_millis(delay_ms)).await?;
            ensure!(delay_ms < 1_000 || n_locked == 0, "the router has not retracted its votes");
        }
        cluster.stop().await
    })
}

/// Returns how many keys of the other shards stay locked during the outage.
async fn crash_router(
    cluster: &LocalCluster,
    outage: Outage,
    delay: Duration,
) -> anyhow::Result<usize> {
    let mut router = Router::start(cluster).await?;
    let [all, healthy] = keys(cluster, 100_000).await?;
    let load = Load::new(48, &all);
    let take_down = async {
        load.wait_for_progress().await?;
        let frozen = outage.begin(cluster)?;
        sleep(delay).await;
        router.process.start_kill()?;
        anyhow::Ok(frozen)
    };
    let frozen = tokio::select! {
        result = load.run(&router.address) => return result.map(|()| 0),
        frozen = take_down => frozen?,
    };
    let in_flight = BTreeSet::from_iter(load.in_flight.iter().flat_map(RefCell::take));
    let suspects = &in_flight & &healthy;
    let n_locked = Cell::new(suspects.len());
    let probe = async |key: &String| {
        wait::until("the key is free", SETTLE_TIMEOUT, async || {
            cluster.client().await?.require(&format!("SET {key} free"), "OK").await
        })
        .await?;
        n_locked.set(n_locked.get() - 1);
        anyhow::Ok(Instant::now())
    };
    let bystanders = Load::new(2, &(&healthy - &suspects));
    let end_outage = async {
        let observe = async { tokio::join!(sleep(OUTAGE), bystanders.wait_for_progress()).1 };
        tokio::select! {
            result = bystanders.run(&cluster.resp) => result?,
            result = observe => result?,
        }
        println!("    {} of {} keys in flight stay locked", n_locked.get(), suspects.len());
        send(frozen, Signal::CONT).map(|()| (Instant::now(), n_locked.get()))
    };
    let (freed, (returned, n_locked)) =
        tokio::try_join!(try_join_all(suspects.iter().map(probe)), end_outage)?;
    let last = freed.into_iter().max().context("no pipeline was in flight")?;
    println!("    all are free {:.2?} after the outage", last.saturating_duration_since(returned));
    cluster.wait_settled(3).await?;
    bystanders.require_no_disruption().map(|()| n_locked)
}
