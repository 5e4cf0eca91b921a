//! The times that depend on each other, as multiples of `request_timeout`. The compiler checks their order.
//!
//! A pause or a limit on which no other one depends stands beside its code. The times of a link are in `peer/transport/health.rs`.

use std::time::Duration;

/// After so many timeouts, a replica commits a record on its own, and a promise ends.
pub const COMMIT_TIMEOUTS: u32 = 2;
/// An attempt to settle has so many. Its writes come four round trips after its prepares, so its promises last as long.
pub const SETTLING_TIMEOUTS: u32 = 3 * COMMIT_TIMEOUTS;
/// The longest time from an interrupted attempt to settle to the next one.
pub const SETTLING_BACKOFF_TIMEOUTS: u32 = 6;

/// How long a request waits while its node is paused: enough for another node to end a pause whose driver has vanished.
pub const PAUSE_WAIT_TIMEOUTS: u32 = 3;
/// How long a read is repeated during a pause. All other requests wait until it has returned its permit.
pub const PAUSED_REREAD_TIMEOUTS: u32 = PAUSE_WAIT_TIMEOUTS - 1;

/// How long one attempt of an update may take at its proposer: to wait for others, to be tried, and to be reverted.
pub const REPLY_TIMEOUTS: u32 = 4;
/// A request begins further attempts for so long after its first one, or after the last sign of progress.
pub const DEADLINE_TIMEOUTS: u32 = 10;
/// The manual asks for a timeout of so many round trips. Between nodes that are further apart, deadlines count with such a timeout.
pub const ROUND_TRIPS_PER_TIMEOUT: u32 = 4;
/// A request that has been failing for so long is starved. It claims its keys, and waits for a proposer that is merely suspect.
pub const STARVED_TIMEOUTS: u32 = 2;
/// Where a request is starved, an update waits so long for older claims even if these may depend on it.
pub const CLAIM_PATIENCE_TIMEOUTS: u32 = 2;
/// Signs of progress extend the deadline to so many timeouts at most.
pub const EXTENDED_TIMEOUTS_MAX: u32 = 120;

/// How often in each timeout a proposer renews a large transaction or a claim.
pub const RENEWALS_PER_TIMEOUT: u32 = 8;
/// A claim expires when so many renewals are missing.
pub const CLAIM_RENEWALS: u32 = 3;

/// The ledger keeps its entries for so long for a node that answers nobody and sends nothing.
pub const LEDGER_ABSENCE_TIMEOUTS: u32 = REPLY_TIMEOUTS;

const _: () = {
    assert!(SETTLING_TIMEOUTS.is_multiple_of(COMMIT_TIMEOUTS), "the store derives one promise's time from the other's");
    assert!(PAUSE_WAIT_TIMEOUTS < REPLY_TIMEOUTS, "a paused proposer refuses an update before that is overdue");
    assert!(SETTLING_TIMEOUTS < DEADLINE_TIMEOUTS, "a request outlasts the promises of any proposer that has died");
    assert!(
        STARVED_TIMEOUTS + CLAIM_PATIENCE_TIMEOUTS + REPLY_TIMEOUTS < DEADLINE_TIMEOUTS,
        "a starved request has time left for a whole attempt"
    );
    assert!(SETTLING_BACKOFF_TIMEOUTS < DEADLINE_TIMEOUTS, "the next attempt to settle extends a deadline in time");
    assert!(DEADLINE_TIMEOUTS < EXTENDED_TIMEOUTS_MAX, "progress gives more time");
    // One attempt precedes the deadline. After it, a plain write may still be decided, be repeated as an update, be decided
    // again, and wait for the reads that have found it.
    assert!(DEADLINE_TIMEOUTS + 4 * REPLY_TIMEOUTS + 1 < 30, "docs/errors.md gives this figure for a socket timeout");
    assert!(
        1 < CLAIM_RENEWALS && CLAIM_RENEWALS < RENEWALS_PER_TIMEOUT,
        "a claim outlasts a late renewal, but no timeout"
    );
};

/// How long the connection of a restore may write after it has shown its token. The tool waits longer for a node that hangs.
pub const RESTORE_LEASE: Duration = Duration::from_secs(30);

/// How often members dial the node from which their cluster has grown, while nothing listens at its address.
pub const FOUNDER_DIAL_INTERVAL: Duration = Duration::from_millis(25);
/// For how long the clients of a single node wait when it starts with a new directory. A cluster may have grown from
/// this node before it lost its disk, and it can learn that only from the dial of a member.
pub const NEW_DIRECTORY_PAUSE: Duration = FOUNDER_DIAL_INTERVAL.saturating_mul(4);
