//! Clients of large collections: a queue with several producers and consumers, counters in a hash, and unique members
//! in a set. In half of the scenarios, the last node is cut off during every third change.
//!
//! In some scenarios the counters and the members are arrays in JSON documents. That of the members grows from text into trees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use crate::simulation::Simulation;
use crate::support::cluster::{ClientReply, index};
use crate::support::rng::SeededRng;

/// The keys.
pub(crate) const KEYS: [&str; 4] = ["waiting", "active", "counters", "members"];
/// The first elements, which make the queue so large that deltas and summaries are sent of it.
const FIRST_ELEMENTS: usize = 60;
/// The counters begin here, so that their length does not tell a delta's base from another version.
const FIRST_COUNT: u64 = 1000;
const COUNTERS: usize = 3;

/// How many numbers each document begins with. The counters are trees, and the members are just short of that.
const DOCUMENT_COUNTERS: usize = 3400;
const DOCUMENT_MEMBERS: usize = 2338;

pub(crate) struct Collections {
    told: Mutex<Told>,
    has_documents: bool,
}

/// What clients were told.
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
    /// Whether each member is in the set. Those of which that is not known are left out.
    members: BTreeMap<String, bool>,
    changes: usize,
}

fn is_refused(reply: &ClientReply) -> bool {
    matches!(reply, ClientReply::NotWritten(_) | ClientReply::Reverted(_))
}

impl Collections {
    pub(crate) fn new(has_documents: bool) -> Self {
        Self { told: Mutex::default(), has_documents }
    }

    fn told<T>(&self, act: impl FnOnce(&mut Told) -> T) -> T {
        act(&mut self.told.lock().unwrap())
    }

    fn new_element(&self) -> String {
        self.told(|told| {
            told.elements += 1;
            format!("e{:_<120}", told.elements)
        })
    }

    fn new_member(&self) -> String {
        let element = self.new_element();
        if self.has_documents { format!("1{:0>5}", element.trim_matches(['e', '_'])) } else { element }
    }

    /// The command that does something to a hash or set, or the one that does the same to a document.
    fn either(&self, on_collection: String, on_document: String) -> String {
        if self.has_documents { on_document } else { on_collection }
    }

    /// Makes the collections, before the first fault.
    pub(crate) async fn fill(&self, simulation: &Simulation) {
        let elements: Vec<String> = (0..FIRST_ELEMENTS).map(|_| self.new_element()).collect();
        let pairs: Vec<String> = (0..600).map(|field| format!("{field} {FIRST_COUNT}")).collect();
        let members = if self.has_documents {
            (0..DOCUMENT_MEMBERS).map(|_| self.new_member()).collect()
        } else {
            elements.clone()
        };
        let counts = vec![FIRST_COUNT.to_string(); DOCUMENT_COUNTERS];
        for command in [
            format!("RPUSH waiting {}", elements.join(" ")),
            self.either(
                format!("SADD members {}", members.join(" ")),
                format!("JSON.SET members . [{}]", members.join(",")),
            ),
            self.either(
                format!("HSET counters {}", pairs.join(" ")),
                format!("JSON.SET counters . [{}]", counts.join(",")),
            ),
        ] {
            let reply = simulation.cluster.call(0, &command).await;
            assert!(matches!(reply, ClientReply::Value(_)), "{reply:?}");
        }
        self.told(|told| told.members.extend(members.into_iter().take(FIRST_ELEMENTS).map(|member| (member, true))));
        self.told(|told| told.pushed.extend(elements));
    }

    /// Sends a random request to `node`.
    pub(crate) async fn ask(&self, simulation: &Simulation, rng: &mut SeededRng, node: usize) {
        let update = async |command: String| self.change(simulation, node, &[&command]).await.remove(0);
        let counter = rng.index(COUNTERS);
        match rng.index(8) {
            0 => {
                let element = self.new_element();
                self.note_push(&update(format!("RPUSH waiting {element}")).await, element);
            }
            1 => self.send_series(simulation, node).await,
            2 => self.note_pop(update(format!("LPOP {}", rng.pick(&KEYS[..2]))).await),
            3 => drop(update("LMOVE waiting active LEFT RIGHT".to_owned()).await),
            4 => {
                self.told(|told| told.counts[counter].1 += 1);
                let command = self
                    .either(format!("HINCRBY counters {counter} 1"), format!("JSON.NUMINCRBY counters [{counter}] 1"));
                match update(command).await {
                    ClientReply::Value(_) => self.told(|told| told.counts[counter].0 += 1),
                    reply => self.told(|told| told.counts[counter].1 -= u64::from(is_refused(&reply))),
                }
            }
            5 => {
                let member = self.new_member();
                let command =
                    self.either(format!("SADD members {member}"), format!("JSON.ARRINSERT members . 30 {member}"));
                self.note_member(&update(command).await, member, true);
            }
            6 => {
                let first = self.told(|told| told.members.extract_if(.., |_, is_there| *is_there).next());
                if let Some((member, _)) = first {
                    let command =
                        self.either(format!("SREM members {member}"), format!("JSON.DEL members $[?@=={member}]"));
                    self.note_member(&update(command).await, member, false);
                }
            }
            _ => {
                let (n, w, r) = simulation.scenario.quorum;
                self.check_counter(simulation, (node, counter), r + w > n).await.unwrap();
            }
        }
    }

    /// Two pushes and a pop in one pipeline. They travel as one update, so nothing comes between them.
    async fn send_series(&self, simulation: &Simulation, node: usize) {
        let elements = [self.new_element(), self.new_element()];
        let [first, second] = elements.each_ref().map(|element| format!("RPUSH waiting {element}"));
        let mut replies = self.change(simulation, node, &[&first, &second, "RPOP waiting"]).await;
        let popped = replies.pop().unwrap();
        match &popped {
            ClientReply::Value(element) => assert_eq!(element.as_ref(), Some(&elements[1]), "a series was interrupted"),
            failed => assert!(replies.iter().all(|reply| reply == failed), "a series has failed in part: {replies:?}"),
        }
        replies.iter().zip(elements).for_each(|(reply, element)| self.note_push(reply, element));
        // If its outcome is unknown, it can only have taken an element that is not counted as pushed.
        if matches!(popped, ClientReply::Value(_)) {
            self.note_pop(popped);
        }
    }

    fn note_push(&self, reply: &ClientReply, element: String) {
        match reply {
            ClientReply::Value(_) => self.told(|told| told.pushed.extend([element])),
            reply => self.told(|told| told.refused.extend(is_refused(reply).then_some(element))),
        }
    }

    fn note_pop(&self, reply: ClientReply) {
        match reply {
            ClientReply::Value(element) => self.told(|told| told.popped.extend(element)),
            reply => self.told(|told| told.unknown_pops += usize::from(!is_refused(&reply))),
        }
    }

    async fn change(&self, simulation: &Simulation, node: usize, commands: &[&str]) -> Vec<ClientReply> {
        let (cluster, last) = (&simulation.cluster, usize::from(simulation.scenario.nodes) - 1);
        self.told(|told| told.changes += 1);
        let is_missed = !simulation.scenario.theme.has_single_failures()
            && simulation.scenario.requests.is_multiple_of(2)
            && self.told(|told| told.changes.is_multiple_of(3));
        if is_missed {
            cluster.isolate(last);
        }
        let replies = cluster.call_all(node, commands).await;
        if is_missed {
            (0..last).for_each(|other| cluster.network.heal(index(other), index(last)));
        }
        simulation.history.log(format!("{node} answers {commands:?}: {replies:?}").replace('_', ""));
        replies
    }

    /// Notes the reply to the only request that adds or removes a member at this time.
    fn note_member(&self, reply: &ClientReply, member: String, is_added: bool) {
        let is_done = matches!(reply, ClientReply::Value(_));
        let is_counted = is_done && !(self.has_documents && is_added);
        assert!(!is_counted || *reply == ClientReply::value(":1"), "{member} was lost, or changed twice: {reply:?}");
        if is_done || is_refused(reply) {
            self.told(|told| told.members.insert(member, is_added == is_done));
        }
    }

    /// Checks that the set has each member that was added, and none that was removed or refused.
    async fn check_members(&self, simulation: &Simulation) -> Result<(), String> {
        let reply =
            simulation.cluster.call(0, if self.has_documents { "JSON.GET members" } else { "SMEMBERS members" }).await;
        let ClientReply::Value(Some(set)) = reply else {
            return Err(format!("a set cannot be read although all is well:\n{reply:?}"));
        };
        let count = |member: &str| set.split(['\r', '\n', '[', ',', ']']).filter(|found| *found == member).count();
        self.told(|told| {
            match told.members.iter().find(|(member, is_there)| count(member) != usize::from(**is_there)) {
                Some((member, _)) => Err(format!("a member is wrong:\n{member} is there {} times", count(member))),
                None => Ok(()),
            }
        })
    }

    /// Checks that a read of a counter, if it succeeds, shows no increment twice, and if `is_current` misses none.
    async fn check_counter(
        &self,
        simulation: &Simulation,
        (node, counter): (usize, usize),
        is_current: bool,
    ) -> Result<(), String> {
        let least = if is_current { self.told(|told| told.counts[counter].0) } else { 0 };
        let command = self.either(format!("HGET counters {counter}"), format!("JSON.GET counters [{counter}]"));
        let ClientReply::Value(count) = simulation.cluster.call(node, &command).await else {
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
        self.check_members(simulation).await?;
        let mut seen = self.told(|told| told.popped.clone());
        for key in &KEYS[..2] {
            match simulation.cluster.call(0, &format!("LRANGE {key} 0 -1")).await {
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
