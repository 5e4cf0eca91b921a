//! Data that stay and memory that ends: files under faults, eviction in simulated clusters, and real processes.

mod addresses;
mod cluster_id;
mod cold;
mod eviction;
mod files;
mod format_3;
mod format_4;
mod format_5;
mod format_6;
mod full_disks;
mod hash_tags;
mod long_commands;
mod machine;
mod members;
mod processes;
mod separate;
mod small_files;
