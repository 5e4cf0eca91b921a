//! Measures ten times a second: the rates in INFO, the activity of clients, the memory in use, and how busy the threads are.

use std::sync::Arc;

use tokio::time::{Instant, MissedTickBehavior};

use super::workers::Workers;
use crate::command::{OpsPerSecond, Server, advance_activity};

/// Runs until it is dropped.
pub(super) async fn sample(server: Arc<Server>, mut workers: Workers) {
    let mut ticks = tokio::time::interval(OpsPerSecond::INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = Instant::now();
    loop {
        ticks.tick().await;
        let now = Instant::now();
        server.metrics.rates.sample(&server.statistics, now - last);
        last = now;
        advance_activity(&server);
        server.node.memory.follow_usage();
        workers.rebalance();
        server.node.pace.set_cpu_time(workers.cpu_time());
    }
}
