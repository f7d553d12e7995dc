//! Pure. The fields of Redis 7.4's INFO that a router or shard does not measure. Status pages read
//! them by name, and fail if one is missing.

/// A section, a neutral value, and the names that have it, separated by spaces.
const FIELDS: &[(&str, &str, &str)] = &[
    ("Server", "0", "redis_git_dirty io_threads_active"),
    ("Server", "00000000", "redis_git_sha1 redis_build_id"),
    ("Server", "0.0.0", "gcc_version"),
    ("Server", "10", "hz configured_hz"),
    ("Server", "POSIX clock_gettime", "monotonic_clock"),
    ("Server", "epoll", "multiplexing_api"),
    ("Server", "c11-builtin", "atomicvar_api"),
    ("Server", "no", "process_supervised"),
    ("Server", "ringkv", "executable"),
    ("Server", "", "config_file"),
    (
        "Clients",
        "0",
        "cluster_connections client_recent_max_input_buffer client_recent_max_output_buffer \
         tracking_clients pubsub_clients watching_clients clients_in_timeout_table \
         total_watched_keys total_blocking_keys total_blocking_keys_on_nokey",
    ),
    (
        "Memory",
        "0",
        "used_memory_overhead used_memory_startup allocator_allocated allocator_active \
         allocator_resident allocator_muzzy used_memory_lua used_memory_vm_eval \
         used_memory_scripts_eval number_of_cached_scripts number_of_functions \
         number_of_libraries used_memory_vm_functions used_memory_vm_total used_memory_functions \
         used_memory_scripts allocator_frag_bytes allocator_rss_bytes rss_overhead_bytes \
         mem_fragmentation_bytes mem_not_counted_for_evict mem_replication_backlog \
         mem_total_replication_buffers mem_clients_slaves mem_clients_normal mem_cluster_links \
         mem_aof_buffer mem_overhead_db_hashtable_rehashing active_defrag_running \
         lazyfree_pending_objects lazyfreed_objects",
    ),
    ("Memory", "0B", "used_memory_lua_human used_memory_vm_total_human used_memory_scripts_human"),
    (
        "Memory",
        "1.00",
        "allocator_frag_ratio allocator_rss_ratio rss_overhead_ratio mem_fragmentation_ratio",
    ),
    ("Memory", "100.00%", "used_memory_dataset_perc"),
    ("Memory", "unknown", "mem_allocator"),
    (
        "Persistence",
        "0",
        "async_loading current_cow_peak current_cow_size current_cow_size_age \
         current_save_keys_processed current_save_keys_total rdb_changes_since_last_save \
         rdb_bgsave_in_progress rdb_saves rdb_last_cow_size rdb_last_load_keys_expired \
         rdb_last_load_keys_loaded aof_rewrite_in_progress aof_rewrite_scheduled aof_rewrites \
         aof_rewrites_consecutive_failures aof_last_cow_size module_fork_in_progress \
         module_fork_last_cow_size aof_current_size aof_base_size aof_pending_rewrite \
         aof_buffer_length aof_pending_bio_fsync aof_delayed_fsync",
    ),
    ("Persistence", "0.00", "current_fork_perc"),
    ("Persistence", "1", "aof_enabled"),
    (
        "Persistence",
        "-1",
        "rdb_last_bgsave_time_sec rdb_current_bgsave_time_sec aof_last_rewrite_time_sec \
         aof_current_rewrite_time_sec",
    ),
    // A failed write terminates the process.
    ("Persistence", "ok", "rdb_last_bgsave_status aof_last_bgrewrite_status aof_last_write_status"),
    (
        "Stats",
        "0",
        "total_net_input_bytes total_net_output_bytes total_net_repl_input_bytes \
         total_net_repl_output_bytes sync_full sync_partial_ok sync_partial_err expired_subkeys \
         expired_time_cap_reached_count expire_cycle_cpu_milliseconds evicted_scripts \
         total_eviction_exceeded_time current_eviction_exceeded_time latest_fork_usec \
         total_forks migrate_cached_sockets slave_expires_tracked_keys active_defrag_hits \
         active_defrag_misses active_defrag_key_hits active_defrag_key_misses \
         total_active_defrag_time current_active_defrag_time tracking_total_keys \
         tracking_total_items tracking_total_prefixes unexpected_error_replies \
         dump_payload_sanitizations total_reads_processed total_writes_processed \
         io_threaded_reads_processed io_threaded_writes_processed \
         client_query_buffer_limit_disconnections client_output_buffer_limit_disconnections \
         reply_buffer_shrinks reply_buffer_expands eventloop_cycles eventloop_duration_sum \
         eventloop_duration_cmd_sum instantaneous_eventloop_cycles_per_sec \
         instantaneous_eventloop_duration_usec acl_access_denied_auth acl_access_denied_cmd \
         acl_access_denied_key acl_access_denied_channel",
    ),
    (
        "Stats",
        "0.00",
        "instantaneous_input_kbps instantaneous_output_kbps instantaneous_input_repl_kbps \
         instantaneous_output_repl_kbps expired_stale_perc",
    ),
    // As in ROLE: there is no Redis replication stream.
    (
        "Replication",
        "0",
        "master_repl_offset repl_backlog_active repl_backlog_size repl_backlog_first_byte_offset \
         repl_backlog_histlen",
    ),
    ("Replication", "-1", "second_repl_offset"),
    ("Replication", "no-failover", "master_failover_state"),
    ("Replication", "0000000000000000000000000000000000000000", "master_replid master_replid2"),
    (
        "CPU",
        "0.000000",
        "used_cpu_sys_children used_cpu_user_children used_cpu_sys_main_thread \
         used_cpu_user_main_thread",
    ),
];

/// The names and neutral values of a section's fields.
pub(super) fn fields(section: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let rows = FIELDS.iter().filter(move |(of, ..)| *of == section);
    rows.flat_map(|&(_, value, names)| names.split(' ').map(move |name| (name, value)))
}
