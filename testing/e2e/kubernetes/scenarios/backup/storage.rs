//! Shell. Whenever `BackedUp` is true, the current manifest recovers the cluster.

use anyhow::ensure;
use serde_json::{Value, json};

use super::jobs::{spec_with_backup_volume, wait_reason, wait_replies};
use super::{ENCRYPTION_KEY, require_message};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::namespace::scenario;
use crate::harness::pod::has_condition;
use crate::harness::secrets;

#[test]
fn a_new_location_or_key_is_backed_up_at_once() -> anyhow::Result<()> {
    scenario("new-storage", |namespace| {
        let set_key = |key: &str| secrets::apply(&namespace.kubectl, "backup-key", [("key", key)]);
        set_key(ENCRYPTION_KEY)?;
        let mut spec = spec_with_backup_volume(namespace)?;
        spec["pvcRetentionPolicy"] = json!({ "whenDeleted": "Delete" });
        spec["restore"] = json!({ "at": "latest", "ifExists": true });
        spec["backup"] = json!({
            "location": "/demo", "volumeClaim": "saved", "schedule": "@yearly",
            "encryptionKeySecret": "backup-key",
        });
        let cluster = Cluster::apply(namespace, "demo", &spec)?;
        require_first_backup(&cluster, 1, 0)?;
        let recreate = |location: &str| {
            cluster.delete()?;
            cluster.wait_pvcs(0..0)?;
            let mut spec = spec.clone();
            spec["backup"]["location"] = json!(location);
            Cluster::apply(namespace, "demo", &spec)
        };

        wait_replies(&cluster, &[("SET a 1", "OK")])?;
        cluster.patch_spec(&json!({ "backup": { "location": "/moved" } }))?;
        require_first_backup(&cluster, 2, 1)?;
        wait_replies(&cluster, &[("SET b 2", "OK")])?;
        set_key(&"f".repeat(64))?;
        require_first_backup(&cluster, 3, 2)?;

        // After a typo, the cluster starts empty. Correcting it must not hide the data.
        require_first_backup(&recreate("/mistyped")?, 1, 0)?;
        cluster.patch_spec(&json!({ "backup": { "location": "/moved" } }))?;
        let failed = wait_reason(&cluster, "BackedUp", "BackupFailed")?;
        require_message(&failed, "BackedUp", "as the latest state")?;

        wait_reason(&recreate("/moved")?, "Restored", "RestoreSucceeded")?;
        wait_replies(&cluster, &[("GET a", "1"), ("GET b", "2")])?;
        require_first_backup(&cluster, 1, 2)
    })
}

/// Checks the first status in which the cluster is backed up with this revision of its storage.
fn require_first_backup(cluster: &Cluster, revision: u32, n_keys: u32) -> anyhow::Result<()> {
    let is_backed_up = |it: &Value| {
        it["status"]["backup"]["storage"]["revision"] == revision
            && has_condition(it, "BackedUp", "True")
    };
    let resource = cluster.wait("the storage has a backup", SETTLE_TIMEOUT, is_backed_up)?;
    let last = &resource["status"]["backup"]["lastSuccess"];
    ensure!(last["job"] == "demo-backup-first" && last["keys"] == n_keys, "{last}");
    Ok(())
}
