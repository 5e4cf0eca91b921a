//! The times that depend on each other, as multiples of `request_timeout`. The compiler checks their order.
//!
//! A pause or a limit on which no other one depends stands beside its code. The times of a link are in `peer/transport/health.rs`.

/// After so many timeouts, a replica commits a record on its own, and a promise ends.
pub(crate) const COMMIT_TIMEOUTS: u32 = 2;
/// An attempt to settle has so many. Its writes come four round trips after its prepares, so its promises last as long.
pub(crate) const SETTLING_TIMEOUTS: u32 = 3 * COMMIT_TIMEOUTS;
/// A read that meets an undecided transaction is repeated for as long as settling may take.
pub(crate) const REREAD_TIMEOUTS: u32 = SETTLING_TIMEOUTS;

/// How long a request waits while its node is paused: enough for another node to end a pause whose driver has vanished.
pub(crate) const PAUSE_WAIT_TIMEOUTS: u32 = 3;
/// How long a read is repeated during a pause. All other requests wait until it has returned its permit.
pub(crate) const PAUSED_REREAD_TIMEOUTS: u32 = PAUSE_WAIT_TIMEOUTS - 1;

/// An update without effect goes to another proposer if it began less than so long ago. A proposer that is cut off needs one
/// timeout to notice.
pub(crate) const FORWARD_TIMEOUTS: u32 = 2;
/// How long an update may take at its proposer: to wait for others, to be tried, and to be reverted.
pub(crate) const REPLY_TIMEOUTS: u32 = 4;
/// For how long after its first failure an update is sent again.
pub(crate) const REPEAT_TIMEOUTS: u32 = 4;
/// The same if clients are throttled meanwhile, so that all work is late.
pub(crate) const OVERLOAD_TIMEOUTS: u32 = 30;
/// Rereads and repetitions begin their time anew with each renewal of a proposer, but for no longer than this.
pub(crate) const RENEWED_TIMEOUTS_MAX: u32 = 120;

/// How often in each timeout a proposer renews a large transaction or a claim.
pub(crate) const RENEWALS_PER_TIMEOUT: u32 = 8;
/// A claim expires when so many renewals are missing.
pub(crate) const CLAIM_RENEWALS: u32 = 3;

/// The ledger keeps its entries for a node that answers nobody for so long.
pub(crate) const LEDGER_ABSENCE_TIMEOUTS: u32 = REPLY_TIMEOUTS;

const _: () = {
    assert!(SETTLING_TIMEOUTS.is_multiple_of(COMMIT_TIMEOUTS), "the store derives one promise's time from the other's");
    assert!(PAUSE_WAIT_TIMEOUTS < REPLY_TIMEOUTS, "a paused proposer refuses an update before that is overdue");
    assert!(FORWARD_TIMEOUTS < REPLY_TIMEOUTS, "an update that is overdue is decided before it is sent again");
    assert!(COMMIT_TIMEOUTS < REPEAT_TIMEOUTS, "an update outlasts the promise of a proposer that has died");
    assert!(
        REPEAT_TIMEOUTS <= OVERLOAD_TIMEOUTS && OVERLOAD_TIMEOUTS <= RENEWED_TIMEOUTS_MAX,
        "more work gets more time"
    );
    assert!(
        1 < CLAIM_RENEWALS && CLAIM_RENEWALS < RENEWALS_PER_TIMEOUT,
        "a claim outlasts a late renewal, but no timeout"
    );
};
