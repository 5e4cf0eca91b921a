//! Searches the schedules of very small histories, for the races of a few messages that long random runs hardly ever hit.
//!
//! A seed starts a cluster and runs trials on it, one after the other. A *trial* has two to four requests on one or two fresh keys.
//! Messages take no time unless the trial *holds* their channel, so a few random choices decide the whole order. The model of
//! one Redis judges the replies.

mod clients;
mod faults;
mod holds;
mod requests;
mod trial;

use std::sync::Arc;
use std::time::Duration;

use ringkv::config::AppendFsync;

use crate::checker::Violation;
use crate::support::cluster::Setup;
use crate::support::history::History;
use crate::support::rng::SeededRng;

use faults::{Fault, Faults};
use holds::Holds;
use trial::Trial;

/// The trials of a seed. Starting a cluster costs as much as many of them.
const TRIALS: u32 = 200;
const RULE_CHANGES: u32 = 8;
/// The probability that a node or a link stays down for one more trial.
const LASTING_PERCENT: u64 = 60;

/// Runs the trials of a seed.
pub(crate) async fn run(seed: u64, history: Arc<History>) -> Result<(), Violation> {
    let mut rng = SeededRng::new(seed);
    let setup = draw_setup(&mut rng);
    history.log(describe(&setup));
    let cluster = setup.start().await;
    let holds = Holds::install(&cluster, rng.fork());
    let mut ended = Vec::new();
    let mut faults = Faults::draw(&mut rng);
    for number in 0..TRIALS {
        ended.push(Trial::new(&cluster, &holds, &mut faults, (number, None), rng.fork()).run().await?);
        if !(faults.present.as_ref().is_some_and(Fault::lasts) && rng.happens(LASTING_PERCENT)) {
            faults.end(&cluster).await;
        }
    }
    faults.end(&cluster).await;
    // By now, late messages, hints and repairs have had their effects on most of the keys.
    for mut clients in ended {
        clients.check_when_equal(&mut rng).await?;
    }
    Ok(())
}

/// The same with a change of the rules for hash tags in each trial.
pub(crate) async fn run_amid_rule_changes(seed: u64, history: Arc<History>) -> Result<(), Violation> {
    let mut rng = SeededRng::new(seed);
    let setup = draw_setup(&mut rng).with(|config| config.request_timeout_ms = 200);
    history.log(describe(&setup));
    let cluster = setup.start().await;
    let holds = Holds::install(&cluster, rng.fork());
    let mut faults = Faults { present: None, crash_percent: 60 };
    for (number, rules) in (0..RULE_CHANGES).zip(["x=a", "x=a,b", "y=a z=b", ""].into_iter().cycle()) {
        let mut clients = Trial::new(&cluster, &holds, &mut faults, (number, Some(rules)), rng.fork()).run().await?;
        faults.end(&cluster).await;
        cluster.until_stable().await;
        cluster.until_in_sync().await;
        clients.check_when_equal(&mut rng).await?;
    }
    Ok(())
}

fn draw_setup(rng: &mut SeededRng) -> Setup {
    let (nodes, replicas) = if rng.happens(8) { (5, 5) } else { (rng.pick(&[3, 5]), 3) };
    let majority = replicas / 2 + 1;
    // With R = 1, each connection chooses the majority for itself.
    let read_quorum = if rng.happens(15) { 1 } else { majority };
    let mut setup = Setup::new(nodes, (replicas, majority, read_quorum)).seed(rng.next());
    setup.config.request_timeout_ms = rng.pick(&[400, 1_000]);
    setup.fast_paths.one_round_updates = !rng.happens(15);
    setup.part_keys = if rng.happens(8) { &[1] } else { &[0] };
    setup.disks = rng.happens(10).then_some(AppendFsync::default());
    // Comparing replicas costs more than many trials, and often hides what they have left.
    setup.anti_entropy = Some(Duration::from_secs(rng.pick(&[1, 10, 10, 10])));
    if rng.happens(50) { setup.with_overlap() } else { setup }
}

fn describe(Setup { config, fast_paths, part_keys, disks, .. }: &Setup) -> String {
    let quorum = (config.replication_factor, config.write_quorum, config.effective_read_quorum());
    format!(
        "{} nodes, N/W/R {quorum:?}, timeout {} ms, one round: {}, overlap after {:?}, keys of a part: {part_keys:?}, disks: {disks:?}",
        config.nodes.len(),
        config.request_timeout_ms,
        fast_paths.one_round_updates,
        fast_paths.overlap_after
    )
}
