//! A link outlasts the reset of its connection.
//!
//! A closed connection does not show that the peer is gone, since a proxy or a firewall may have restarted. So the link stays up
//! for one *redial*, and new messages wait in its queue. Meanwhile the peer is suspect, so a request that can do without it goes on.
//! If the same process answers, the link goes on with the new connection. Otherwise it is down.

use std::time::Duration;

use ringkv_base::mutation::{Mutation, is_on};
use tokio::time::{Instant, timeout};

use super::backoff::WAIT_MIN;
use super::clock_probe::ClockSample;
use super::link_status::LinkStatusCell;
use crate::{HelloReply, LinkFault};

/// Why a connection has ended.
#[derive(Clone, Debug)]
pub(crate) enum ConnectionEnd {
    /// The other end has closed it.
    Reset(String),
    /// This node has given it up.
    GivenUp(LinkFault),
}

impl ConnectionEnd {
    /// The end of a connection on which the peer has sent something wrong.
    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::GivenUp(LinkFault::Lost(reason.into()))
    }

    /// Whether a redial follows. A connection that is reset right after the last one is no better than one that is refused.
    pub(crate) fn allows_redial(&self, last_redial: Option<Instant>, now: Instant) -> bool {
        matches!(self, Self::Reset(_))
            && last_redial.is_none_or(|at| now - at >= WAIT_MIN)
            && !is_on(Mutation::ResetLinkIsDown)
    }

    /// The fault of the exchanges that were under way.
    pub(crate) fn fault(&self) -> LinkFault {
        match self {
            Self::Reset(reason) => LinkFault::Lost(reason.clone()),
            Self::GivenUp(fault) => fault.clone(),
        }
    }
}

/// Waits for `dial`, but not beyond the `limit`. Returns its connection if that leads to the process that the link had.
pub(crate) async fn redial<C, E>(
    link: &LinkStatusCell,
    fault: &LinkFault,
    limit: Duration,
    dial: impl Future<Output = Result<(C, HelloReply, ClockSample), E>>,
) -> Option<C> {
    // The dials of the link that is down then report why they fail.
    let (connection, hello_reply, clock) = timeout(limit, dial).await.ok()?.ok()?;
    (hello_reply.incarnation == link.incarnation()).then(|| {
        link.redialled(fault, clock);
        connection
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reset_is_followed_by_a_redial_and_not_right_after_another() {
        let start = Instant::now();
        let reset = ConnectionEnd::Reset(String::new());
        assert!(reset.allows_redial(None, start));
        assert!(reset.allows_redial(Some(start), start + WAIT_MIN));
        assert!(!reset.allows_redial(Some(start), start + WAIT_MIN / 2));
        assert!(!ConnectionEnd::GivenUp(LinkFault::TimedOut).allows_redial(None, start));
    }
}
