//! Shell. Routers of two releases serve a confined user, while the shards are upgraded and rolled
//! back. Each pair of releases encodes the user's rights differently.

use std::fs;
use std::path::Path;

use anyhow::ensure;
use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT, binary};
use e2e::releases::Release;
use e2e::resp::Client;
use e2e::{scenario, wait};
use futures_util::future::try_join_all;
use tokio::process::Child;

/// Counts its calls, and returns the error for leaving the user's database.
const ESCAPE: &str = "redis.call('INCR',KEYS[1]);return(redis.pcall('MOVE',KEYS[1],2).err)";
/// Enough calls for the routers to forward some of them to each other.
const N_CONTENDED_CALLS: usize = 200;

#[test]
fn a_confined_user_stays_confined_between_any_two_releases() -> anyhow::Result<()> {
    scenario(async {
        let secrets = tempfile::tempdir()?;
        fs::write(secrets.path().join("token"), "a-token-for-all-processes")?;
        fs::write(secrets.path().join("users"), "team write:1 secret\nroot admin secret\n")?;
        let mut cluster = LocalCluster::prepare(Options::replicated(3))?;
        let token = format!("--token-file={}", secrets.path().join("token").display());
        cluster.options.extra_args.push(token);
        let programs = [Release::PREVIOUS.program()?, binary()?];
        let routers = programs.iter().map(|it| start_router(it, &cluster, secrets.path()));
        let routers = routers.collect::<anyhow::Result<Vec<_>>>()?;
        for (round, shards) in programs.iter().cycle().take(3).enumerate() {
            cluster.launch_with(std::process::Command::new(shards))?;
            cluster.wait_ready().await?;
            for (address, _) in &routers {
                check_confinement(address).await?;
            }
            let counter = format!("counter{round}");
            let clients = routers.iter().cycle().take(4 * routers.len());
            let calls =
                try_join_all(clients.map(|(address, _)| contend(address, &counter))).await?;
            let expected = (calls.len() * N_CONTENDED_CALLS).to_string();
            log_in(&routers[0].0, "team")
                .await?
                .require(&format!("GET {counter}"), &expected)
                .await?;
            cluster.stop().await?;
        }
        Ok(())
    })
}

/// Returns the router's address, and its process, which is killed on drop.
fn start_router(
    program: &Path,
    cluster: &LocalCluster,
    secrets: &Path,
) -> anyhow::Result<(String, Child)> {
    let (address, mut command) = crate::routers::command(program, cluster)?;
    let process = command
        .args(["--token-file=token", "--users-file=users"])
        // The releases differ in this default.
        .env("RINGKV_PRIVATE_CHANNELS", "false")
        .current_dir(secrets)
        .spawn()?;
    Ok((address, process))
}

async fn log_in(address: &str, user: &str) -> anyhow::Result<Client> {
    wait::until("the router serves", SETTLE_TIMEOUT, async || {
        let mut client = Client::connect(address).await?;
        client.require(&format!("AUTH {user} secret"), "OK").await?;
        client.require("SELECT 1", "OK").await?;
        client.require("EXISTS a1 a2 a3 a4 a5 a6 a7 a8", "0").await?;
        anyhow::Ok(client)
    })
    .await
}

async fn check_confinement(address: &str) -> anyhow::Result<()> {
    let mut team = log_in(address, "team").await?;
    // From its second call on, a long script travels as its digest.
    let long = format!("{ESCAPE}--{}", "x".repeat(600));
    for script in [ESCAPE, &long, &long] {
        for keys in ["1 k", "8 k b c d e f g h"] {
            let call = format!("EVAL {script} {keys}");
            require_refusal(&team.words(&call).await?)?;
            team.require("MULTI", "OK").await?;
            team.require(&call, "QUEUED").await?;
            require_refusal(&team.words("EXEC").await?)?;
        }
    }
    let forged = team.words(&format!("EVAL {ESCAPE} 1@1,2 k")).await?;
    ensure!(forged.starts_with("-ERR value is not an integer"), "{forged}");

    let mut root = log_in(address, "root").await?;
    for channel in ["__keyspace@2__:other", "news"] {
        root.words(&format!("SUBSCRIBE {channel}")).await?;
    }
    team.require("PUBSUB CHANNELS", "[news]").await?;
    team.require("EVAL return(redis.call('PUBSUB','CHANNELS')) 8 k b c d e f g h", "[news]").await
}

async fn contend(address: &str, counter: &str) -> anyhow::Result<()> {
    let mut team = log_in(address, "team").await?;
    for _ in 0..N_CONTENDED_CALLS {
        require_refusal(&team.words(&format!("EVAL {ESCAPE} 8 {counter} b c d e f g h")).await?)?;
    }
    Ok(())
}

fn require_refusal(reply: &str) -> anyhow::Result<()> {
    ensure!(reply.contains("NOPERM") && !reply.starts_with('-'), "{reply}");
    Ok(())
}
