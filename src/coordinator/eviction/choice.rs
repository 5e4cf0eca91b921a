//! Which keys go, by policy, from a sample of the candidates.

use crate::config::MaxmemoryPolicy;
use crate::ring::NodeNumber;
use crate::store::Candidate;
use crate::version::{Incarnation, Version};

/// Of how many candidates a policy takes one. LRU counts only those that were not read.
const TTL_SAMPLE: usize = 8;
const LFU_SAMPLE: usize = 4;
const OTHER_SAMPLE: usize = 2;

/// Keeps those of `sample` that are to be deleted, no more than free `wanted_bytes`.
pub(super) fn choose_victims(sample: &mut Vec<Candidate>, policy: MaxmemoryPolicy, wanted_bytes: usize) {
    let one_of = match policy {
        MaxmemoryPolicy::VolatileTtl => {
            sample.sort_unstable_by_key(|candidate| candidate.record.expires_at());
            TTL_SAMPLE
        }
        MaxmemoryPolicy::AllKeysLru | MaxmemoryPolicy::VolatileLru => {
            sample.retain(|candidate| candidate.reads == 0);
            sample.sort_unstable_by_key(|candidate| candidate.version.hlc());
            OTHER_SAMPLE
        }
        MaxmemoryPolicy::AllKeysLfu | MaxmemoryPolicy::VolatileLfu => {
            sample.sort_unstable_by_key(|candidate| (candidate.reads, candidate.version.hlc()));
            LFU_SAMPLE
        }
        _ => {
            // A seed that depends on the sample keeps simulations reproducible.
            let seed = sample.iter().map(|candidate| candidate.version.hash64()).fold(0, u64::wrapping_add);
            fastrand::Rng::with_seed(seed).shuffle(sample);
            OTHER_SAMPLE
        }
    };
    sample.truncate(sample.len().div_ceil(one_of));
    let mut freed = 0;
    sample.retain(|candidate| {
        freed += candidate.bytes;
        freed - candidate.bytes < wanted_bytes
    });
}

/// The number of reads above which a key is written again before a horizon passes it.
pub(super) fn reads_to_keep(sample: &mut [Candidate], policy: MaxmemoryPolicy) -> u8 {
    sample.sort_unstable_by_key(|candidate| candidate.reads);
    sample.get(sample.len() / LFU_SAMPLE).filter(|_| policy.is_lfu()).map_or(0, |candidate| candidate.reads)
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
