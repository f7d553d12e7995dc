//! The production profile: its shape, and the costs that docs/develop/transactions.md states.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT, is_optimized};
use e2e::network::Party;
use e2e::resp::{Client, Reply, frame};
use e2e::{inventory, scenario, wait};
use shell::rng::SplitMix64;
use testkit::profile::{Costs, Profile, Volumes};

const VOLUME_BYTES: u64 = 256 << 20;
/// Gives even an unoptimized router time to send parallel requests before the first reply arrives.
const STRETCH: u32 = 5;
/// Long enough for the steps that follow a transaction's reply.
const MAX_PAUSE: Duration = Duration::from_millis(500);
/// Stands for 1,024 digits that are new in each attempt, because the stream to followers is
/// compressed.
const RANDOM_VALUE: &str = "<random>";
const TRANSFER: &str = "redis.call('decr',KEYS[1])redis.call('incr',KEYS[2])";

/// Unoptimized, the profile's sixteen processes miss their timeouts on a small, busy machine.
fn can_run(profile: &Profile) -> bool {
    if !is_optimized() {
        stages::skips::record("needs an optimized build; run `cargo xtask test --only end-to-end`");
        return false;
    }
    profile.is_available()
}

async fn start(profile: Profile) -> anyhow::Result<LocalCluster> {
    let mut options = Options::shards(3).in_profile(profile).longest_lease();
    options.extra_args.push("--disk-reserve-bytes=1MiB".to_owned());
    LocalCluster::start(options).await
}

#[test]
fn requests_take_the_documented_round_trips_and_commits() -> anyhow::Result<()> {
    if !can_run(&Profile::PRODUCTION) {
        return Ok(());
    }
    scenario(async {
        let mut cluster = start(Profile::PRODUCTION.stretched(STRETCH)).await?;
        let [one, other] = keys_on_two_shards(&cluster).await?;
        let set = require_cost(&cluster, &format!("SET {one} {RANDOM_VALUE}"), 1, 1).await?;
        let get = require_cost(&cluster, &format!("GET {one}"), 1, 0).await?;
        ensure!(set.request_bytes > 1_000 && get.request_bytes > 1_000, "{set:?}, {get:?}");
        ensure!(set.network_bytes > set.request_bytes + 1_000, "no follower got it: {set:?}");
        for (request, round_trips, commits) in [
            (format!("MGET {one} {other}"), 1, 0),
            (format!("GET {one};GET {other}"), 1, 0),
            (format!("COPY {one} {other} REPLACE"), 3, 1),
            (format!("MSET {one} 1 {other} 2"), 1, 2),
            (format!("INCR {one};GET {other};INCR {other}"), 1, 2),
            (format!("MULTI;DECR {one};INCR {other};EXEC"), 1, 2),
            (format!("EVAL {TRANSFER} 2 {one} {other}"), 2, 2),
        ] {
            require_cost(&cluster, &request, round_trips, commits).await?;
        }
        cluster.kill_all().await
    })
}

#[test]
fn followers_receive_a_fraction_of_the_pages_that_a_stream_logs() -> anyhow::Result<()> {
    const N_ENTRIES: u64 = 200;
    let delay = Duration::ZERO;
    let profile = Profile {
        routers: 1,
        router_threads: 1,
        round_trip: delay,
        fsync: delay,
        ..Profile::PRODUCTION
    };
    if !can_run(&profile) {
        return Ok(());
    }
    scenario(async {
        let mut cluster = start(profile).await?;
        let mut client = cluster.client().await?;
        // Background traffic counts too, so a busy machine may need several attempts.
        wait::until("the pages are compressed", SETTLE_TIMEOUT, async || {
            let before = cluster.testbed()?.costs()?;
            for number in 0..N_ENTRIES {
                let reply = client.words(&format!("XADD events * user {number:060}")).await?;
                ensure!(!reply.starts_with('-'), "{reply}");
            }
            let cost = cluster.testbed()?.costs()? - before;
            // An entry logs a page of about 3 KB for each of the two followers.
            ensure!(cost.network_bytes - cost.request_bytes < N_ENTRIES * 2_500, "{cost:?}");
            Ok(())
        })
        .await?;
        cluster.kill_all().await
    })
}

/// Repeats a pipeline, whose commands are separated by semicolons, until nothing adds to its cost,
/// and returns that cost. Background work does, and so do a worker's first units, which open its
/// connections and measure the shards' clocks.
///
/// A commit is an fsync on a quorum of two replicas, and possibly on the third. All commits before
/// a reply run in parallel, so they add the delay of one.
async fn require_cost(
    cluster: &LocalCluster,
    command: &str,
    round_trips: u32,
    commits: u32,
) -> anyhow::Result<Costs> {
    let testbed = cluster.testbed()?;
    let mut client = cluster.client().await?;
    let mut random = SplitMix64::new(1);
    let (cost, elapsed) = wait::poll(command, SETTLE_TIMEOUT, MAX_PAUSE, async || {
        let value = String::from_iter((0..64).map(|_| format!("{:016x}", random.next_u64())));
        let command = command.replace(RANDOM_VALUE, &value);
        let encode = |line: &str| frame(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        let frames = Vec::from_iter(command.split(';').map(encode));
        let before = testbed.costs()?;
        let started = Instant::now();
        let replies = client.exchange(&frames).await?;
        let cost = testbed.costs()? - before;
        ensure!(!replies.iter().any(|(it, _)| matches!(it, Reply::Error(_))), "{replies:?}");
        ensure!(cost.round_trips <= round_trips.into(), "{cost:?}");
        ensure!(cost.fsyncs <= u64::from(3 * commits), "{cost:?}");
        Ok((cost, started.elapsed()))
    })
    .await?;
    ensure!(cost.round_trips == u64::from(round_trips), "{command}: {cost:?}");
    ensure!(cost.fsyncs >= u64::from(2 * commits), "{command}: {cost:?}");
    let Profile { round_trip, fsync, .. } = Profile::PRODUCTION.stretched(STRETCH);
    let delays = round_trip * round_trips + (round_trip + fsync) * commits.min(1);
    ensure!(elapsed >= delays, "{command} has bypassed a delay: {elapsed:?}");
    Ok(cost)
}

async fn keys_on_two_shards(cluster: &LocalCluster) -> anyhow::Result<[String; 2]> {
    let owners = inventory::assignment(&cluster.membership().await?.document)?;
    let candidates = (0..100).map(|number| format!("key:{number}"));
    let mut shards = inventory::expected_keys(&owners, candidates).into_values();
    let mut next_key = || shards.next().and_then(|mut keys| keys.pop_first()).context("no key");
    Ok([next_key()?, next_key()?])
}

#[test]
fn the_profile_has_its_routers_replicas_and_volumes() -> anyhow::Result<()> {
    let volumes = Some(Volumes { hosts: 3, bytes: VOLUME_BYTES });
    let profile = Profile { volumes, ..Profile::PRODUCTION };
    if !can_run(&profile) {
        return Ok(());
    }
    scenario(async {
        let mut cluster = start(profile).await?;
        ensure!(cluster.running_shards()?.len() == 9);
        for process in cluster.processes()? {
            ensure!(process.environment().contains_key(invariant::VARIABLE), "{process:?}");
        }
        let extra = cluster.extra_routers.iter().map(testkit::profile::Router::id);
        let routers = extra.chain([cluster.process_of(&Party::Router)?]);
        let threads = routers.map(count_workers).collect::<anyhow::Result<Vec<_>>>()?;
        ensure!(threads == [8, 8, 8], "{threads:?}");

        let volumes = &cluster.testbed()?.volumes;
        volumes["kv-0"].fill_to(60)?;
        let filled = volumes["kv-0"].usage()?;
        ensure!(
            filled.total_bytes == VOLUME_BYTES && (55..65).contains(&filled.percent()),
            "{filled:?}"
        );
        let other = volumes["kv-1"].usage()?;
        ensure!((1..50).contains(&other.percent()), "{other:?}");
        for (count, router) in (1..).zip(cluster.routers()) {
            Client::connect(&router).await?.require("INCR visits", &format!("{count}")).await?;
        }
        cluster.stop().await
    })
}

fn count_workers(router: u32) -> anyhow::Result<usize> {
    let threads = fs::read_dir(format!("/proc/{router}/task"))?.flatten();
    let names = threads.flat_map(|thread| fs::read_to_string(thread.path().join("comm")));
    Ok(names.filter(|name| name.starts_with("data-")).count())
}
