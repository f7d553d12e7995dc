//! Shell. Differential test: sends the same random commands to ringkv and to redis-server, and
//! requires byte-identical replies.

use std::env;

use anyhow::Context;
use e2e::cluster::LocalCluster;
use e2e::differential::{Plan, Workload, run};
use e2e::redis_server::{Flavor, RedisServer};

use crate::Target;

/// Default number of commands through the router. A single shard receives half as many.
pub(crate) const COMMANDS: usize = 20_000;
const SEED: u64 = 1;

pub(crate) fn number(name: &str, fallback: u64) -> anyhow::Result<u64> {
    match env::var(name) {
        Ok(text) => text.parse().with_context(|| format!("{name}={text} is not a number")),
        Err(_) => Ok(fallback),
    }
}

/// The redis-server of a comparison.
pub(crate) struct Redis {
    pub(crate) server: RedisServer,
    /// The random seed of the comparison.
    pub(crate) seed: u64,
}

impl Redis {
    /// Starts Debian's redis-server. Returns `None` if it is not installed and the test may be
    /// skipped.
    pub(crate) async fn start() -> anyhow::Result<Option<Self>> {
        Self::start_flavor(Flavor::Redis).await
    }

    async fn start_flavor(flavor: Flavor) -> anyhow::Result<Option<Self>> {
        let seed = number("RINGKV_COMPATIBILITY_SEED", SEED)?;
        // The cluster has no password either, and both sides must reply alike.
        let mut options = vec!["--requirepass", ""];
        if flavor == Flavor::Valkey {
            // HELLO then calls the server `redis`, as ringkv does.
            options.extend(["--extended-redis-compatibility", "yes"]);
        }
        let server = RedisServer::start(flavor, &options).await?;
        let Some(server) = server else { return Ok(None) };
        let info = server.client().await?.words("INFO server").await?;
        let version = info.lines().find(|line| line.starts_with("redis_version:"));
        println!("    seed {seed}, against {}", version.context("INFO without a version")?);
        Ok(Some(Self { server, seed }))
    }
}

async fn compare(router: &str, share: usize, workload: Workload) -> anyhow::Result<()> {
    compare_at(router, router, share, workload).await
}

async fn compare_at(
    ours: &str,
    router: &str,
    share: usize,
    workload: Workload,
) -> anyhow::Result<()> {
    let flavor = match workload {
        Workload::FieldTtls | Workload::RedisAdditions => Flavor::Redis8,
        Workload::ValkeyAdditions => Flavor::Valkey,
        Workload::General | Workload::WithinSlots | Workload::Collections(_) => Flavor::Redis,
    };
    let Some(redis) = Redis::start_flavor(flavor).await? else { return Ok(()) };
    let commands =
        usize::try_from(number("RINGKV_COMPATIBILITY_COMMANDS", COMMANDS as u64)?)? / share;
    let (theirs, seed) = (redis.server.address.clone(), redis.seed);
    let (ours, router) = (ours.to_owned(), router.to_owned());
    let summary = run(&Plan { ours, router, theirs, commands, seed, workload }).await?;
    println!("    {}", summary.to_string().replace('\n', "\n    "));
    Ok(())
}

#[test]
fn random_commands_through_the_router() -> anyhow::Result<()> {
    Target::Sharded.run(async |address| compare(address, 1, Workload::General).await)
}

/// `RINGKV_COMPATIBILITY_TYPE` restricts the commands to one type, such as `list`.
#[test]
fn random_commands_on_collections() -> anyhow::Result<()> {
    let workload = Workload::Collections(env::var("RINGKV_COMPATIBILITY_TYPE").ok());
    Target::Sharded.run(async |address| compare(address, 1, workload).await)
}

#[test]
fn random_commands_on_field_ttls() -> anyhow::Result<()> {
    Target::Sharded.run(async |address| compare(address, 2, Workload::FieldTtls).await)
}

#[test]
fn random_commands_added_by_redis_8() -> anyhow::Result<()> {
    Target::Sharded.run(async |address| compare(address, 2, Workload::RedisAdditions).await)
}

#[test]
fn random_commands_added_by_valkey() -> anyhow::Result<()> {
    Target::Sharded.run(async |address| compare(address, 4, Workload::ValkeyAdditions).await)
}

#[test]
fn random_commands_to_a_single_shard() -> anyhow::Result<()> {
    e2e::scenario(async {
        let mut cluster = LocalCluster::start(Target::Shard.options()).await?;
        compare_at(&cluster.first_shard().await?, &cluster.resp, 2, Workload::WithinSlots).await?;
        cluster.stop().await
    })
}

#[test]
fn commands_in_a_colocated_database() -> anyhow::Result<()> {
    Target::Colocated.run(async |address| {
        compare(address, 1, Workload::General).await?;
        compare(address, 1, Workload::Collections(None)).await
    })
}
