//! The descriptions of all commands, a file per subject.
//!
//! Arity, flags, keys and categories are those of redis-server 7.0.15, which a test checks; the summaries are our own.
//! Two things differ from Redis on purpose. Tips to ask every shard and add up the replies are left out where one node
//! replies for the whole cluster: DBSIZE summed over nodes would count each key several times. And unsupported options
//! are not listed.

mod acl;
mod auth;
mod bits;
mod client;
mod cluster;
mod connection;
mod counters;
mod data;
mod functions;
mod internal;
mod keys;
mod keyspace;
mod monitoring;
mod pubsub;
mod scripting;
mod server;
mod strings;
mod transactions;

use crate::command::admin::persistence;
use crate::command::key::databases;
use crate::command::{blocking, collections};

use super::spec::CommandSpec;

/// Every command, internal ones and those with subcommands included.
pub(crate) fn all() -> impl Iterator<Item = &'static CommandSpec> {
    let subjects: [&[CommandSpec]; _] = [
        data::COMMANDS,
        counters::COMMANDS,
        strings::COMMANDS,
        keys::COMMANDS,
        bits::COMMANDS,
        server::COMMANDS,
        connection::COMMANDS,
        cluster::COMMANDS,
        keyspace::COMMANDS,
        monitoring::COMMANDS,
        acl::COMMANDS,
        auth::COMMANDS,
        pubsub::COMMANDS,
        transactions::COMMANDS,
        scripting::COMMANDS,
        functions::COMMANDS,
        collections::geo::COMMANDS,
        collections::hash::COMMANDS,
        collections::hyperloglog::COMMANDS,
        collections::list::COMMANDS,
        collections::set::COMMANDS,
        collections::sort::COMMANDS,
        collections::sorted_set::COMMANDS,
        collections::stream::COMMANDS,
        persistence::COMMANDS,
        blocking::COMMANDS,
        databases::COMMANDS,
        crate::command::notifications::COMMANDS,
        internal::COMMANDS,
    ];
    subjects.into_iter().flatten()
}
