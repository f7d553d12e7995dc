//! Shell. The drill of docs/operate/continuous-backup.md: a flushed database is brought back while
//! another one serves, and a new cluster starts from the moment before the flush.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::json;
use testkit::garage::Garage;

use super::{ENCRYPTION_KEY, S3_PORT, start_garage};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::forward::Forward;
use crate::harness::load::{Load, Settings};
use crate::harness::namespace::scenario;
use crate::harness::{kubectl, secrets, wait};
use crate::scenarios::small;

const LOAD: Settings = Settings { keys: 500, value_bytes: 100, rate: 200 };
/// The load uses database 0.
const SELECT: (&str, &str) = ("SELECT 1", "OK");

#[test]
fn a_flush_is_undone_in_the_live_cluster_and_in_a_new_one() -> anyhow::Result<()> {
    scenario("continuous", |namespace| {
        if !namespace.settings.can_break_nodes("an S3 server runs on a node") {
            return Ok(());
        }
        // The scenario of scheduled backups may be running too.
        let Some(garage) = start_garage(namespace, S3_PORT + 1)? else { return Ok(()) };
        secrets::apply(&namespace.kubectl, "s3", garage.environment())?;
        secrets::apply(&namespace.kubectl, "backup-key", [("key", ENCRYPTION_KEY)])?;
        let storage = json!({
            "location": garage.location("demo"),
            "credentialsSecret": "s3",
            "encryptionKeySecret": "backup-key",
        });
        let cluster = Cluster::start(namespace, "demo", &small(2))?;
        cluster.require_replies(&[SELECT, ("SET a early", "OK")])?;
        let load = Load::start(&cluster, LOAD, None)?;
        let mut backup = storage.clone();
        backup["continuous"] = json!(true);
        cluster.patch_spec(&json!({ "backup": backup }))?;
        cluster.wait("there is a restore point", SETTLE_TIMEOUT, |it| {
            it["status"]["backup"]["archive"]["restorableTime"].is_string()
        })?;

        cluster.require_replies(&[SELECT, ("FLUSHDB", "OK"), ("SET b late", "OK")])?;
        let time = undo_flush(&cluster, &garage)?;
        cluster.require_replies(&[SELECT, ("GET a", "early"), ("GET b", "late")])?;
        load.finish()?;

        cluster.patch_spec(&json!({ "backup": { "continuous": false, "schedule": "@yearly" } }))?;
        wait::until("the archiver and its status are gone", SETTLE_TIMEOUT, || {
            ensure!(cluster.pods("archiver")?.is_empty(), "it still has a pod");
            let status = &cluster.get()?["status"]["backup"];
            ensure!(status["archive"].is_null(), "{status}");
            Ok(())
        })?;

        let mut spec = small(1);
        spec["router"] = json!({ "replicas": 1 });
        spec["restore"] = storage;
        spec["restore"]["at"] = json!(time);
        let copy = Cluster::apply(namespace, "copy", &spec)?;
        copy.wait_condition("Restored", "True", SETTLE_TIMEOUT)?;
        wait::until("the router serves clients", SETTLE_TIMEOUT, || {
            copy.require_replies(&[SELECT, ("GET a", "early"), ("GET b", "(nil)")])
        })
    })
}

/// Restores database 1 through a forwarded port, and returns the time of the point.
fn undo_flush(cluster: &Cluster, garage: &Garage) -> anyhow::Result<String> {
    let directory = tempfile::tempdir()?;
    let key = directory.path().join("backup.key");
    fs::write(&key, ENCRYPTION_KEY)?;
    let binary = e2e::cluster::binary()?;
    let printed = wait::until("the flush is archived and undone", SETTLE_TIMEOUT, || {
        let forward = Forward::start(cluster, 5000)?;
        let mut restore = Command::new(&binary);
        restore.env_clear().envs(garage.environment()).env("TMPDIR", directory.path());
        restore.args(["restore", &garage.location("demo"), "--before-flush", "--db=1", "--only=*"]);
        restore.arg(format!("--url=127.0.0.1:{}", forward.port)).arg("--key-file").arg(&key);
        let output = kubectl::run(&mut restore, None)?;
        ensure!(output.succeeded, "{}", output.stderr);
        Ok(output.stdout)
    })?;
    let time = printed.strip_prefix("restored the point of ").and_then(|it| it.split(' ').next());
    time.map(str::to_owned).with_context(|| format!("the output names no time: {printed}"))
}
