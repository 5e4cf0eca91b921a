//! Which field of INFO becomes which metric.
//!
//! Names that begin with `redis_` are those of `redis_exporter`, with its units, so that its dashboards work. A metric
//! whose name ends in `_total` is a counter, and times are converted to seconds.

/// A field of INFO, the name of its metric, and what it means.
pub(super) type Mapping = (&'static str, &'static str, &'static str);

/// Fields with a single number.
pub(super) const NODE: &[Mapping] = &[
    ("uptime_in_seconds", "redis_uptime_in_seconds", "Time since the start."),
    ("process_id", "redis_process_id", "The id of the process."),
    ("connected_clients", "redis_connected_clients", "Connected clients."),
    ("blocked_clients", "redis_blocked_clients", "Clients that wait in a blocking command."),
    ("tracking_clients", "redis_tracking_clients", "Clients that track keys."),
    ("cluster_connections", "redis_cluster_connections", "Connections from other nodes."),
    ("maxclients", "redis_config_maxclients", "The limit of clients."),
    ("maxclients", "redis_max_clients", "The limit of clients."),
    ("used_memory", "redis_memory_used_bytes", "Memory in use."),
    ("used_memory_working", "ringkv_memory_working_bytes", "Memory that transactions, repairs and buffers hold."),
    ("used_memory_indexes", "ringkv_memory_indexes_bytes", "Memory that search indexes take."),
    ("used_memory_dataset", "redis_memory_used_dataset_bytes", "Memory that counts toward the limit."),
    ("used_memory_rss", "redis_memory_used_rss_bytes", "Resident memory."),
    ("mem_fragmentation_ratio", "redis_mem_fragmentation_ratio", "Resident memory, divided by the memory in use."),
    ("mem_fragmentation_bytes", "redis_mem_fragmentation_bytes", "Resident memory, less the memory in use."),
    ("used_memory_lua", "redis_memory_used_lua_bytes", "Memory of the Lua VMs."),
    ("used_memory_scripts", "redis_memory_used_scripts_bytes", "Memory of the texts of scripts."),
    ("used_memory_peak", "redis_memory_used_peak_bytes", "The most memory that was in use."),
    ("total_system_memory", "redis_total_system_memory_bytes", "Memory of the machine."),
    ("maxmemory", "redis_memory_max_bytes", "The limit of memory, or 0."),
    ("maxmemory", "redis_config_maxmemory", "The limit of memory, or 0."),
    ("maxmemory_dataset", "ringkv_memory_max_dataset_bytes", "The part of the limit that is left for the keys."),
    ("maxmemory_reached", "ringkv_memory_full", "Whether writes are refused because of the limit."),
    ("system_memory_limit", "ringkv_memory_system_limit_bytes", "The memory limit of the container or the machine."),
    ("total_connections_received", "redis_connections_received_total", "Connections accepted."),
    ("rejected_connections", "redis_rejected_connections_total", "Connections refused."),
    ("total_commands_processed", "redis_commands_processed_total", "Commands of clients and peers."),
    ("total_net_input_bytes", "redis_net_input_bytes_total", "Bytes received."),
    ("total_net_output_bytes", "redis_net_output_bytes_total", "Bytes sent."),
    ("expired_keys", "redis_expired_keys_total", "Keys that have expired."),
    ("evicted_keys", "redis_evicted_keys_total", "Keys that were evicted."),
    ("keyspace_hits", "redis_keyspace_hits_total", "Reads that found their key."),
    ("keyspace_misses", "redis_keyspace_misses_total", "Reads that did not find their key."),
    ("pubsub_channels", "redis_pubsub_channels", "Channels with subscribers."),
    ("pubsub_patterns", "redis_pubsub_patterns", "Patterns with subscribers."),
    ("used_cpu_sys", "redis_cpu_sys_seconds_total", "Processor time in the kernel."),
    ("used_cpu_user", "redis_cpu_user_seconds_total", "Processor time outside the kernel."),
    ("loading", "redis_loading_dump_file", "Whether the node is loading its data."),
    ("rdb_changes_since_last_save", "redis_rdb_changes_since_last_save", "Changes since the last snapshot."),
    ("rdb_bgsave_in_progress", "redis_rdb_bgsave_in_progress", "Whether a snapshot is being written."),
    ("rdb_last_save_time", "redis_rdb_last_save_timestamp_seconds", "When the last snapshot was taken."),
    ("rdb_last_bgsave_status", "redis_rdb_last_bgsave_status", "Whether the last snapshot succeeded."),
    ("aof_enabled", "redis_aof_enabled", "Whether writes go to a log."),
    ("aof_last_write_status", "redis_aof_last_write_status", "Whether the last write to the log succeeded."),
    ("aof_current_size", "redis_aof_current_size_bytes", "The size of the log."),
    ("aof_base_size", "redis_aof_base_size_bytes", "The size of the last snapshot."),
    ("aof_buffer_length", "redis_aof_buffer_length", "Bytes that wait to be written to the log."),
    ("aof_rewrite_in_progress", "redis_aof_rewrite_in_progress", "Whether a snapshot is replacing the log."),
    ("aof_last_bgrewrite_status", "redis_aof_last_bgrewrite_status", "Whether the log could be replaced."),
    ("last_backup_status", "ringkv_last_backup_status", "Whether the last scheduled backup of the cluster was good."),
    ("last_backup_age_seconds", "ringkv_last_backup_age_seconds", "The age of the last good scheduled backup."),
    ("last_backup_shrunk", "ringkv_last_backup_shrunk", "Whether the last backup has far less than a held one."),
    (
        "backup_interval_seconds",
        "ringkv_backup_interval_seconds",
        "The time between two moments of the continuous backup.",
    ),
    ("standby_age_seconds", "ringkv_standby_age_seconds", "The age of the moment that this standby has."),
    ("restore_unfinished", "ringkv_restore_unfinished", "Whether a restore has begun and not ended."),
    ("disk_unwell", "ringkv_disk_unwell", "Whether the disk has failed or is too slow."),
    ("disk_damage_found", "ringkv_disk_damage_found", "Damaged places that were found in the files at the start."),
    ("replication_factor", "ringkv_replication_factor", "N: the replicas of each key."),
    ("write_quorum", "ringkv_write_quorum", "W: the replicas that acknowledge a write."),
    ("read_quorum", "ringkv_read_quorum", "R: the replicas that a read asks."),
    ("peers_known", "ringkv_peers_known", "Other nodes in the configuration."),
    ("peers_up", "ringkv_peers_up", "Other nodes with a working link."),
    ("slots_owned", "ringkv_slots_owned", "Slots of which this node is a replica."),
    ("slots_syncing", "ringkv_slots_syncing", "Slots on which this node has not caught up."),
    ("search_number_of_indexes", "ringkv_search_indexes", "Search indexes."),
    ("search_indexes_building", "ringkv_search_indexes_building", "Search indexes that this node has not built yet."),
    (
        "search_indexes_out_of_memory",
        "ringkv_search_indexes_out_of_memory",
        "Search indexes that do not fit into the memory of this node.",
    ),
    ("topology_epoch", "ringkv_topology_epoch", "The epoch of the members and quorums."),
    ("topology_changing", "ringkv_topology_changing", "Whether a change of the members or quorums is under way."),
    ("topology_refused", "ringkv_topology_refused", "Whether a change was just refused for lack of memory."),
    ("topology_copied_percent", "ringkv_topology_copied_percent", "How much of its next slots this node has copied."),
    ("records_moved", "ringkv_records_moved_total", "Records copied to this node for such changes."),
    ("keys_held", "ringkv_keys_held", "Keys on this node."),
    ("tombstones", "ringkv_tombstones", "Tombstones on this node."),
    ("open_records", "ringkv_uncommitted_records", "Writes that may still be reverted."),
    ("forwarded_requests", "ringkv_forwarded_requests_total", "Requests forwarded to other nodes."),
    ("one_round_updates", "ringkv_one_round_updates_total", "Updates that took one round."),
    ("one_round_fallbacks", "ringkv_one_round_fallbacks_total", "Updates that were tried in one round and needed two."),
    ("decided_requests", "ringkv_decided_requests_total", "Requests that were in doubt and have been decided."),
    ("undecided_requests", "ringkv_undecided_requests_total", "Requests in doubt that could not be decided."),
    ("throttled_clients", "ringkv_throttled_clients", "Clients that are held back because the cluster is overloaded."),
    ("throttled_batches", "ringkv_throttled_batches_total", "How often the requests of a client were held back."),
    ("ledger_bytes", "ringkv_ledger_bytes", "Memory of the stored replies and other entries of the ledger."),
    ("large_values_copied", "ringkv_large_values_copied_total", "Snapshots of large values fetched from other nodes."),
    ("deltas_fetched", "ringkv_deltas_fetched_total", "Deltas fetched in place of large values."),
    ("backlog_bytes", "ringkv_backlog_bytes", "Memory of the recent deltas of large values."),
    (
        "value_cache_bytes",
        "ringkv_value_cache_bytes",
        "Memory of values that this node proposes updates for and does not keep.",
    ),
    ("value_cache_misses", "ringkv_value_cache_misses_total", "Long values that a proposer had to fetch."),
    ("reverted_writes", "ringkv_reverted_writes_total", "Writes that missed their quorum."),
    ("stale_reads", "ringkv_stale_reads_total", "Reads that were found to be stale."),
    ("repairs_by_hint", "ringkv_repairs_by_hint_total", "Records repaired by hints."),
    ("repairs_by_read", "ringkv_repairs_by_read_total", "Records repaired by reads."),
    ("repairs_by_anti_entropy", "ringkv_repairs_by_anti_entropy_total", "Records repaired by anti-entropy."),
    ("sync_records", "ringkv_sync_records_total", "Records fetched to catch up."),
    ("sync_bytes", "ringkv_sync_bytes_total", "Bytes fetched to catch up."),
    ("clock_off_by_ms", "ringkv_clock_error_seconds", "How far the clock is off, if it is beyond the limit."),
    ("protocol_errors", "ringkv_protocol_errors_total", "Connections closed for a protocol error."),
    (
        "client_query_buffer_limit_disconnections",
        "ringkv_query_buffer_disconnections_total",
        "Connections closed because too many of their requests waited.",
    ),
    ("evicted_clients", "ringkv_evicted_clients_total", "Connections closed because of maxmemory-clients."),
];

/// Parts of the `cmdstat_` lines.
pub(super) const COMMAND: &[Mapping] = &[
    ("calls", "redis_commands_total", "Calls of a command."),
    ("usec", "redis_commands_duration_seconds_total", "Time of all calls of a command."),
    ("rejected_calls", "redis_commands_rejected_calls_total", "Calls that were refused."),
    ("failed_calls", "redis_commands_failed_calls_total", "Calls that failed."),
];

/// Parts of the `errorstat_` lines.
pub(super) const ERROR: &[Mapping] = &[("count", "redis_errors_total", "Error replies by their first word.")];

/// Parts of the `db` lines.
pub(super) const DATABASE: &[Mapping] = &[
    ("keys", "redis_db_keys", "Keys of a database on this node."),
    ("expires", "redis_db_keys_expiring", "Keys with an expiry."),
    ("avg_ttl", "redis_db_avg_ttl_seconds", "The mean time to live."),
];

/// Parts of the `peer` lines.
pub(super) const PEER: &[Mapping] = &[
    ("clock_offset_ms", "ringkv_peer_clock_offset_seconds", "How far the peer's clock is ahead."),
    ("in_flight", "ringkv_peer_requests_in_flight", "Requests that the peer has not answered yet."),
    (
        "slots_differing",
        "ringkv_peer_slots_differing",
        "Shared slots that differed in the same way in the last two comparisons.",
    ),
    ("agreed_age_ms", "ringkv_peer_lag_seconds", "Time since all shared slots were seen to be equal."),
    ("hints", "ringkv_peer_hints", "Writes that the peer missed and that are kept for it."),
    ("hint_bytes", "ringkv_peer_hint_bytes", "Bytes of the hints for the peer."),
    ("hints_dropped", "ringkv_peer_hints_dropped_total", "Hints that were left to anti-entropy."),
];
