//! Measures ten times a second: the rates in INFO, the activity of clients, the memory in use, and how busy the threads are.

use std::sync::Arc;

use ringkv_cluster::node::{memory_limit_of_machine, resident_memory};
use ringkv_command::{OpsPerSecond, Server, advance_activity};
use tokio::time::{Instant, MissedTickBehavior};

use super::workers::Workers;

/// The limit of a container can change while it runs. It is read again after so many measurements.
const TICKS_PER_LIMIT: u32 = 50;

/// Runs until it is dropped.
pub(super) async fn sample(server: Arc<Server>, mut workers: Workers) {
    let mut ticks = tokio::time::interval(OpsPerSecond::INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = Instant::now();
    let mut machine_limit = None;
    for tick in (0..TICKS_PER_LIMIT).cycle() {
        ticks.tick().await;
        let now = Instant::now();
        server.metrics.rates.sample(&server.statistics, now - last);
        last = now;
        advance_activity(&server);
        server.node.memory.follow_usage();
        if tick == 0 {
            machine_limit = memory_limit_of_machine();
        }
        if let Some(limit) = machine_limit
            && let Some(resident) = resident_memory()
        {
            server.node.memory.follow_machine(limit, resident);
        }
        workers.rebalance();
        server.node.pace.set_cpu_time(workers.cpu_time());
    }
}
