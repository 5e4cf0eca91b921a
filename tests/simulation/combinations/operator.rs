//! The operator changes the members, the settings and the rules, and restarts nodes: one step after the other, in a random order.

use std::sync::atomic::{AtomicBool, Ordering};

use ringkv::topology::ChangeRequest;
use tokio::time::Instant;

use super::excuses::Excuse;
use super::faults::{bring_back, choose_victim, excuse_outage};
use super::features::Feature;
use super::plan::{Assignment, MAXMEMORY, Plan};
use super::site::Site;
use crate::checker::Violation;
use crate::support::cluster::members::{join, leave};
use crate::support::rng::SeededRng;

const PROGRESS_PAUSE_MS: u64 = 2000;

const STEPS: [Feature; 6] = [
    Feature::Join,
    Feature::Leave,
    Feature::Replace,
    Feature::ChangeOfSettings,
    Feature::ChangeOfRules,
    Feature::RollingRestart,
];

impl Plan {
    /// Those of these features that it has, in a random order, each with its random numbers.
    pub(super) fn shuffle(self, features: &[Feature]) -> Vec<(Feature, SeededRng)> {
        let drawn = features.iter().filter(|&&feature| self.has(feature));
        let mut drawn: Vec<_> = drawn.map(|&feature| (feature, self.rng(feature))).collect();
        drawn.sort_by_cached_key(|(_, rng)| rng.clone().fork().next());
        drawn
    }

    /// What the operator changes. Each value promises at least as much as the one before, so the judges need not know when it takes effect.
    pub(super) fn changed_settings(self) -> Vec<Assignment> {
        let has_directory = !self.has(Feature::NoDirectory);
        let has_limit = self.has(Feature::MemoryLimit);
        let choices = [
            (true, "maxmemory", (if has_limit { 2 * MAXMEMORY } else { 64 * MAXMEMORY }).to_string()),
            (has_directory, "cold_bytes_max", "2gb".to_owned()),
            (has_directory, "appendonly", "yes".to_owned()),
            (has_directory, "appendfsync", "always".to_owned()),
            (true, "notify_keyspace_events", "KEA".to_owned()),
            (!self.has(Feature::SingleNode), "read_quorum", "2".to_owned()),
        ];
        let mut rng = self.rng(Feature::ChangeOfSettings);
        let chosen = choices.into_iter().filter(|&(is_possible, ..)| rng.happens(40) && is_possible);
        chosen.map(|(_, key, value)| (key, value)).collect()
    }
}

pub(super) async fn run(site: &Site) -> Result<(), Violation> {
    for (step, mut rng) in site.plan.shuffle(&STEPS) {
        site.cluster.sleep_ms(rng.within(0..600)).await;
        site.log(format!("{step:?} begins"));
        site.step_begins.notify_waiters();
        match step {
            Feature::Join => add_member(site, None).await?,
            Feature::Replace => add_member(site, Some(site.any_member(&mut rng))).await?,
            Feature::Leave => remove_members(site, &mut rng).await?,
            Feature::ChangeOfSettings => change_settings(site).await?,
            Feature::ChangeOfRules => change_rules(site, &mut rng).await?,
            _ => restart_in_turn(site).await,
        }
        site.log(format!("{step:?} has ended"));
    }
    Ok(())
}

async fn add_member(site: &Site, replaced: Option<usize>) -> Result<(), Violation> {
    let cluster = &site.cluster;
    let new = cluster.indices().end;
    let mut request = join(new, replaced);
    if let ChangeRequest::Join(member) = &mut request {
        member.maxmemory = cluster.settings.maxmemory;
        member.cold_bytes_max = cluster.settings.cold_bytes_max;
    }
    let concerned: Vec<_> = replaced.into_iter().chain([new]).collect();
    change_members(site, &request, &concerned).await
}

async fn remove_members(site: &Site, rng: &mut SeededRng) -> Result<(), Violation> {
    for _ in 0..rng.within(1..3) {
        let node = site.any_member(rng);
        change_members(site, &leave(node), &[node]).await?;
    }
    Ok(())
}

/// Carries out a change by which these nodes come or go, unless it is refused for lack of memory.
async fn change_members(site: &Site, request: &ChangeRequest, concerned: &[usize]) -> Result<(), Violation> {
    let excuses = concerned.iter().map(|&node| Excuse::NodeIsDown(node)).chain([Excuse::ChangeOfMembers]);
    let begun: Vec<_> = excuses.map(|excuse| site.excuses.begin(excuse)).collect();
    let asked_at = Instant::now();
    let epoch_before = site.cluster.state().epoch;
    let is_accepted = AtomicBool::new(false);
    let attempt = async |node| {
        let outcome = site.cluster.request(node, request).await;
        is_accepted.store(outcome.is_ok(), Ordering::Relaxed);
        accept_lack_of_memory(site, outcome)
    };
    site.persist(&format!("{request:?}"), attempt).await?;
    // A node that could not be asked was not checked, and may lack the memory.
    let may_fill_a_node = site
        .excuses
        .at(&(asked_at..=Instant::now()))
        .iter()
        .any(|excuse| matches!(excuse, Excuse::Trouble | Excuse::NoQuorum));
    site.set_distances();
    let until_carried_out = async {
        site.cluster.until_stable().await;
        // The only node that has installed the change may have died, so that the others are stable in the old epoch.
        if is_accepted.load(Ordering::Relaxed) && site.cluster.state().epoch == epoch_before {
            site.cluster.wait_until("the change has begun", |cluster| cluster.state().epoch > epoch_before).await;
            site.cluster.until_stable().await;
        }
    };
    tokio::select! {
        biased;
        () = until_carried_out => {}
        cancelled = cancel_once_a_node_is_full(site), if may_fill_a_node => cancelled?,
    }
    site.cluster.until_in_sync().await;
    for begun in begun {
        site.excuses.end(begun);
    }
    Ok(())
}

/// Does what the manual advises for a change that waits for memory, and returns once the cluster is stable.
async fn cancel_once_a_node_is_full(site: &Site) -> Result<(), Violation> {
    let is_waiting = |progress: String| progress.contains("has reached its maxmemory");
    while !site.call(site.members()[0], "CLUSTER PROGRESS").await.is_ok_and(is_waiting) {
        site.cluster.sleep_ms(PROGRESS_PAUSE_MS).await;
    }
    site.log("the change is cancelled".to_owned());
    site.persist("the cancellation", async |node| site.cluster.request(node, &ChangeRequest::Cancel).await).await?;
    site.cluster.until_stable().await;
    Ok(())
}

fn accept_lack_of_memory(site: &Site, outcome: Result<(), String>) -> Result<(), String> {
    match outcome {
        Err(error) if error.contains("above its maxmemory") => {
            site.log(error);
            Ok(())
        }
        outcome => outcome,
    }
}

async fn change_settings(site: &Site) -> Result<(), Violation> {
    let settings = site.plan.changed_settings();
    site.changed_settings.lock().unwrap().clone_from(&settings);
    site.excuses.during(Excuse::ChangeOfMembers, site.set(&settings)).await
}

/// Adds a rule for the keys that have none, or drops one.
async fn change_rules(site: &Site, rng: &mut SeededRng) -> Result<(), Violation> {
    let rules = site.cluster.state().settings.hash_tags.clone();
    let mut prefixes = vec!["small:", "lasting:", "old:", "doc:", "b:", "page:", "job:"];
    prefixes.retain(|&prefix| (rng.happens(70) || prefix == "lasting:") && rules.tag_of(prefix.as_bytes()).is_none());
    let change = match rules.iter().next() {
        Some((tag, _)) if rng.happens(40) => format!("DROP {tag}"),
        _ => format!("ADD more={}", prefixes.join(",")),
    };
    let command = format!("CLUSTER TAGS {change} MAXPAUSE 60");
    site.log(command.clone());
    let work = async {
        let attempt = async |node| {
            // A request whose reply was lost may have been carried out.
            if site.cluster.state().next_settings().hash_tags != rules {
                return Ok(());
            }
            accept_lack_of_memory(site, site.call(node, &command).await.map(drop))
        };
        site.persist(&command, attempt).await?;
        site.cluster.until_stable().await;
        Ok(())
    };
    site.excuses.during(Excuse::ChangeOfRules, work).await
}

async fn restart_in_turn(site: &Site) {
    for node in site.members() {
        let _turn = site.turn_to_fail.lock().await;
        choose_victim(site, || node).await;
        let restart = async {
            site.log(format!("stop {node}"));
            site.cluster.shut_down(node).await;
            bring_back(site, node).await;
        };
        excuse_outage(site, Excuse::NodeIsDown(node), restart).await;
    }
}
