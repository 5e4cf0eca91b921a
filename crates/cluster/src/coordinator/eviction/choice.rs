//! Which keys go, by policy, from a sample of the candidates.

use ringkv_base::config::MaxmemoryPolicy;
use ringkv_base::ring::NodeNumber;
use ringkv_base::version::{Incarnation, Version};
use ringkv_store::Candidate;

/// Of how many candidates a policy takes one. LRU counts only those that were not read.
const TTL_SAMPLE: usize = 8;
const LFU_SAMPLE: usize = 4;
const OTHER_SAMPLE: usize = 2;
const AGE_SAMPLE: usize = 8;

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
    keep_first(sample, one_of, wanted_bytes);
}

/// As [`choose_victims`], by the time of their last write alone.
pub(super) fn choose_oldest(sample: &mut Vec<Candidate>, wanted_bytes: usize) {
    sample.sort_unstable_by_key(|candidate| candidate.version);
    keep_first(sample, AGE_SAMPLE, wanted_bytes);
}

/// The version of the oldest sixth of the keys, taken after those that were read were written again.
pub(super) fn keep_mark(sample: &mut [Candidate]) -> Version {
    version_at(sample, 6).unwrap_or_default()
}

/// The versions up to which keys that were read have to be written again, and had better be: those of the older two fifths
/// and of the older half, of which [`choose_oldest`] takes long to reach the end. `None` until a tenth of all keys has gone
/// since the `mark` was taken, so the work is in proportion to the evictions however many keys are read.
pub(super) fn next_to_keep(sample: &mut [Candidate], mark: Version) -> Option<(Version, Version)> {
    version_at(sample, 16).filter(|&oldest| oldest > mark)?;
    Some(sample[sample.len() * 2 / 5].version).zip(version_at(sample, 2))
}

/// The version below which one of so many candidates is.
fn version_at(sample: &mut [Candidate], one_of: usize) -> Option<Version> {
    sample.sort_unstable_by_key(|candidate| candidate.version);
    sample.get(sample.len() / one_of).map(|candidate| candidate.version)
}

fn keep_first(sample: &mut Vec<Candidate>, one_of: usize, wanted_bytes: usize) {
    sample.truncate(sample.len().div_ceil(one_of));
    let mut freed = 0;
    sample.retain(|candidate| {
        freed += candidate.bytes;
        freed - candidate.bytes < wanted_bytes
    });
}

/// The number of reads above which LFU writes a key again before it is evicted for its age.
pub(super) fn reads_to_keep(sample: &mut [Candidate]) -> u8 {
    sample.sort_unstable_by_key(|candidate| candidate.reads);
    sample.get(sample.len() / LFU_SAMPLE).map_or(0, |candidate| candidate.reads)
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
