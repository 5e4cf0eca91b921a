//! The writes of each key, from which follows what a read, a backup or a cluster after a power cut may show.
//!
//! Each value has a *stamp* that no other has. Times are the numbers of events.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::excuses::error_in;
use crate::support::cluster::ClientReply;

/// The stamp of a value, or `None` for a missing key.
pub(super) type Stamp = Option<u64>;

/// The time at which a write of unknown outcome counts as acknowledged.
const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    stamp: Stamp,
    sent: u64,
    acknowledged: u64,
}

/// What each key has before its first write.
const ABSENCE: Write = Write { stamp: None, sent: 0, acknowledged: 0 };

#[derive(Default)]
pub(super) struct Writes(BTreeMap<String, Vec<Write>>);

impl Writes {
    pub(super) fn keys(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    pub(super) fn of(&self, key: &str) -> &[Write] {
        self.0.get(key).map_or(&[ABSENCE], Vec::as_slice)
    }

    /// The stamp of the last write that was not refused.
    pub(super) fn last_stamp(&self, key: &str) -> Stamp {
        self.of(key).last()?.stamp
    }

    /// From now on the write may take effect.
    pub(super) fn note_sent(&mut self, key: &str, stamp: Stamp, sent: u64) {
        self.0.entry(key.to_owned()).or_insert_with(|| vec![ABSENCE]).push(Write { stamp, sent, acknowledged: NEVER });
    }

    /// Notes what a reply says of the outcome of the write that was `sent`.
    pub(super) fn note_reply(&mut self, key: &str, sent: u64, reply: &ClientReply, now: u64) {
        match reply {
            ClientReply::Value(reply) if reply.as_deref().and_then(error_in).is_none() => {
                self.note_acknowledged(key, sent, now);
            }
            ClientReply::NotWritten(_) => self.note_refused(key, sent),
            _ => {}
        }
    }

    pub(super) fn note_acknowledged(&mut self, key: &str, sent: u64, now: u64) {
        for write in self.0.get_mut(key).unwrap().iter_mut().filter(|write| write.sent == sent) {
            write.acknowledged = now;
        }
    }

    pub(super) fn note_refused(&mut self, key: &str, sent: u64) {
        self.0.get_mut(key).unwrap().retain(|write| write.sent != sent);
    }

    /// Whether the key may have had this value at one of these times.
    pub(super) fn explains(&self, key: &str, found: Stamp, times: &RangeInclusive<u64>) -> bool {
        let writes = self.of(key);
        let replaced_at = |write: &Write| {
            let later = writes.iter().filter(|other| other.sent > write.acknowledged);
            later.map(|other| other.acknowledged).min().unwrap_or(NEVER)
        };
        let mut matching = writes.iter().filter(|write| write.stamp == found);
        matching.any(|write| write.sent <= *times.end() && replaced_at(write) >= *times.start())
    }
}

#[test]
fn a_value_is_possible_from_its_request_until_a_later_write_is_acknowledged() {
    let mut writes = Writes::default();
    for (stamp, sent, acknowledged) in [(1, 10, Some(20)), (2, 30, None), (3, 40, Some(50))] {
        writes.note_sent("k", Some(stamp), sent);
        if let Some(now) = acknowledged {
            writes.note_acknowledged("k", sent, now);
        }
    }
    writes.note_sent("k", Some(4), 60);
    writes.note_refused("k", 60);
    let possible_at = |time| {
        let stamps = [None, Some(1), Some(2), Some(3), Some(4)].into_iter();
        stamps.filter(|&stamp| writes.explains("k", stamp, &(time..=time))).collect::<Vec<_>>()
    };
    assert_eq!(possible_at(5), [None]);
    assert_eq!(possible_at(15), [None, Some(1)]);
    assert_eq!(possible_at(25), [Some(1)]);
    assert_eq!(possible_at(45), [Some(1), Some(2), Some(3)]);
    assert_eq!(possible_at(65), [Some(2), Some(3)]);
}
