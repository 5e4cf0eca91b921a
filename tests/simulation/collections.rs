//! Clients of large collections: a queue with several producers and consumers, and counters in a hash.

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::simulation::Simulation;
use crate::support::cluster::ClientReply;
use crate::support::rng::SeededRng;

/// The keys.
pub(crate) const KEYS: [&str; 3] = ["waiting", "active", "counters"];
/// The first elements, which make the queue so large that deltas and summaries are sent of it.
const FIRST_ELEMENTS: usize = 60;
/// The counters begin here, so that their length does not tell a delta's base from another version.
const FIRST_COUNT: u64 = 1000;
const COUNTERS: usize = 3;

/// What clients were told.
#[derive(Default)]
pub(crate) struct Collections(Mutex<Told>);

#[derive(Default)]
struct Told {
    elements: usize,
    pushed: BTreeSet<String>,
    refused: BTreeSet<String>,
    popped: Vec<String>,
    /// Pops whose outcome is unknown: each may have lost an element.
    unknown_pops: usize,
    /// For each counter, the increments that are certain, and those that were not refused.
    counts: [(u64, u64); COUNTERS],
}

fn is_refused(reply: &ClientReply) -> bool {
    matches!(reply, ClientReply::NotWritten(_) | ClientReply::Reverted(_))
}

impl Collections {
    fn told<T>(&self, act: impl FnOnce(&mut Told) -> T) -> T {
        act(&mut self.0.lock().unwrap())
    }

    fn new_element(&self) -> String {
        self.told(|told| {
            told.elements += 1;
            format!("e{:_<120}", told.elements)
        })
    }

    /// Makes the collections, before the first fault.
    pub(crate) async fn fill(&self, simulation: &Simulation) {
        let elements: Vec<String> = (0..FIRST_ELEMENTS).map(|_| self.new_element()).collect();
        let pairs: Vec<String> = (0..600).map(|field| format!("{field} {FIRST_COUNT}")).collect();
        for command in [format!("RPUSH waiting {}", elements.join(" ")), format!("HSET counters {}", pairs.join(" "))] {
            let reply = simulation.cluster.update(0, &command).await;
            assert!(matches!(reply, ClientReply::Value(_)), "{reply:?}");
        }
        self.told(|told| told.pushed.extend(elements));
    }

    /// Sends a random request to `node`.
    pub(crate) async fn ask(&self, simulation: &Simulation, rng: &mut SeededRng, node: usize) {
        let update = async |command: String| {
            let reply = simulation.cluster.update(node, &command).await;
            simulation.history.log(format!("{node} answers {command}: {reply:?}").replace('_', ""));
            reply
        };
        let counter = rng.index(COUNTERS);
        match rng.index(6) {
            0 | 1 => {
                let element = self.new_element();
                match update(format!("RPUSH waiting {element}")).await {
                    ClientReply::Value(_) => self.told(|told| told.pushed.extend([element])),
                    reply => self.told(|told| told.refused.extend(is_refused(&reply).then_some(element))),
                }
            }
            2 => match update(format!("LPOP {}", rng.pick(&KEYS[..2]))).await {
                ClientReply::Value(element) => self.told(|told| told.popped.extend(element)),
                reply => self.told(|told| told.unknown_pops += usize::from(!is_refused(&reply))),
            },
            3 => drop(update("LMOVE waiting active LEFT RIGHT".to_owned()).await),
            4 => {
                self.told(|told| told.counts[counter].1 += 1);
                match update(format!("HINCRBY counters {counter} 1")).await {
                    ClientReply::Value(_) => self.told(|told| told.counts[counter].0 += 1),
                    reply => self.told(|told| told.counts[counter].1 -= u64::from(is_refused(&reply))),
                }
            }
            _ => {
                let (n, w, r) = simulation.scenario.quorum;
                self.check_counter(simulation, (node, counter), r + w > n).await.unwrap();
            }
        }
    }

    /// Checks that a read of a counter, if it succeeds, shows no increment twice, and if `is_current` misses none.
    async fn check_counter(
        &self,
        simulation: &Simulation,
        (node, counter): (usize, usize),
        is_current: bool,
    ) -> Result<(), String> {
        let least = if is_current { self.told(|told| told.counts[counter].0) } else { 0 };
        let ClientReply::Value(count) = simulation.cluster.query(node, &format!("HGET counters {counter}")).await
        else {
            return Ok(());
        };
        let count = count.map_or(0, |count| count.parse::<u64>().unwrap() - FIRST_COUNT);
        let possible = least..=self.told(|told| told.counts[counter].1);
        if possible.contains(&count) {
            Ok(())
        } else {
            Err(format!("a counter is wrong:\n{counter} is {count} at {node}, not {possible:?}"))
        }
    }

    /// Checks, once all replicas are equal, that no element is there twice, and that none is lost but by a pop whose
    /// outcome is unknown.
    pub(crate) async fn check(&self, simulation: &Simulation) -> Result<(), String> {
        let mut seen = self.told(|told| told.popped.clone());
        for key in &KEYS[..2] {
            match simulation.cluster.update(0, &format!("LRANGE {key} 0 -1")).await {
                ClientReply::Value(Some(list)) => {
                    seen.extend(list.lines().filter(|line| line.starts_with('e')).map(String::from));
                }
                reply => return Err(format!("a list cannot be read although all is well:\n{reply:?}")),
            }
        }
        for counter in 0..COUNTERS {
            self.check_counter(simulation, (0, counter), true).await?;
        }
        let distinct: BTreeSet<String> = seen.iter().cloned().collect();
        self.told(|told| match told.pushed.difference(&distinct).count() {
            _ if distinct.len() < seen.len() => Err("an element is there twice".to_owned()),
            _ if !distinct.is_disjoint(&told.refused) => Err("an element is there whose push was refused".to_owned()),
            lost if lost > told.unknown_pops => Err(format!("elements are lost:\n{lost}")),
            _ => Ok(()),
        })
    }
}
