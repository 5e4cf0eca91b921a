//! The list of all families of commands. Each has its specifications in a `specs.rs` beside the code that serves it.
//!
//! Arity, flags, keys and categories are those of redis-server 7.0.15, which a test checks; the summaries are our own.
//! Two things differ from Redis on purpose. Tips to ask every shard and add up the replies are left out where one node
//! replies for the whole cluster: DBSIZE summed over nodes would count each key several times. And unsupported options
//! are not listed.

use crate::admin;
use crate::admin::{acl, client};
use crate::data::{collections, key, string};
use crate::request::internal;
use crate::services::{blocking, notifications, pubsub, scripting, search, transaction};

use super::spec::CommandSpec;
use super::specs;

/// Every command, internal ones and those with subcommands included, in the order in which COMMAND lists them.
pub(super) fn all() -> impl Iterator<Item = &'static CommandSpec> {
    let families: [&[CommandSpec]; _] = [
        key::specs::READS_AND_WRITES,
        string::specs::COUNTERS,
        string::specs::STRINGS,
        key::specs::ANY_TYPE,
        string::specs::BITMAPS,
        key::specs::DATABASE,
        admin::specs::SERVER,
        specs::COMMANDS,
        client::specs::CONNECTION,
        admin::cluster::specs::COMMANDS,
        key::specs::KEYSPACE,
        admin::specs::MONITORING,
        acl::specs::COMMANDS,
        client::specs::CONTROL,
        pubsub::specs::COMMANDS,
        transaction::specs::COMMANDS,
        scripting::specs::SCRIPTS,
        scripting::specs::FUNCTIONS,
        collections::geo::COMMANDS,
        collections::hash::COMMANDS,
        collections::hash::EXPIRY_COMMANDS,
        collections::hyperloglog::COMMANDS,
        collections::json::COMMANDS,
        collections::list::COMMANDS,
        collections::set::COMMANDS,
        collections::sort::COMMANDS,
        collections::sorted_set::COMMANDS,
        collections::stream::COMMANDS,
        search::specs::COMMANDS,
        admin::persistence::specs::COMMANDS,
        blocking::specs::COMMANDS,
        key::specs::MOVE,
        key::rename::previous_release::STEPS,
        key::specs::HASH_TAGS,
        notifications::specs::COMMANDS,
        internal::specs::COMMANDS,
    ];
    families.into_iter().flatten()
}

#[cfg(test)]
mod tests;
