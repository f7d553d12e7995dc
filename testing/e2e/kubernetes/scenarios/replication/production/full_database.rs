//! Shell. The smallest form of the production example is lost while one of its databases is full.

use anyhow::{Context, ensure};
use e2e::scenario;
use serde_json::json;

use super::checks::require_replies;
use super::example::Example;
use super::{STEP_TIMEOUT, message, node_of};
use crate::harness::cluster::{Cluster, has_reason};
use crate::harness::namespace::exclusive_scenario_within;
use crate::harness::{operator, wait};

const DATABASE: u8 = 2;
/// A restore may be over before the routers notice that it has exceeded a smaller limit.
const LIMIT: &str = "64Mi";
/// Four times as many keys as fit.
const MAX_KEYS: u32 = 1_024;

#[test]
fn a_full_database_is_recovered_by_the_same_manifest() -> anyhow::Result<()> {
    exclusive_scenario_within("full-database", 2 * STEP_TIMEOUT, |namespace| {
        if !namespace.settings.can_break_nodes("an S3 server runs on a node") {
            return Ok(());
        }
        let operator = operator::wait_ready(namespace.settings)?;
        let Some(example) = Example::read(namespace, node_of(&operator))? else { return Ok(()) };
        let mut router = example.spec()["router"].clone();
        router["replicas"] = json!(1);
        let limits = json!({ "databases": [{ "database": DATABASE, "maxBytes": LIMIT }] });
        let changes = json!({ "replicas": 3, "router": router, "limits": limits });

        let cluster = example.apply(namespace, &changes)?;
        wait_restored(&cluster, "NoBackupFound")?;
        require_replies(&cluster, &[("SET unlimited kept", "OK")])?;
        fill_up(&cluster, "ballast:")?;
        let n_keys = count_keys(&cluster)?;
        example.wait_restore_points(1)?;

        cluster.delete()?;
        cluster.kubectl.run(&["delete", "pvc", &cluster.selector(), "--timeout=3m"])?;
        wait::until("the cluster is gone", STEP_TIMEOUT, || {
            ensure!(cluster.kubectl.list(&["pods"])?.is_empty(), "some pods are left");
            Ok(())
        })?;

        let cluster = example.apply(namespace, &changes)?;
        wait_restored(&cluster, "RestoreSucceeded")?;
        let select = format!("SELECT {DATABASE}");
        require_replies(&cluster, &[("GET unlimited", "kept"), ("SET unlimited new", "OK")])?;
        require_replies(
            &cluster,
            &[(&select, "OK"), ("DBSIZE", &n_keys), ("STRLEN ballast:0", "262144")],
        )?;
        fill_up(&cluster, "more:").context("the limit must still apply")
    })
}

/// Waits until the restore has ended, which must be for this reason, and the cluster is available.
fn wait_restored(cluster: &Cluster, reason: &str) -> anyhow::Result<()> {
    let ended = cluster.wait("the restore ends", STEP_TIMEOUT, |it| {
        let ends = ["NoBackupFound", "RestoreSucceeded", "RestoreFailed"];
        ends.iter().any(|end| has_reason(it, "Restored", end))
    })?;
    ensure!(has_reason(&ended, "Restored", reason), "{}", message(&ended, "Restored"));
    cluster.wait_condition("Available", "True", STEP_TIMEOUT).map(drop)
}

/// Writes to the database until it refuses because of its limit.
fn fill_up(cluster: &Cluster, prefix: &str) -> anyhow::Result<()> {
    wait::until("the database is full", STEP_TIMEOUT, || {
        let written = cluster.fill_database(DATABASE, prefix, 0..MAX_KEYS);
        let refusal = written.err().context("it has accepted every key")?;
        ensure!(format!("{refusal:#}").contains("database full"), "{refusal:#}");
        Ok(())
    })
}

fn count_keys(cluster: &Cluster) -> anyhow::Result<String> {
    let (access, address) = (cluster.access()?, cluster.router_address()?);
    scenario(async {
        let mut client = access.connect(&address).await?;
        client.require(&format!("SELECT {DATABASE}"), "OK").await?;
        Ok(client.words("DBSIZE").await?.parse::<u32>()?.to_string())
    })
}
