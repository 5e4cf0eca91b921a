//! Which keys go, by policy, from a sample of the candidates.

use crate::config::MaxmemoryPolicy;
use crate::ring::NodeNumber;
use crate::store::Candidate;
use crate::version::{Incarnation, Version};

/// `volatile-ttl` takes one of this many candidates, the other policies one of two.
const TTL_SAMPLE: usize = 8;

/// Keeps those of `sample` that are to be deleted, no more than free `wanted_bytes`.
pub(super) fn choose_victims(sample: &mut Vec<Candidate>, policy: MaxmemoryPolicy, wanted_bytes: usize) {
    match policy {
        MaxmemoryPolicy::VolatileTtl => sample.sort_by_key(|candidate| candidate.expires_at),
        MaxmemoryPolicy::AllKeysLru | MaxmemoryPolicy::VolatileLru => {
            sample.retain(|candidate| !candidate.was_read);
            sample.sort_by_key(|candidate| candidate.version);
        }
        _ => fastrand::shuffle(sample),
    }
    sample.truncate(sample.len().div_ceil(if policy == MaxmemoryPolicy::VolatileTtl { TTL_SAMPLE } else { 2 }));
    let mut freed = 0;
    sample.retain(|candidate| {
        freed += candidate.bytes;
        freed - candidate.bytes < wanted_bytes
    });
}

/// A version up to which `part` of all `used` bytes were written, by a sample; `None` if that is empty. No record has
/// this version, so every replica takes it for newer than what it removes.
pub(super) fn choose_horizon(sample: &mut [Candidate], part: usize, used: usize) -> Option<Version> {
    sample.sort_by_key(|candidate| candidate.version);
    let (total, mut passed) = (sample.iter().map(|candidate| candidate.bytes as u128).sum::<u128>(), 0);
    let last = sample.iter().find(|candidate| {
        passed += candidate.bytes as u128;
        passed * used as u128 >= total * part.min(used) as u128
    })?;
    Some(Version::new(last.version.hlc().next(), NodeNumber(0), Incarnation::default()))
}
