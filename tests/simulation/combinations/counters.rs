//! Busy counters. Each number is handed out once, and none is skipped.
//!
//! The clients are busy in bursts, and around the beginning of each fault. Now and then a plain write gives a counter a new *start*.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::site::Site;
use crate::checker::Violation;
use crate::support::cluster::ClientReply;
use crate::support::rng::SeededRng;

pub(super) const CLIENTS: usize = 6;
/// Two starts are so far apart.
const START_STEP: u64 = 1_000_000;
const SINGLE: &str = "count:single";
const PAIR: [&str; 2] = ["{count}:a", "{count}:b"];
/// A burst begins at each multiple of the first time, and lasts for the second.
const BURST_PERIOD_MS: u64 = 1000;
const BURST_MS: u64 = 80;
/// The clients are busy for so long before a fault, and twice as long after it.
const LEAD: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Counters(Mutex<State>);

#[derive(Default)]
struct State {
    busy_until: Option<Instant>,
    last_start: u64,
    /// The starts that were acknowledged, each with the events at which it was sent and answered.
    starts: Vec<(u64, u64, u64)>,
    /// By key: each number with the event at which its request was sent, and how many increments have an unknown outcome.
    numbers: BTreeMap<&'static str, Vec<(u64, u64)>>,
    unknown: BTreeMap<&'static str, u64>,
}

impl Counters {
    /// Has the clients be busy, and returns when their rounds overlap.
    pub(super) async fn prepare_for_fault(&self) {
        self.0.lock().unwrap().busy_until = Some(Instant::now() + 3 * LEAD);
        tokio::time::sleep(LEAD).await;
    }

    /// Sends a request if the clients are busy.
    pub(super) async fn count(&self, site: &Site, node: usize, rng: &mut SeededRng) {
        let is_near_fault = self.0.lock().unwrap().busy_until.is_some_and(|until| Instant::now() < until);
        if is_near_fault || site.cluster.elapsed_ms() % BURST_PERIOD_MS < BURST_MS {
            match rng.index(40) {
                0 => self.restart(site, node).await,
                1..20 => self.increment(site, node, &[SINGLE]).await,
                20..25 => self.increment(site, node, &PAIR[..1]).await,
                _ => self.increment(site, node, &PAIR).await,
            }
        }
    }

    async fn restart(&self, site: &Site, node: usize) {
        let sent = site.tick();
        let start = {
            let mut state = self.0.lock().unwrap();
            state.last_start += START_STEP;
            state.last_start
        };
        if site.request(node, &[format!("SET {SINGLE} {start}")]).await[0] == ClientReply::value("+OK") {
            self.0.lock().unwrap().starts.push((start, sent, site.tick()));
        }
    }

    async fn increment(&self, site: &Site, node: usize, keys: &[&'static str]) {
        let sent = site.tick();
        let mut commands: Vec<_> = keys.iter().map(|key| format!("INCR {key}")).collect();
        if keys.len() > 1 {
            commands = ["MULTI".to_owned()].into_iter().chain(commands).chain(["EXEC".to_owned()]).collect();
        }
        let numbers: Vec<u64> = match site.request(node, &commands).await.pop() {
            Some(ClientReply::Value(Some(reply))) => {
                reply.lines().filter_map(|line| line.strip_prefix(':')?.parse().ok()).collect()
            }
            _ => Vec::new(),
        };
        let mut state = self.0.lock().unwrap();
        for (place, &key) in keys.iter().enumerate() {
            match numbers.get(place) {
                Some(&number) => state.numbers.entry(key).or_default().push((number, sent)),
                None => *state.unknown.entry(key).or_default() += 1,
            }
        }
    }

    /// Judges all replies, after a last increment of each counter.
    pub(super) async fn check(&self, site: &Site) -> Result<(), Violation> {
        for keys in [&[SINGLE][..], &PAIR] {
            self.increment(site, site.members()[0], keys).await;
        }
        let state = self.0.lock().unwrap();
        for (key, numbers) in &state.numbers {
            let mut sorted: Vec<u64> = numbers.iter().map(|(number, _)| *number).collect();
            sorted.sort_unstable();
            if let Some([number, _]) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
                return Err(format!("an increment is lost:\n{key} gives {number} twice"));
            }
            let since_starts = sorted.chunk_by(|one, other| one / START_STEP == other / START_STEP);
            let skipped: u64 = since_starts.map(|run| run[run.len() - 1] % START_STEP - run.len() as u64).sum();
            if skipped > state.unknown.get(key).copied().unwrap_or(0) {
                return Err(format!("an increment is repeated:\n{key} has skipped {skipped} numbers"));
            }
        }
        state.numbers.get(SINGLE).into_iter().flatten().try_for_each(|&(number, sent)| state.check_start(number, sent))
    }
}

impl State {
    /// Fails if a number counts from a start that another one had replaced before its request was `sent`.
    fn check_start(&self, number: u64, sent: u64) -> Result<(), Violation> {
        let own = number - number % START_STEP;
        let own_ended =
            if own == 0 { Some(0) } else { self.starts.iter().find(|(start, ..)| *start == own).map(|own| own.2) };
        let replaces =
            |&&(_, began, ended): &&(u64, u64, u64)| own_ended.is_some_and(|own| own < began) && ended < sent;
        match self.starts.iter().find(replaces) {
            Some((start, ..)) => {
                Err(format!("an acknowledged write is lost:\n{SINGLE} gives {number} after it was set to {start}"))
            }
            None => Ok(()),
        }
    }
}
