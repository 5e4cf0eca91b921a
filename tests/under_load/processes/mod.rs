//! Clusters of real processes and the `redis` crate: nodes are killed, paused, brought back and asked for keys that they do not
//! hold, and no acknowledged write may be lost.

mod any_node;
mod blocking;
mod collections;
mod key_changes;
mod large_values;
mod load;
mod members;
mod outages;
mod pipelines;
mod publish;
mod same_keys;
mod scripts;
mod stopping;
mod tracking;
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
