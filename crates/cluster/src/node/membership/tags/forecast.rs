//! What other rules would move, and how long that would take. A node has to look at all its keys for that, so it does so in the
//! background, and is asked until it knows.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::database::name_of;
use ringkv_base::hash_tags::HashTags;
use ringkv_base::ring::{NodeNumber, Slot};
use ringkv_store::unmovable_value_bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::records::OwnRecords;
use crate::replica::Replica;

/// The most keys that one transaction moves.
pub const MOVE_KEYS_MAX: usize = 256;
/// The most bytes of keys and values that one transaction moves, unless a single record is larger.
pub const MOVE_BYTES_MAX: usize = 512 << 10;
/// How many transactions that move keys a node runs at a time.
pub const MOVES_AT_ONCE: usize = 4;
/// The keys of a node's first transactions.
pub const MOVE_KEYS_FIRST: usize = 8;
/// The largest factor by which the number of keys grows from one round of transactions to the next.
pub const MOVE_GROWTH_MAX: usize = 4;

/// What moves cost, as measured with five nodes on two cores.
const NANOS_PER_KEY: u64 = 60_000;
const NANOS_PER_BYTE: u64 = 30;
const ROUND_TRIPS_PER_MOVE: u64 = 9;
/// The switch and the epoch that ends the hold take so long, and so many round trips.
const FIXED_TIME: Duration = Duration::from_millis(100);
const FIXED_ROUND_TRIPS: u64 = 20;
/// About what a record takes beside its name and its value.
const RECORD_BYTES: u64 = 64;
/// So many operators can ask at a time.
const QUESTIONS_MAX: usize = 4;

/// What one node would move: the keys of the slots of which it is the first replica.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::node::membership) struct MoveForecast {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    pub(super) largest_value: u64,
    /// How many bytes each node would get.
    pub(super) gains: BTreeMap<NodeNumber, u64>,
    /// The part of `gains` that cannot move to a disk.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) unmovable_gains: BTreeMap<NodeNumber, u64>,
    /// How long it has taken to look at these slots.
    listing_time: Duration,
}

/// About how long the requests for these keys would wait, with so many replicas.
pub(super) fn pause<'a>(
    forecasts: impl Iterator<Item = &'a MoveForecast>,
    replicas: u16,
    round_trip: Duration,
) -> Duration {
    let (mut nanos, mut rounds, mut listing_time) = (0, 0, Duration::ZERO);
    for forecast in forecasts {
        nanos += forecast.keys * NANOS_PER_KEY + forecast.bytes * NANOS_PER_BYTE;
        rounds = rounds.max(rounds_for(forecast));
        listing_time = listing_time.max(forecast.listing_time);
    }
    let round_trips = FIXED_ROUND_TRIPS + rounds * ROUND_TRIPS_PER_MOVE;
    FIXED_TIME
        + Duration::from_nanos(nanos)
        + listing_time * replicas.into()
        + round_trip * round_trips.try_into().unwrap_or(u32::MAX)
}

/// How many transactions a node runs one after the other, if they grow as fast as they may.
fn rounds_for(forecast: &MoveForecast) -> u64 {
    let mut keys_left = forecast.keys;
    let mut keys = MOVE_KEYS_FIRST;
    let mut rounds = 0;
    while keys_left > 0 {
        keys_left = keys_left.saturating_sub((MOVES_AT_ONCE * keys) as u64);
        keys = MOVE_KEYS_MAX.min(keys * MOVE_GROWTH_MAX);
        rounds += 1;
    }
    forecast.bytes.div_ceil((MOVES_AT_ONCE * MOVE_BYTES_MAX) as u64).max(rounds)
}

/// An id, and the rules.
pub(in crate::node::membership) type Question = (u64, HashTags);

/// The latest questions to this node, with their answers.
#[derive(Default)]
pub(in crate::node::membership) struct Forecasts {
    questions: Mutex<VecDeque<(Question, Option<MoveForecast>)>>,
    asked: Notify,
}

impl Forecasts {
    /// The answer, once it is known.
    pub(in crate::node::membership) fn ask(&self, question: &Question) -> Option<MoveForecast> {
        let mut questions = self.questions.lock();
        if let Some((_, answer)) = questions.iter().find(|(known, _)| known == question) {
            return answer.clone();
        }
        questions.truncate(QUESTIONS_MAX - 1);
        questions.push_front((question.clone(), None));
        self.asked.notify_one();
        None
    }

    /// Answers the questions, until the future is dropped.
    pub(in crate::node::membership) async fn run(&self, replica: &Replica) {
        loop {
            let open = self.questions.lock().iter().rfind(|(_, answer)| answer.is_none()).cloned();
            let Some((question, _)) = open else {
                self.asked.notified().await;
                continue;
            };
            let forecast = count(replica, &question.1).await;
            if let Some((_, answer)) = self.questions.lock().iter_mut().find(|(known, _)| *known == question) {
                *answer = Some(forecast);
            }
        }
    }
}

async fn count(replica: &Replica, rules: &HashTags) -> MoveForecast {
    let (topology, began) = (&*replica.topology, Instant::now());
    let slots = Slot::all().filter(|&slot| topology.replicas(slot)[0] == replica.number).collect();
    let (mut records, mut forecast) = (OwnRecords::of(replica, slots), MoveForecast::default());
    while let Some(page) = records.next(|key| rules.is_misplaced(key)).await {
        for record in page.iter().filter(|record| !record.is_gone) {
            let (key_bytes, value_bytes) = (record.key.len() as u64, record.value_bytes as u64);
            forecast.keys += 1;
            forecast.bytes += key_bytes + value_bytes;
            forecast.largest_value = forecast.largest_value.max(key_bytes + value_bytes + RECORD_BYTES);
            // A node that has the value already keeps a tombstone of the former key.
            let holders = topology.replicas(Slot::of_key(&record.key));
            for &node in topology.replicas(rules.slot_of(name_of(&record.key))).iter() {
                let gained_value = if holders.contains(node) { 0 } else { record.value_bytes };
                let gain = |value_bytes: usize| RECORD_BYTES + key_bytes + value_bytes as u64;
                *forecast.gains.entry(node).or_default() += gain(gained_value);
                *forecast.unmovable_gains.entry(node).or_default() += gain(unmovable_value_bytes(gained_value));
            }
        }
    }
    MoveForecast { listing_time: began.elapsed(), ..forecast }
}
