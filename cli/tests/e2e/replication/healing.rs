//! Hosts rebuild replicas that are damaged or out of space.

use super::*;

#[test]
fn a_replica_that_is_too_damaged_to_start_is_rebuilt() -> anyhow::Result<()> {
    scenario(async {
        let (mut cluster, mut history) = start_filled(with_default_lease(3), PLAN).await?;
        let replica = process(&cluster, "kv-0", "kv-1")?;
        freeze(replica)?;
        fs::write(cluster.data.join("kv-1/copies/kv-0/store/engine/1/current"), "damage")?;
        send(replica, Signal::KILL)?;
        wait_for_rebuild(&cluster, "kv-1", "its files are damaged").await?;
        finish(&mut cluster, &mut history).await
    })
}

#[test]
fn a_follower_that_has_filled_its_volume_is_rebuilt_once_the_data_fits() -> anyhow::Result<()> {
    scenario(async {
        let directory = tempfile::tempdir()?;
        let Some(disk) = Disk::mount(directory.path(), "1G") else {
            stages::skips::record("mounting a disk requires root");
            return Ok(());
        };
        let mut options = replicated(3);
        options.extra_args.push("--disk-reserve-bytes=1048576".to_owned());
        let mut cluster = LocalCluster::prepare(options)?;
        fs::create_dir(&cluster.data)?;
        symlink(directory.path(), cluster.data.join("kv-0"))?;
        cluster.launch()?;
        cluster.wait_settled(3).await?;
        disk.resize("48M")?;
        wait_for_other_leader(&cluster, "kv-0", "kv-0").await?;

        // The log outgrows the volume, although the data is a single value.
        let mut client = cluster.client().await?;
        let value = vec![7; 1 << 20];
        for _ in 0..60 {
            client.call(&[b"SET", b"large", &value]).await?;
        }
        wait_for_rebuild(&cluster, "kv-0", "its volume has no space").await?;
        client.require("STRLEN large", "1048576").await?;
        cluster.stop().await
    })
}

async fn wait_for_rebuild(cluster: &LocalCluster, host: &str, reason: &str) -> anyhow::Result<()> {
    wait::until("the host deletes a replica", SETTLE_TIMEOUT, async || {
        let log = fs::read_to_string(cluster.data.join(format!("logs/{host}.log")))?;
        ensure!(log.contains(&format!("rebuilding a replica from a snapshot: {reason}")), "{log}");
        Ok(())
    })
    .await?;
    for shard in ["kv-0", "kv-1", "kv-2"] {
        wait_for(cluster, shard, |it| it.in_sync == 3).await?;
    }
    Ok(())
}
