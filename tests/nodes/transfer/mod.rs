//! Import, export and backup between real processes. Content is compared by redis-server's DEBUG DIGEST.

mod access;
mod bank;
mod continuous;
mod dry_run;
mod encodings;
mod fields;
mod files;
mod follow;
mod functions;
mod indexes;
mod large_values;
mod live;
mod lock;
mod moment;
mod omissions;
mod restoring;
mod scheduled;
mod setup;
mod shards;
mod undo;
mod uploads;
mod verify;
