//! Data that stay and memory that ends: files under faults, eviction in simulated clusters, and real processes.

#[path = "persistence/addresses.rs"]
mod addresses;
#[path = "persistence/cluster_id.rs"]
mod cluster_id;
#[path = "persistence/eviction.rs"]
mod eviction;
#[path = "persistence/files.rs"]
mod files;
#[path = "persistence/format_3.rs"]
mod format_3;
#[path = "persistence/format_4.rs"]
mod format_4;
#[path = "persistence/format_5.rs"]
mod format_5;
#[path = "persistence/format_6.rs"]
mod format_6;
#[path = "persistence/full_disks.rs"]
mod full_disks;
#[path = "persistence/long_commands.rs"]
mod long_commands;
#[path = "persistence/machine.rs"]
mod machine;
#[path = "persistence/members.rs"]
mod members;
#[path = "persistence/processes.rs"]
mod processes;
#[path = "persistence/separate.rs"]
mod separate;
#[path = "persistence/small_files.rs"]
mod small_files;
