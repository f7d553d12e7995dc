//! INFO has the fields of a real server.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use e2e::cluster::{LocalCluster, Options};
use e2e::redis_server::{Flavor, RedisServer};
use e2e::resp::Client;
use e2e::scenario;

/// The fields that Redis has added since 7.4, which is the version that ringkv reports.
const LATER_FIELDS: &str = "\
    used_memory_peak_time active_clients mem_replica_full_sync_buffer mem_clients_normal_shared \
    mem_clients_normal_unshared mem_cluster_slot_migration_output_buffer \
    mem_cluster_slot_migration_input_buffer mem_cluster_slot_migration_input_buffer_peak \
    rdb_saves_consecutive_failures io_thread_0 expired_subkeys_active expired_keys_active \
    io_threaded_total_prefetch_batches io_threaded_total_prefetch_entries \
    eventloop_cycles_with_clients_processing total_client_processing_events \
    avg_pipeline_length_sum avg_pipeline_length_cnt avg_pipeline_length slowlog_commands_count \
    slowlog_commands_time_ms_max slowlog_commands_time_ms_sum acl_access_denied_tls_cert";

/// The section and the name of each field.
async fn fields(client: &mut Client) -> Result<BTreeSet<(String, String)>> {
    let info = client.words("INFO server clients memory persistence stats replication cpu").await?;
    let mut section = "";
    let mut fields = BTreeSet::new();
    for line in info.lines() {
        if let Some(title) = line.strip_prefix("# ") {
            section = title;
        } else if let Some((name, _)) = line.split_once(':') {
            ensure!(fields.insert((section.to_owned(), name.to_owned())), "{name} is repeated");
        }
    }
    Ok(fields)
}

#[test]
fn info_has_every_field_of_redis_once() -> Result<()> {
    scenario(async {
        let Some(server) = RedisServer::start(Flavor::Redis8, &["--appendonly", "yes"]).await?
        else {
            return Ok(());
        };
        let mut expected = fields(&mut server.client().await?).await?;
        expected.retain(|(_, name)| !LATER_FIELDS.split(' ').any(|later| later == name));
        let cluster = LocalCluster::start(Options::shards(1)).await?;
        let found = fields(&mut cluster.client().await?).await?;
        let missing = Vec::from_iter(expected.difference(&found));
        ensure!(expected.len() > 150 && missing.is_empty(), "missing: {missing:?}");
        Ok(())
    })
}
