//! The wait until a cluster is ready for a restore, or for its next step.

use ringkv_base::health::node_report::NodeState;
use ringkv_base::health::verdict::{Verdict, assess};

use crate::Failure;
use crate::status::no_reply_reason;
use crate::transfer::client::{Backoff, Target};
use crate::transfer::failure;

/// Waits until the cluster has `count` members and its quorums, and no change is under way. A backup may not fit into fewer nodes.
pub(super) fn wait_for_members(target: &Target, count: usize) -> Result<(), Failure> {
    let mut backoff = Backoff::new(target.retry_period);
    loop {
        let found = target.survey()?;
        let reason = match assess(&found) {
            None if found.first_refusal().is_some() => return Err(failure(no_reply_reason(&found))),
            None => no_reply_reason(&found),
            Some(cluster) if cluster.rows.len() < count => {
                format!("the cluster has {} of {count} members", cluster.rows.len())
            }
            Some(cluster)
                if matches!(cluster.verdict, Verdict::Unavailable(_))
                    || cluster.rows.iter().any(|row| row.state == NodeState::Syncing)
                    || found.reports.values().any(|report| report.is_changing) =>
            {
                cluster.verdict.reason().to_owned()
            }
            Some(_) => return Ok(()),
        };
        backoff.pause(&reason)?;
    }
}
