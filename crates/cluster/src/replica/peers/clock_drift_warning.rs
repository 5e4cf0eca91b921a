//! Decides when to warn about a peer's clock: early, and only once.
//!
//! Beyond `max_clock_drift_ms` a clock no longer counts toward a majority. So the operator must be warned well before,
//! and the log must not fill up while a clock drifts around the threshold.

/// Whether a warning is active for a clock that is off by `offset_ms`. It begins above half of the limit, and ends
/// below three eighths of it.
pub(in crate::replica) fn is_active(was_active: bool, offset_ms: i64, limit_ms: u64) -> bool {
    let off = u128::from(offset_ms.unsigned_abs());
    let limit = u128::from(limit_ms);
    if was_active { 8 * off >= 3 * limit } else { 2 * off > limit }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT_MS: u64 = 60_000;

    #[test]
    fn a_warning_is_raised_beyond_half_of_the_limit_either_way() {
        for (offset_ms, expected) in
            [(0, false), (30_000, false), (30_001, true), (-30_000, false), (-30_001, true), (i64::MIN, true)]
        {
            assert_eq!(is_active(false, offset_ms, LIMIT_MS), expected, "{offset_ms}");
        }
        assert!(!is_active(false, i64::MAX, u64::MAX));
    }

    #[test]
    fn a_clock_that_drifts_around_the_threshold_causes_one_warning() {
        let mut was_active = false;
        let mut changes = 0;
        for offset_ms in [29_000, 31_000, 29_900, 30_100, 23_000, 30_500, 22_000, 29_000, 0] {
            let now = is_active(was_active, offset_ms, LIMIT_MS);
            changes += u32::from(now != was_active);
            was_active = now;
        }
        assert_eq!((changes, was_active), (2, false), "raised once, taken back once");
    }
}
