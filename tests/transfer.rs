//! Import, export and backup between real processes. Content is compared by redis-server's DEBUG DIGEST.

#[path = "transfer/access.rs"]
mod access;
#[path = "transfer/bank.rs"]
mod bank;
#[path = "transfer/encodings.rs"]
mod encodings;
#[path = "transfer/fields.rs"]
mod fields;
#[path = "transfer/files.rs"]
mod files;
#[path = "transfer/follow.rs"]
mod follow;
#[path = "transfer/functions.rs"]
mod functions;
#[path = "transfer/indexes.rs"]
mod indexes;
#[path = "transfer/live.rs"]
mod live;
#[path = "transfer/moment.rs"]
mod moment;
#[path = "transfer/omissions.rs"]
mod omissions;
#[path = "transfer/scheduled.rs"]
mod scheduled;
#[path = "transfer/setup.rs"]
mod setup;
#[path = "transfer/shards.rs"]
mod shards;
