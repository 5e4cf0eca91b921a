//! `maxmemory-clients`: closes the largest clients while all together hold too much memory.
//!
//! A task of its own does that, because a client's memory often grows in another session, under the locks of a channel or a key.

use std::collections::BinaryHeap;
use std::sync::Arc;

use super::registry::Client;
use crate::command::admin::metrics::Statistics;
use crate::command::server::Server;

/// Closes clients whenever they exceed their limit, until it is dropped.
pub(crate) async fn evict_clients(server: Arc<Server>) {
    let memory = &server.clients.memory;
    loop {
        memory.exceeded.notified().await;
        let Some(limit) = memory.exceeded_limit() else { continue };
        let clients = server.clients.all();
        let sizes: Vec<usize> = clients.iter().map(|client| client.account.counted_bytes()).collect();
        for position in largest_beyond(&sizes, limit) {
            Statistics::add(&server.statistics.evicted_clients, 1);
            evict(&clients[position], sizes[position], limit);
        }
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

fn evict(client: &Client, bytes: usize, limit: usize) {
    tracing::warn!(
        client = client.id,
        address = %client.address,
        bytes,
        "closed the largest client: the memory of all exceeds maxmemory-clients ({limit} bytes)"
    );
    client.account.set_evicted();
    client.kill_token.kill();
    if let Some(feed) = client.inbox.feed() {
        feed.close();
    }
}
