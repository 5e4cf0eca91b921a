//! Clients that list and count keys, mostly in scripts. A listing has each key that exists throughout, and none that
//! was deleted before.
//!
//! The keys have a database of their own, so that DBSIZE and FLUSHDB concern no other workload. Each is created once,
//! and deleted when some later ones exist. Times are the milliseconds of the cluster.

use std::ops::RangeInclusive;
use std::sync::{Mutex, MutexGuard};

use tokio::time::Instant;

use super::features::Feature;
use super::site::Site;
use super::writes::{Stamp, Writes};
use crate::support::cluster::ClientReply;
use crate::support::rng::SeededRng;

const SELECT: &str = "SELECT 1";
/// A key is deleted when so many later ones have been created.
const KEPT_KEYS: usize = 20;
/// In so many of a hundred changes, a script flushes the database.
const FLUSH_PERCENT: u64 = 3;
/// Only the existence of a key matters, so all values have one stamp.
const PRESENT: Stamp = Some(0);

const KEYS_SCRIPT: &str = "return redis.call('KEYS', 'listed:*')";
const COUNT_SCRIPT: &str = "return redis.call('DBSIZE')";
const SCAN_SCRIPT: &str = "local names, cursor = {}, '0' \
    repeat \
        local page = redis.call('SCAN', cursor, 'COUNT', 8) \
        for _, name in ipairs(page[2]) do table.insert(names, name) end \
        cursor = page[1] \
    until cursor == '0' \
    return names";
const FLUSH_SCRIPT: &str = "local names = redis.call('KEYS', '*') redis.call('FLUSHDB') return names";

#[derive(Default)]
pub(super) struct Listings(Mutex<State>);

#[derive(Default)]
struct State {
    writes: Writes,
    created_keys: usize,
    /// Whether the outcome of a flush is unknown. It may run at any later time, and delete the keys that exist then.
    is_flush_in_doubt: bool,
}

/// How a client asks for the keys or their number.
#[derive(Clone, Copy, Debug)]
enum Question {
    Keys,
    Count,
    KeysInScript,
    CountInScript,
    ScanInScript,
    FlushInScript,
}

impl Question {
    fn command(self, rng: &mut SeededRng) -> String {
        let script = match self {
            Self::Keys => return "KEYS listed:*".to_owned(),
            Self::Count => return "DBSIZE".to_owned(),
            Self::KeysInScript => KEYS_SCRIPT,
            Self::CountInScript => COUNT_SCRIPT,
            Self::ScanInScript => SCAN_SCRIPT,
            Self::FlushInScript => FLUSH_SCRIPT,
        };
        // A script that declares a key may run at another node than its client's.
        format!("EVAL \"{script}\" {}", rng.pick(&["0", "1 anchor"]))
    }

    fn is_count(self) -> bool {
        matches!(self, Self::Count | Self::CountInScript)
    }
}

impl Listings {
    /// Creates a key and deletes an old one, or flushes all. Only one client may call it.
    pub(super) async fn change(&self, site: &Site, node: usize, rng: &mut SeededRng) {
        if rng.happens(FLUSH_PERCENT) {
            return self.flush(site, node, rng).await;
        }
        let sent = site.cluster.elapsed_ms();
        let changes = self.state().begin_change(sent);
        let mut commands = vec![SELECT.to_owned()];
        commands.extend(changes.iter().map(|(key, stamp)| match stamp {
            Some(stamp) => format!("SET {key} {stamp}"),
            None => format!("DEL {key}"),
        }));
        let replies = site.request(node, &commands).await;
        for ((key, _), reply) in changes.iter().zip(&replies[1..]) {
            self.state().writes.note_reply(key, sent, reply, site.cluster.elapsed_ms());
        }
    }

    /// The script returns the keys that it has deleted, so its reply is judged as a listing.
    async fn flush(&self, site: &Site, node: usize, rng: &mut SeededRng) {
        let sent = site.cluster.elapsed_ms();
        let keys = self.state().writes.keys();
        for key in &keys {
            self.state().writes.note_sent(key, None, sent);
        }
        let was_in_doubt = std::mem::replace(&mut self.state().is_flush_in_doubt, true);
        let reply = ask(site, node, Question::FlushInScript, rng).await;
        if !matches!(reply, ClientReply::Value(_) | ClientReply::NotWritten(_)) {
            return;
        }
        self.state().is_flush_in_doubt = was_in_doubt;
        // The script has listed the keys before it deleted them, so its own deletions explain no gap.
        for key in &keys {
            self.state().writes.note_refused(key, sent);
        }
        let ClientReply::Value(Some(reply)) = reply else { return };
        self.judge(site, node, Question::FlushInScript, sent, &reply);
        let mut state = self.state();
        for key in names_in(&reply) {
            state.writes.note_sent(key, None, sent);
            state.writes.note_acknowledged(key, sent, site.cluster.elapsed_ms());
        }
    }

    /// Lists or counts the keys in a random way, and judges the reply.
    pub(super) async fn list(&self, site: &Site, node: usize, rng: &mut SeededRng) {
        use Question::{Count, CountInScript, Keys, KeysInScript, ScanInScript};
        let question = rng.pick(&[Keys, Count, KeysInScript, KeysInScript, CountInScript, ScanInScript]);
        let sent = site.cluster.elapsed_ms();
        let began = Instant::now();
        let ClientReply::Value(Some(reply)) = ask(site, node, question, rng).await else { return };
        // With R = 1, a node without a quorum counts the copies that it reaches.
        let may_be_stale = question.is_count()
            && !site.plan.has(Feature::StrictReads)
            && site.excuses.may_lack_quorum(node, &(began..=Instant::now()));
        if !may_be_stale {
            self.judge(site, node, question, sent, &reply);
        }
    }

    fn judge(&self, site: &Site, node: usize, question: Question, sent: u64, reply: &str) {
        let times = sent..=site.cluster.elapsed_ms();
        let bounds = self.state().bounds(&times, site.plan.may_evict("listed:"));
        let mismatch = if question.is_count() {
            bounds.mismatch_of_count(reply[1..].parse().unwrap())
        } else {
            bounds.mismatch_of_names(&names_in(reply))
        };
        if let Some((check, detail)) = mismatch {
            site.fail(format!("{check}:\n{question:?} at node {node}, sent {sent} ms after the start, {detail}"));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl State {
    /// Chooses the next writes, and notes that they are sent.
    fn begin_change(&mut self, sent: u64) -> Vec<(String, Stamp)> {
        let mut changes = vec![(format!("listed:{}", self.created_keys), PRESENT)];
        changes.extend(self.created_keys.checked_sub(KEPT_KEYS).map(|old| (format!("listed:{old}"), None)));
        self.created_keys += 1;
        for (key, stamp) in &changes {
            self.writes.note_sent(key, *stamp, sent);
        }
        changes
    }

    fn bounds(&self, times: &RangeInclusive<u64>, may_evict: bool) -> Bounds {
        let may_vanish = may_evict || self.is_flush_in_doubt;
        let mut possible = self.writes.keys();
        possible.retain(|key| self.writes.explains(key, PRESENT, times));
        let mut certain = possible.clone();
        certain.retain(|key| !may_vanish && !self.writes.explains(key, None, times));
        Bounds { certain, possible }
    }
}

/// What a listing has to have at least, and what it may have at most.
struct Bounds {
    certain: Vec<String>,
    possible: Vec<String>,
}

impl Bounds {
    /// The check that a count fails, and how.
    fn mismatch_of_count(&self, count: usize) -> Option<(&'static str, String)> {
        let counts = self.certain.len()..=self.possible.len();
        (!counts.contains(&count))
            .then(|| ("a count of keys is wrong", format!("gives {count} in place of {counts:?}")))
    }

    /// The check that a listing fails, and how.
    fn mismatch_of_names(&self, names: &[&str]) -> Option<(&'static str, String)> {
        let missing: Vec<_> = self.certain.iter().filter(|key| !names.contains(&key.as_str())).collect();
        if !missing.is_empty() {
            return Some(("a listing misses keys", format!("lacks {missing:?}")));
        }
        let extra: Vec<_> = names.iter().filter(|name| !self.possible.iter().any(|key| key == *name)).collect();
        (!extra.is_empty()).then(|| ("a listing has deleted keys", format!("has {extra:?}")))
    }
}

async fn ask(site: &Site, node: usize, question: Question, rng: &mut SeededRng) -> ClientReply {
    site.request(node, &[SELECT.to_owned(), question.command(rng)]).await.remove(1)
}

/// The elements of an array of strings.
fn names_in(reply: &str) -> Vec<&str> {
    reply.lines().skip(2).step_by(2).collect()
}
