//! Eviction amid faults. A cache may forget any key, but it must never show an older value.

use std::sync::Arc;

use ringkv::config::MaxmemoryPolicy;

use super::FaultInjector;
use crate::support::history::{Action, ClientRequest, RequestResult};

impl FaultInjector {
    /// For a moment one node has less memory than its keys take, under any policy.
    pub(crate) fn limit_memory(&mut self) {
        let (node, policy) = (self.any_node(), self.rng.pick(MaxmemoryPolicy::ALL));
        if !self.cluster().is_running(node) || policy == MaxmemoryPolicy::NoEviction {
            return;
        }
        let (percent, duration) = (self.rng.within(30..100), self.rng.millis(1..100));
        self.log(format!("{node} has room for {percent} % of its keys for {duration:?}, with {policy}"));
        let (simulation, process) = (Arc::clone(&self.simulation), self.cluster().node(node));
        self.tasks.spawn(async move {
            for key in simulation.keys.iter().step_by(2).filter(|_| !policy.covers_all_keys()) {
                if simulation.cluster.is_running(node) {
                    simulation.cluster.call(node, &format!("EXPIRE {key} 1000000")).await;
                }
            }
            // The limit ends even if the faults do first.
            tokio::spawn(async move {
                let (memory, replica) = (&process.local().memory, process.replica());
                memory.configure(Some(u64::from(u32::MAX)), Some(policy));
                memory.set_limit(replica.store.used_bytes() as u64 * percent / 100);
                tokio::time::sleep(duration).await;
                memory.set_limit(0);
            });
        });
    }
}

/// What a request still shows if its key may vanish at any time: a missing value shows nothing, and of appended values
/// only the last one counts.
pub(crate) fn despite_eviction(mut request: ClientRequest) -> ClientRequest {
    use RequestResult::{Acknowledged, Failed, Returned};
    (request.action, request.result) = match (request.action, request.result) {
        (Action::Append(value), Returned(_)) => (Action::Write(Some(value)), Acknowledged),
        (Action::Append(value), result) => (Action::Write(Some(value)), result),
        (Action::Swap(value), Returned(None)) => (Action::Write(value), Acknowledged),
        (Action::Read, Returned(None)) => (Action::Read, Failed),
        (action, Returned(Some(values))) => (action, Returned(values.rsplit('.').next().map(String::from))),
        other => other,
    };
    request
}
