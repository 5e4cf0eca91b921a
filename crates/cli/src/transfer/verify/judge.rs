//! Decides whether a key differs, or only seems to because it is being written: plain functions without I/O.

use std::fmt;
use std::time::{Duration, Instant};

use ringkv_base::time::UnixMs;
use ringkv_base::value::Kind;

/// A key differs if it has not changed at either side for so long. An import or an export that follows lags by less.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// For so long a key that keeps changing may yet be found equal.
const PATIENCE: Duration = Duration::from_secs(10);

/// What a server has under a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct State {
    /// The type and the fingerprint of the value; `None` if ringkv cannot keep all of it.
    pub(super) value: Option<(Kind, u64)>,
    pub(super) expires_at: Option<UnixMs>,
}

/// What both sides have under a key at about the same time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Look {
    pub(super) source: Option<State>,
    pub(super) cluster: Option<State>,
    /// By how much equal expiries may seem to differ.
    pub(super) tolerance_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Difference {
    OnlyAtSource,
    OnlyInCluster,
    Unsupported,
    Type,
    Value,
    Expiry,
    /// It has been written all the time, and was never equal.
    Changing,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OnlyAtSource => "only at the source",
            Self::OnlyInCluster => "only in the cluster",
            Self::Unsupported => "cannot be kept whole",
            Self::Type => "another type",
            Self::Value => "another value",
            Self::Expiry => "another expiry",
            Self::Changing => "keeps changing",
        })
    }
}

impl Difference {
    fn between(source: Option<State>, cluster: Option<State>, tolerance_ms: u64) -> Option<Self> {
        let (source, cluster) = match (source, cluster) {
            (None, None) => return None,
            (Some(_), None) => return Some(Self::OnlyAtSource),
            (None, Some(_)) => return Some(Self::OnlyInCluster),
            (Some(source), Some(cluster)) => (source, cluster),
        };
        let is_same_expiry = match (source.expires_at, cluster.expires_at) {
            (Some(one), Some(other)) => one.0.abs_diff(other.0) <= tolerance_ms,
            (one, other) => one == other,
        };
        match (source.value, cluster.value) {
            (one, other) if one == other => (!is_same_expiry).then_some(Self::Expiry),
            (Some((one, _)), Some((other, _))) if one == other => Some(Self::Value),
            (Some(_), Some(_)) => Some(Self::Type),
            _ => Some(Self::Unsupported),
        }
    }
}

impl Look {
    pub(super) fn difference(self) -> Option<Difference> {
        Difference::between(self.source, self.cluster, self.tolerance_ms)
    }

    /// Whether either side has changed since an `earlier` look.
    fn has_changed_since(self, earlier: Self) -> bool {
        let differs = |one, other| Difference::between(one, other, self.tolerance_ms).is_some();
        differs(earlier.source, self.source) || differs(earlier.cluster, self.cluster)
    }
}

/// A key that has differed at each look so far.
pub(super) struct Suspect {
    pub(super) database: u64,
    pub(super) name: Vec<u8>,
    look: Look,
    /// When that look was first seen.
    unchanged_since: Instant,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    Equal,
    Differs(Difference),
    LookAgain,
}

impl Suspect {
    pub(super) fn new(database: u64, name: Vec<u8>, look: Look, now: Instant) -> Self {
        Self { database, name, look, unchanged_since: now }
    }

    /// Takes a further `look`. Those have been taken since `began`.
    pub(super) fn judge(&mut self, look: Look, began: Instant, now: Instant) -> Verdict {
        let Some(difference) = look.difference() else { return Verdict::Equal };
        if look.has_changed_since(self.look) {
            self.look = look;
            self.unchanged_since = now;
            if now - began >= PATIENCE {
                return Verdict::Differs(Difference::Changing);
            }
        }
        if now - self.unchanged_since >= QUIET_TIME { Verdict::Differs(difference) } else { Verdict::LookAgain }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(source: u64, cluster: u64) -> Look {
        let state = |fingerprint| Some(State { value: Some((Kind::String, fingerprint)), expires_at: None });
        Look { source: state(source), cluster: state(cluster), tolerance_ms: 0 }
    }

    #[test]
    fn a_key_differs_once_it_rests_or_never_becomes_equal() {
        let began = Instant::now();
        let verdicts = |looks: &[(u64, Look)]| {
            let mut suspect = Suspect::new(0, Vec::new(), look(1, 0), began);
            let judge = |&(second, look)| suspect.judge(look, began, began + Duration::from_secs(second));
            looks.iter().map(judge).collect::<Vec<_>>()
        };
        assert_eq!(verdicts(&[(1, look(1, 0)), (2, look(1, 1))]), [Verdict::LookAgain, Verdict::Equal]);
        assert_eq!(
            verdicts(&[(3, look(2, 1)), (5, look(2, 1)), (6, look(2, 1))]),
            [Verdict::LookAgain, Verdict::LookAgain, Verdict::Differs(Difference::Value)]
        );
        assert_eq!(
            verdicts(&[(9, look(2, 1)), (10, look(3, 2))]),
            [Verdict::LookAgain, Verdict::Differs(Difference::Changing)]
        );
    }

    #[test]
    fn only_two_expiries_have_a_tolerance() {
        let expiring = |time: Option<u64>| Some(State { value: Some((Kind::String, 1)), expires_at: time.map(UnixMs) });
        for (one, other, expected) in [
            (Some(5), Some(7), None),
            (Some(5), Some(8), Some(Difference::Expiry)),
            (None, Some(1), Some(Difference::Expiry)),
        ] {
            assert_eq!(Difference::between(expiring(one), expiring(other), 2), expected);
        }
    }
}
