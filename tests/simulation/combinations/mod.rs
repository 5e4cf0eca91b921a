//! The search over all features: a seed draws its settings, the operator's work, its faults and its workloads independently.
//!
//! So features meet in ways that nobody has listed. Every seed has the same judges:
//!
//! | rule | where |
//! |---|---|
//! | Replies are those of one Redis, as far as the settings promise that. | `writes.rs`, `counters.rs`, and the trials of `../model` |
//! | A listing or a count has the keys that exist. | `listings.rs` |
//! | A tracking client gets its invalidation in time, or is closed. | `tracking.rs` |
//! | A subscriber gets each message once and in order, or is closed. | `messages.rs` |
//! | Users and functions have one history, and an OK holds at every node. | `tables.rs` |
//! | What was on the disks outlasts a power cut. | `power_cuts.rs` |
//! | Memory stays within its margin, and about as much is evicted as is written. | `memory.rs` |
//! | Copies would fit into that margin after a start, too. | `copies.rs` |
//! | No client gets an error, and no bystander waits long, except for the reasons that the manual states. | `excuses.rs` |
//! | A backup is a state that the cluster had, and a restore brings that state. | `backups.rs` |
//! | The cluster comes to rest. | this file |

mod backups;
mod copies;
mod counters;
mod coverage;
mod excuses;
mod faults;
mod features;
mod listings;
mod memory;
mod messages;
mod operator;
mod plan;
mod power_cuts;
mod scenarios;
mod site;
mod tables;
mod tracking;
mod workloads;
mod writes;

use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::quality::FixedState;

use crate::checker::Violation;
use crate::runner::{self, Search, SeedResult};
use crate::support::equality;
use crate::support::history::History;

pub(crate) use coverage::describe_pairs;
use features::Feature;
pub(crate) use features::Features;
use plan::Plan;
use power_cuts::PowerCuts;
pub(crate) use scenarios::scenario_of;
use site::Site;
use workloads::Clients;

/// The clients run for so long even if nothing else happens.
const RUN_MS_MIN: u64 = 3000;

/// Runs a seed with these features, or with those that it draws.
pub(crate) async fn run(seed: u64, features: Option<Features>, history: Arc<History>) -> Result<(), Violation> {
    let plan = Plan { seed, features: features.unwrap_or_else(|| Features::draw(seed)) };
    history.log(format!("{}, with {}", plan.features, plan.policy()));
    let site = Site::start(plan, history).await?;
    let power_cuts = PowerCuts::default();
    let backup = while_watching(&site, Box::pin(serve(&site, &power_cuts))).await?;
    power_cuts.check(&site).await?;
    if let Some(backup) = backup {
        use_backup(&site, &backup).await?;
    }
    if plan.has(Feature::Copies) {
        copies::run(&site).await?;
        check_at_rest(&site).await?;
    }
    Ok(())
}

/// Starts a standby from a backup, and restores that backup, as far as the plan has these features.
async fn use_backup(site: &Arc<Site>, backup: &backups::Backup) -> Result<(), Violation> {
    if site.plan.has(Feature::Standby) {
        let standby = backups::start_standby(site, backup).await?;
        check_at_rest(&standby).await?;
    }
    if site.plan.has(Feature::Restore) {
        while_watching(site, Box::pin(backups::restore(site, &[backup]))).await?;
        check_at_rest(site).await?;
    }
    Ok(())
}

async fn while_watching<T>(site: &Site, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        () = memory::watch(site) => unreachable!("it runs until it is dropped"),
        result = work => result,
    }
}

/// Runs the clients, the operator, the backups and the faults side by side. Returns the last backup.
async fn serve(site: &Arc<Site>, power_cuts: &PowerCuts) -> Result<Option<backups::Backup>, Violation> {
    let models = workloads::prepare_models(site).await;
    workloads::fill(site).await?;
    site.log("the clients begin".to_owned());
    let clients = Clients::all(site, &models);
    let faults = async {
        tokio::join!(biased; faults::run(site, usize::MAX), site.cluster.sleep_ms(RUN_MS_MIN));
        Ok(())
    };
    let work = async { tokio::try_join!(biased; operator::run(site), backups::run(site), faults) };
    let ((), backup, ()) = tokio::select! {
        biased;
        () = power_cuts.choose(site) => unreachable!("it runs until it is dropped"),
        outcome = work => outcome?,
    };
    clients.stop().await;
    site.log("the clients have ended".to_owned());
    site.cluster.until_in_sync().await;
    site.verdict()?;
    if site.plan.has(Feature::BusyKeys) {
        site.counters.check(site).await?;
    }
    for (_, model) in models {
        model.check().await?;
    }
    if site.plan.has(Feature::Indexes) {
        workloads::check_and_drop_index(site).await?;
    }
    check_at_rest(site).await?;
    Ok(backup)
}

/// Checks a cluster whose clients and faults have ended.
async fn check_at_rest(site: &Site) -> Result<(), Violation> {
    site.verdict()?;
    memory::check_at_rest(site).await?;
    let keys = site.writes().keys();
    let found = site.check_last_writes(&keys).await?;
    site.log(format!("at rest, the keys have the digest {:x}", FixedState::default().hash_one(&found)));
    equality::until_equal(&site.cluster, &keys).await?;
    crate::quiet::check(&site.cluster).await?;
    site.verdict()
}

/// Drops each feature of a seed that its failure does not need. Returns the others, and the result with these.
pub(crate) fn shrink(mut failure: SeedResult, features: Option<Features>) -> (Features, SeedResult) {
    let mut needed = features.unwrap_or_else(|| Features::draw(failure.seed));
    for feature in needed.iter().rev() {
        let fewer = needed.without(feature);
        let result = runner::run(Search::Combinations(Some(fewer)), failure.seed);
        if result.failed_check() == failure.failed_check() {
            needed = fewer;
            failure = result;
        }
    }
    (needed, failure)
}
