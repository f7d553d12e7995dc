//! Shell. Runs applications whose URL leads to several routers, as that of a Service does.

use anyhow::{Context, ensure};
use e2e::cluster::{LocalCluster, ROUTER_THREADS, SETTLE_TIMEOUT};
use e2e::network::Party;
use e2e::resp::Client;
use e2e::{scenario, wait};
use testkit::profile::Router;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use super::{PYTEST, PYTHON, durable};
use crate::{Target, directory_or_skip};

const ROUTERS: usize = 3;

#[test]
fn django_channels() -> anyhow::Result<()> {
    pytest("test_channels.py", async |_| Ok(()))
}

#[test]
fn dramatiq_recovers_the_jobs_of_a_killed_worker() -> anyhow::Result<()> {
    pytest("test_dramatiq.py", async |_| Ok(()))
}

#[test]
fn juicefs_keeps_a_volume_in_its_database_on_all_shards() -> anyhow::Result<()> {
    pytest("test_juicefs.py", async |cluster| {
        for shard in cluster.status().await?.shards {
            let mut client = Client::connect(&shard.address.context("no address")?).await?;
            wait::until("the shard has keys in database 2", SETTLE_TIMEOUT, async || {
                let info = client.words("INFO keyspace").await?;
                ensure!(info.contains("db2:keys="), "{}: {info}", shard.name);
                Ok(())
            })
            .await?;
        }
        Ok(())
    })
}

/// Runs the tests in `file`, and then `check`.
fn pytest(
    file: &str,
    check: impl AsyncFnOnce(&LocalCluster) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let Some(directory) = directory_or_skip(PYTHON) else { return Ok(()) };
    scenario(async {
        let mut cluster = LocalCluster::start(durable(Target::Sharded).apart()).await?;
        let supervisor = cluster.process_of(&Party::Coordinator)?;
        let logs = cluster.data.join("logs");
        for _ in 1..ROUTERS {
            let mut router = Router::spawn_beside(supervisor, ROUTER_THREADS, "", &logs)?;
            router.wait_until_ready()?;
            cluster.extra_routers.push(router);
        }
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut words = PYTEST.split(' ');
        let mut command = Command::new(directory.join(words.next().unwrap_or_default()));
        command.args(words).arg(file).current_dir(&directory).kill_on_drop(true);
        command.env("RINGKV_URL", format!("redis://{}", listener.local_addr()?));
        let output = tokio::select! {
            output = command.output() => output?,
            Err(error) = balance(listener, cluster.routers()) => return Err(error),
        };
        let text = [output.stdout, output.stderr].concat();
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&text));
        check(&cluster).await?;
        cluster.stop().await
    })
}

/// Forwards each connection to the next router.
async fn balance(listener: TcpListener, routers: Vec<String>) -> anyhow::Result<!> {
    loop {
        for address in &routers {
            let (mut client, _) = listener.accept().await?;
            let mut router = TcpStream::connect(address).await?;
            client.set_nodelay(true)?;
            router.set_nodelay(true)?;
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut router).await },
            );
        }
    }
}
