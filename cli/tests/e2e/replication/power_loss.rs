//! A power loss on two of the three machines, under `everysec` durability.

use std::collections::BTreeSet;

use super::*;

/// After a power loss, a write that a quorum acknowledged may survive on only one disk.
#[test]
fn the_longest_log_wins_after_a_power_loss() -> anyhow::Result<()> {
    scenario(async {
        let mut cluster = LocalCluster::start(replicated(3)).await?;
        cluster.stop().await?;
        let stores = ["kv-0/store", "kv-1/copies/kv-0/store", "kv-2/copies/kv-0/store"];
        let [whole, cut @ ..] = stores.map(|store| cluster.data.join(store));
        ensure!(!whole.join("UNSYNCED").exists(), "unsynced data after a clean shutdown");
        for store in &cut {
            output_of(Command::new("cp").arg("-a").arg(store).arg(store.with_extension("synced")))?;
        }
        cluster.launch()?;
        cluster.wait_ready().await?;
        let mut history = History::new(0);
        write_all(PLAN, &mut cluster.client().await?, &mut history).await?;
        cluster.wait_settled(3).await?;
        // A write is acknowledged once two replicas have it, so the third may still be behind.
        wait::until("the surviving log has every write", SETTLE_TIMEOUT, async || {
            let kept = logged_keys(&whole)?;
            for store in &cut {
                ensure!(logged_keys(store)?.is_subset(&kept), "it has {} keys", kept.len());
            }
            Ok(())
        })
        .await?;
        cluster.kill_all().await?;
        for store in &cut {
            ensure!(store.join("UNSYNCED").exists());
            fs::remove_dir_all(store.join("engine"))?;
            fs::rename(store.with_extension("synced").join("engine"), store.join("engine"))?;
            fs::write(store.join("UNSYNCED"), "another start")?;
        }
        // The two truncated replicas would form a quorum while the third cannot start.
        let lock = fs::File::open(cluster.data.join("kv-0/LOCK"))?;
        lock.lock()?;
        cluster.launch()?;
        wait_for_output(&cluster, "is in use by another process").await?;
        wait_for_reason(&cluster, "kv-1 is unhealthy: its machine has lost power").await?;
        drop(lock);
        cluster.wait_settled(3).await?;
        finish(&mut cluster, &mut history).await
    })
}

/// The keys of [`PLAN`] in a replica's files. Fails if there are none.
fn logged_keys(store: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut grep = Command::new("grep");
    grep.args(["--recursive", "--text", "--only-matching", "--no-filename", "register:[0-9]*"]);
    let keys = output_of(grep.env("LC_ALL", "C").arg(store.join("engine")))?;
    Ok(keys.lines().map(str::to_owned).collect())
}
