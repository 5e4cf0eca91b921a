//! The history of the event `command` of LATENCY: for each second, the longest command that reached the threshold.

use std::collections::VecDeque;
use std::time::Duration;

use ringkv_base::time::UnixMs;

/// As in Redis.
const SPIKES_MAX: usize = 160;

/// The longest command of one second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Spike {
    pub(crate) unix_seconds: u64,
    pub(crate) millis: u64,
}

/// The last spikes, oldest first, and the longest of all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct LatencySpikes {
    pub(crate) history: VecDeque<Spike>,
    pub(crate) longest_millis: u64,
}

impl LatencySpikes {
    pub(super) fn add(&mut self, took: Duration, at: UnixMs) {
        let spike = Spike { unix_seconds: at.0 / 1000, millis: u64::try_from(took.as_millis()).unwrap_or(u64::MAX) };
        self.longest_millis = self.longest_millis.max(spike.millis);
        match self.history.back_mut() {
            Some(last) if last.unix_seconds == spike.unix_seconds => last.millis = last.millis.max(spike.millis),
            _ => self.history.push_back(spike),
        }
        if self.history.len() > SPIKES_MAX {
            self.history.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_the_last_seconds_keeps_its_longest_command() {
        let mut spikes = LatencySpikes::default();
        spikes.add(Duration::from_secs(9), UnixMs(0));
        for second in 1..=200 {
            for (millis, at) in [(3, 0), (7, 500), (5, 999)] {
                spikes.add(Duration::from_millis(millis), UnixMs(second * 1000 + at));
            }
        }
        assert!(spikes.history.iter().copied().eq((41..=200).map(|unix_seconds| Spike { unix_seconds, millis: 7 })));
        assert_eq!(spikes.longest_millis, 9000);
    }
}
