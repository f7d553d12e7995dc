//! Shell. Adds the executor's state and statistics to INFO.

use handoff::Shard;
use resp::redis::ServerInfo;

use crate::executor::range_table::Stats;
use crate::executor::{Admission, ShardState};

pub(super) fn add_shard_info(state: &ShardState, mut server_info: ServerInfo) -> ServerInfo {
    let Shard { name, incarnation } = &state.identity.shard;
    let ranges = &state.range_table.ranges;
    let server = vec![("server_name", name.clone()), ("run_id", incarnation.to_string())];
    let cluster = vec![
        ("ringkv_arcs", ranges.len().to_string()),
        ("ringkv_ring_share", format!("{:.6}", ranges.ranges().share())),
    ];
    server_info.unix_micros = state.data.clock.next_micros(state.data.clock.expiry_now());
    let Stats { stored, lookups, replication, sampler, eviction, .. } = &state.data.stats;
    server_info.keyspace = stored.databases.clone();
    server_info.stored_bytes = stored.bytes;
    server_info.keyspace_hits = lookups.hits;
    server_info.keyspace_misses = lookups.misses;
    server_info.expired_keys = lookups.expired;
    server_info.evicted_keys = lookups.evicted;
    server_info.max_stored_bytes = eviction.max_bytes;
    server_info.eviction_policies = eviction.policies.clone();
    server_info.followers = replication.followers;
    server_info.quorum_followers = replication.quorum_followers;
    server_info.syncs_writes = replication.syncs_writes;
    server_info.sampler = *sampler;
    server_info.rejected_connections = state.metrics.refused_connections.get();
    server_info.evicted_clients = state.metrics.disconnected.get();
    server_info.process_usage = Some(shard_api::process_usage);
    server_info.is_loading = state.range_table.admission != Admission::Admitted;
    let usage = state.locks.usage();
    let stats = vec![
        ("total_error_replies", state.metrics.errors.get().to_string()),
        ("transaction_tickets", usage.tickets.to_string()),
        ("transaction_intents", usage.intents.to_string()),
        ("transaction_votes", usage.votes.to_string()),
        ("transaction_markers", usage.markers.to_string()),
        ("transaction_decisions", usage.decisions.to_string()),
        ("transaction_damaged_records", usage.damaged_records.to_string()),
    ];
    server_info.extra_fields = vec![("server", server), ("stats", stats), ("cluster", cluster)];
    server_info
}
