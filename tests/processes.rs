//! Clusters of real processes and the `redis` crate: nodes are killed, paused, brought back and asked for keys that they do not
//! hold, and no acknowledged write may be lost.

#[path = "processes/any_node.rs"]
mod any_node;
#[path = "processes/blocking.rs"]
mod blocking;
#[path = "processes/collections.rs"]
mod collections;
#[path = "processes/key_changes.rs"]
mod key_changes;
#[path = "processes/large_values.rs"]
mod large_values;
#[path = "processes/load.rs"]
mod load;
#[path = "processes/members.rs"]
mod members;
#[path = "processes/outages.rs"]
mod outages;
#[path = "processes/pipelines.rs"]
mod pipelines;
#[path = "processes/publish.rs"]
mod publish;
#[path = "processes/same_keys.rs"]
mod same_keys;
#[path = "processes/scripts.rs"]
mod scripts;
#[path = "processes/stopping.rs"]
mod stopping;
#[path = "processes/tracking.rs"]
mod tracking;
#[path = "processes/transactions.rs"]
mod transactions;

use std::time::{Duration, Instant};

use crate::harness::{Cluster, Layout, RawClient, Reply, Signal, TIMEOUT, command, poll, wait_until};

/// Sends a command whose words are separated by spaces, and returns the reply.
fn ask(client: &mut RawClient, line: &str) -> Reply {
    client.ask(&line.split(' ').collect::<Vec<_>>())
}

#[allow(clippy::print_stdout, reason = "a figure for whoever reads the test's output")]
fn report(text: &str) {
    println!("{text}");
}
