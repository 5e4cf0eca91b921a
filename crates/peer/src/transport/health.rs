//! Whether a peer is alive.
//!
//! When a peer dies, its connections break. When it hangs they do not, and its kernel goes on accepting what it is
//! sent. So silence has to be measured, and it only means something while a request waits for its reply. An idle link
//! therefore sends a watermark as a heartbeat. Time is counted in ticks, an eighth of `request_timeout` each:
//!
//! | ticks | what happens |
//! |---|---|
//! | 0 | a request was queued, or bytes last flowed |
//! | 3 | no activity since: *suspect*. The peer still counts, but others are asked first |
//! | 7 | still none: *down*. Pending exchanges end, and nothing is sent until the next handshake succeeds |
//!
//! A peer that hangs while no request is sent to it gets a heartbeat within 4 ticks, so it is suspect after 7 and down
//! after 11, which is less than one and a half timeouts.

use crate::LinkState;

/// How many ticks make up `request_timeout`.
pub(super) const TICKS_PER_TIMEOUT: u32 = 8;
/// After this many ticks an idle link sends a watermark: half a timeout.
pub(crate) const HEARTBEAT_TICKS: u64 = 4;
/// After this many ticks without activity a peer is suspect.
const SUSPECT_TICKS: u64 = 3;
/// After this many ticks without activity a peer is down. An exchange that has waited that long times out, which is
/// after between 6/8 and 7/8 of the timeout.
pub(crate) const EXCHANGE_TIMEOUT_TICKS: u64 = 7;
const _: () = assert!(SUSPECT_TICKS < EXCHANGE_TIMEOUT_TICKS && EXCHANGE_TIMEOUT_TICKS < TICKS_PER_TIMEOUT as u64);
const _: () = assert!(
    HEARTBEAT_TICKS + EXCHANGE_TIMEOUT_TICKS < 2 * TICKS_PER_TIMEOUT as u64,
    "a hung peer is down within two timeouts"
);

/// Whether a peer responds, as this node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Health {
    /// It replies, or has had no request for long.
    #[default]
    Alive,
    /// It is slow to reply. It still counts as reachable.
    Suspect,
    /// It cannot be reached, or does not reply. It does not count as reachable.
    Down,
}

/// When a peer was last active, in ticks since the connection was made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct LivenessInputs {
    /// When the oldest request without a reply was queued; `None` if there is none, which counts as activity.
    pub(crate) oldest_request_at: Option<u64>,
    /// When the peer last showed other activity.
    pub(crate) last_activity_at: u64,
}

impl Health {
    /// The health of a peer at the tick `now`.
    pub(crate) fn evaluate(link: LinkState, inputs: LivenessInputs, now: u64) -> Self {
        let LivenessInputs { oldest_request_at, last_activity_at } = inputs;
        match (link, oldest_request_at.map(|queued_at| now - queued_at.max(last_activity_at).min(now))) {
            (LinkState::Down, _) | (LinkState::Up, Some(EXCHANGE_TIMEOUT_TICKS..)) => Self::Down,
            (LinkState::Up, Some(SUSPECT_TICKS..)) => Self::Suspect,
            (LinkState::Up, _) => Self::Alive,
        }
    }

    /// The word for it in INFO.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Down => "down",
        }
    }
}

/// The state of a connection's queues, for INFO.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Liveness {
    /// Requests without a reply.
    pub(crate) requests: usize,
    /// How many ticks ago the oldest of them was queued.
    pub(crate) oldest_request_ticks: Option<u64>,
    /// How many ticks ago the last reply came.
    pub(crate) last_reply_ticks: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_makes_a_peer_suspect_after_three_ticks_and_down_after_seven() {
        let at = |now| {
            Health::evaluate(LinkState::Up, LivenessInputs { oldest_request_at: Some(10), last_activity_at: 9 }, now)
        };
        let seen: Vec<Health> = (10..=18).map(at).collect();
        let (alive, suspect, down) = (Health::Alive, Health::Suspect, Health::Down);
        assert_eq!(seen, [alive, alive, alive, suspect, suspect, suspect, suspect, down, down]);
    }

    #[test]
    fn activity_starts_the_count_again() {
        let at = |now| {
            Health::evaluate(LinkState::Up, LivenessInputs { oldest_request_at: Some(10), last_activity_at: 14 }, now)
        };
        assert_eq!([at(16), at(17), at(20), at(21)], [Health::Alive, Health::Suspect, Health::Suspect, Health::Down]);
    }

    #[test]
    fn a_peer_without_requests_is_alive_while_the_link_is_up() {
        let idle = LivenessInputs { oldest_request_at: None, last_activity_at: 0 };
        assert_eq!(Health::evaluate(LinkState::Up, idle, 1000), Health::Alive);
        assert_eq!(Health::evaluate(LinkState::Down, idle, 0), Health::Down);
    }
}
