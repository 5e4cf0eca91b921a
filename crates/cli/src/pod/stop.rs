//! `ringkv pod stop`: the hook that Kubernetes runs before it stops a node, whatever the reason is.
//!
//! In doubt it takes the stop for a restart. That is safe for a pod that is scaled away, too: it stops only while no quorum
//! needs it, and the founders then remove it as a member that is down.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::api::ApiError;
use super::this_pod::{NODE_TIMEOUT, Pod};
use crate::membership::block_on;
use crate::output::Failure;
use crate::status::{StopTimes, report, wait_stoppable};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// For how long the API server may be unavailable before the hook goes on without it.
const API_WAIT_MAX: Duration = Duration::from_secs(30);

/// Waits until the pod's node can stop, or the time is up. Returns the exit code.
pub(super) fn wait(pod: &Pod) -> Result<u8, Failure> {
    block_on(async {
        let deadline = Instant::now() + Duration::from_secs(pod.arguments.wait.into());
        if !pod.set.is_founder(&pod.name) {
            wait_while_leaving(pod, deadline).await;
        }
        let limit = deadline.saturating_duration_since(Instant::now());
        let times = StopTimes { timeout: NODE_TIMEOUT, limit, drain: Duration::from_secs(pod.arguments.drain) };
        wait_stoppable(&pod.local_address(), &pod.access()?, times).await
    })
}

/// Waits for as long as the pod is scaled away and its node keeps slots. The next step deals with a node that does not answer.
async fn wait_while_leaving(pod: &Pod, deadline: Instant) {
    let mut shown = String::new();
    let mut answered_at = Instant::now();
    while Instant::now() < deadline
        && let Ok(own) = pod.report().await
        && own.slots_owned != Some(0)
    {
        match pod.api.replicas(&pod.set.name).await {
            Ok(replicas) if pod.set.must_leave(&pod.name, replicas, own.replication_factor) => {
                answered_at = Instant::now();
                report(format!("{} is scaled away; waits until the others have its keys", pod.name), &mut shown);
            }
            Ok(_) => return,
            Err(ApiError::Unavailable(_)) if answered_at.elapsed() < API_WAIT_MAX => {}
            Err(error) => return report(error.to_string(), &mut shown),
        }
        sleep(POLL_INTERVAL).await;
    }
}
