//! `ringkv status --wait stoppable`: waits until this machine's node can stop without the loss of a quorum.
//!
//! It is for hooks that run before an orchestrator stops a node, such as `preStop` in Kubernetes, whose rolling update
//! may stop a node while another one is down.

use std::io::{self, Write};
use std::time::Duration;

use ringkv_base::health::stop::{awaited_before_stop, do_all_stop};
use tokio::time::{Instant, sleep};

use super::client::survey;
use super::stopping::StoppingNodes;
use super::{Failure, show_once};
use crate::FAILURE;
use crate::connection::Access;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the other hooks get to see that all nodes stop, before this one ends.
const NOTICE_TIME: Duration = Duration::from_secs(2);
const PERMISSIONS: &str = "the user needs +subscribe +pubsub|channels +shutdown &__ringkv__:stopping:*";

/// How long to wait.
#[derive(Clone, Copy)]
pub(crate) struct StopTimes {
    /// For the answer of a node.
    pub(crate) timeout: Duration,
    /// For the other nodes.
    pub(crate) limit: Duration,
    /// Afterwards, for clients to move. The node must still be able to stop then.
    pub(crate) drain: Duration,
}

/// Waits until the node at `address` can stop, or the time is up. Returns the exit code.
pub(crate) async fn wait_stoppable(address: &str, access: &Access, times: StopTimes) -> Result<u8, Failure> {
    let (deadline, mut shown) = (Instant::now() + times.limit, String::new());
    let mut stopping = StoppingNodes::default();
    let mut warned = String::new();
    let mut draining_since = None;
    loop {
        let found = survey(&[address.to_owned()], access, times.timeout).await;
        let Some(own) = found.reports.get(address) else {
            let reason = found.errors.get(address).map_or("", String::as_str);
            if found.refused.contains(address) {
                return Err(Failure::usage_error(format!("{address} refuses this client: {reason}")));
            }
            if !found.busy.contains(address) {
                return show_once((format!("stoppable: {address} does not answer ({reason})\n"), 0));
            }
            report(format!("{address} cannot be asked: {reason}"), &mut shown);
            pause(deadline, times.limit, &shown).await?;
            continue;
        };
        if let Err(error) = stopping.refresh(&own.id, address, access).await {
            report(
                format!("warning: nodes that stop together may not see each other ({error}); {PERMISSIONS}"),
                &mut warned,
            );
        }
        if do_all_stop(own, &stopping.waiting) {
            sleep(times.drain.max(NOTICE_TIME)).await;
            return show_once(("stoppable: all nodes that still run are being stopped\n".to_owned(), 0));
        }
        let awaited = awaited_before_stop(own, &found, &stopping.recent());
        if awaited.is_empty() {
            if draining_since.get_or_insert_with(Instant::now).elapsed() >= times.drain {
                return show_once((format!("stoppable: no key loses its quorum without {}\n", own.id), 0));
            }
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let reason = format!("{} is needed for a quorum; waits for {}", own.id, awaited.join(", "));
        report(reason, &mut shown);
        pause(deadline, times.limit, &shown).await?;
    }
}

/// Writes `reason` to standard error, unless it is the one that was `shown` last.
pub(crate) fn report(reason: String, shown: &mut String) {
    if reason != *shown {
        // If standard error is closed, the exit code still tells.
        let _ = writeln!(io::stderr(), "{reason}");
        *shown = reason;
    }
}

/// Waits for the next attempt, or fails with `reason` if the time is up.
async fn pause(deadline: Instant, limit: Duration, reason: &str) -> Result<(), Failure> {
    if Instant::now() >= deadline {
        return Err(Failure {
            exit_code: FAILURE,
            message: format!("not stoppable after {} s: {reason}", limit.as_secs()),
        });
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}
