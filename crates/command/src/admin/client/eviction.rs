//! Closes the largest clients while all together exceed `maxmemory-clients`, and those that have stalled with much of the working memory.
//!
//! A task of its own does that, because a client's memory often grows in another session, under the locks of a channel or a key.

use std::collections::BinaryHeap;
use std::sync::Arc;

use ringkv_base::memory::working::STALL_TIME;
use ringkv_base::pubsub::FeedClosed;
use tokio::time::{Instant, timeout_at};

use super::registry::Client;
use crate::admin::metrics::Statistics;
use crate::server::Server;

/// Closes clients whenever they exceed their limit, until it is dropped.
pub async fn evict_clients(server: Arc<Server>) {
    let memory = &server.clients.memory;
    let mut next_look = Instant::now();
    loop {
        match memory.is_crowded() {
            true => _ = timeout_at(next_look, memory.exceeded.notified()).await,
            false => memory.exceeded.notified().await,
        }
        if let Some(limit) = memory.exceeded_limit() {
            evict_beyond(&server, &server.clients.all(), limit, "the memory of all exceeds maxmemory-clients");
        }
        if Instant::now() >= next_look && memory.is_crowded() {
            next_look = Instant::now() + STALL_TIME / 8;
            let mut stalled = server.clients.all();
            stalled.retain(|client| client.has_stalled(STALL_TIME));
            let limit = server.replica.working_memory.room().capacity / 2;
            evict_beyond(&server, &stalled, limit, "stalled clients hold half of the working memory");
        }
    }
}

/// Closes the largest of these clients, until the others keep within `limit`.
fn evict_beyond(server: &Server, clients: &[Arc<Client>], limit: usize, reason: &str) {
    let sizes: Vec<usize> = clients.iter().map(|client| client.account.counted_bytes()).collect();
    for position in largest_beyond(&sizes, limit) {
        Statistics::add(&server.statistics.evicted_clients, 1);
        let client = &clients[position];
        tracing::warn!(client = client.id, address = %client.address, bytes = sizes[position], "closed the largest client: {reason} ({limit} bytes)");
        evict(client);
    }
}

/// The positions of the largest `sizes`, without which the others keep within `limit`.
fn largest_beyond(sizes: &[usize], limit: usize) -> Vec<usize> {
    let mut total: usize = sizes.iter().sum();
    let mut by_size: BinaryHeap<(usize, usize)> = sizes.iter().copied().zip(0..).collect();
    let mut largest = Vec::new();
    while total > limit
        && let Some((size, position)) = by_size.pop()
    {
        total -= size;
        largest.push(position);
    }
    largest
}

fn evict(client: &Client) {
    client.account.set_evicted();
    client.kill_token.kill();
    if let Some(feed) = client.inbox.feed() {
        feed.close(FeedClosed::OutputLimit);
    }
}
