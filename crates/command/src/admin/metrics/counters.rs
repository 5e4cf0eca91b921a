//! Counters of connections, commands and bytes.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters for INFO. Sessions add to them; otherwise they are only read and reset.
#[derive(Debug, Default)]
pub struct Statistics {
    /// Connections accepted.
    pub connections: AtomicU64,
    /// Connections refused because of `max_clients` or protected mode.
    pub rejected_connections: AtomicU64,
    /// Commands served, including those of peers.
    pub commands: AtomicU64,
    /// Bytes received from clients and peers.
    pub input_bytes: AtomicU64,
    /// Bytes sent to clients and peers.
    pub output_bytes: AtomicU64,
    /// Connections closed because of a protocol error.
    pub protocol_errors: AtomicU64,
    /// Connections closed because of `client-query-buffer-limit`.
    pub query_buffer_disconnections: AtomicU64,
    /// Connections closed because of `maxmemory-clients`.
    pub(crate) evicted_clients: AtomicU64,
}

impl Statistics {
    /// Adds `amount` to one of the counters.
    pub fn add(counter: &AtomicU64, amount: usize) {
        counter.fetch_add(amount as u64, Ordering::Relaxed);
    }

    /// Resets all counters.
    pub(crate) fn reset(&self) {
        let Self {
            connections,
            rejected_connections,
            commands,
            input_bytes,
            output_bytes,
            protocol_errors,
            query_buffer_disconnections,
            evicted_clients,
        } = self;
        for counter in [
            connections,
            rejected_connections,
            commands,
            input_bytes,
            output_bytes,
            protocol_errors,
            query_buffer_disconnections,
            evicted_clients,
        ] {
            counter.store(0, Ordering::Relaxed);
        }
    }
}
