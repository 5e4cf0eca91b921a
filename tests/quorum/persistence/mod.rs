//! Simulated disks that fail, lose power or rot; the directories of formats 2 to 4; eviction in simulated clusters.

mod cluster_id;
mod eviction;
mod files;
mod format_3;
mod format_4;
mod full_disks;
mod long_commands;
mod separate;
