//! Shell. Routers of two releases change the cluster settings, while the shards are upgraded and
//! rolled back. After finalization, the record has the last values.

use e2e::cluster::{LocalCluster, Options, SETTLE_TIMEOUT, binary};
use e2e::releases::{NEWEST_VERSION, Release};
use e2e::resp::Client;
use e2e::{scenario, wait};

const NAMES: [&str; 4] =
    ["json-documents", "notify-keyspace-events", "standalone-databases", "slowlog-log-slower-than"];
/// The values that the router of each release sets, oldest first.
const VALUES: [[&str; 4]; 2] = [["yes", "gK", "1", "11"], ["no", "xE", "2,3", "22"]];

#[test]
fn each_release_sees_the_settings_that_the_other_has_changed() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::prepare(Options::shards(2))?;
        let programs = [Release::PREVIOUS.program()?, binary()?];
        for (round, shards) in programs.iter().cycle().take(3).enumerate() {
            cluster.launch_with(std::process::Command::new(shards))?;
            cluster.wait_ready().await?;
            if round > 0 {
                // Only the record keeps the threshold of the slow log through a restart.
                require(&cluster.resp, &VALUES[1][..3]).await?;
            }
            let mut routers = Vec::new();
            for program in &programs {
                routers.push(crate::routers::start(program, &cluster).await?);
            }
            for ((address, _), values) in routers.iter().zip(VALUES) {
                // The threshold reaches only the routers that have joined the relay by then.
                wait::until("all routers have the values", SETTLE_TIMEOUT, async || {
                    let mut client = Client::connect(address).await?;
                    for (name, value) in NAMES.iter().zip(values) {
                        client.require(&format!("CONFIG SET {name} {value}"), "OK").await?;
                    }
                    for (other, _) in &routers {
                        require(other, &values).await?;
                    }
                    anyhow::Ok(())
                })
                .await?;
            }
            drop(routers);
            cluster.stop().await?;
        }
        cluster.start_with(&[&format!("--cluster-version={NEWEST_VERSION}")]).await?;
        cluster.wait_version(NEWEST_VERSION, "Finalized").await?;
        require(&cluster.resp, &VALUES[1][..3]).await?;
        cluster.stop().await
    })
}

async fn require(address: &str, values: &[&str]) -> anyhow::Result<()> {
    let mut client = Client::connect(address).await?;
    for (name, value) in NAMES.iter().zip(values) {
        client.require(&format!("CONFIG GET {name}"), &format!("[{name} {value}]")).await?;
    }
    Ok(())
}
