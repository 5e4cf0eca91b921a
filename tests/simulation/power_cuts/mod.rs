//! The power is cut at every step of some maintenance, with every kind of log and without one.
//!
//! The rule: a value that was on the disks of a quorum, and that no client has written since, is there afterwards, and is never shown
//! as missing. Nor does a key return whose deletion was on those disks.
//!
//! What a power cut leaves depends only on the disks. So a seed runs its maintenance once, and copies the disks whenever one of them
//! changes. Each copy then loses its power, and a cluster of its own starts from it.

mod maintenance;
mod values;

use std::sync::Arc;

use ringkv::config::{AppendFsync, SaveRule, SaveRules};

use crate::checker::Violation;
use crate::support::cluster::disks::DiskImages;
use crate::support::cluster::{Setup, TestCluster};
use crate::support::history::History;
use crate::support::rng::SeededRng;
use maintenance::Maintenance;
use values::{Expected, Values};

/// How a cluster keeps its data.
#[derive(Clone, Copy, Debug)]
enum Files {
    Log(AppendFsync),
    /// There is no log, and a snapshot follows changes within a second.
    Snapshots,
    /// There is no log, and only SAVE writes a snapshot.
    SavedByHand,
}

/// Seeds take these in turn, and with each of them every kind of maintenance.
const FILES: [Files; 5] = [
    Files::Log(AppendFsync::EverySec),
    Files::SavedByHand,
    Files::Snapshots,
    Files::Log(AppendFsync::No),
    Files::Log(AppendFsync::Always),
];

/// So many seeds try every kind of maintenance with `everysec`, and without a log.
pub(crate) const SEEDS_OF_EACH_KIND: u64 = 2 * Maintenance::ALL.len() as u64;

/// The disks are looked at as often as their logs are written.
const LOOK_MS: u64 = 5;
/// Snapshots and catch-up go on for so long after the maintenance.
const AFTERMATH_MS: u64 = 400;

pub(crate) async fn run(seed: u64, history: &History) -> Result<(), Violation> {
    let mut rng = SeededRng::new(seed);
    let turn = usize::try_from(seed).unwrap();
    let maintenance = Maintenance::ALL[turn % Maintenance::ALL.len()];
    let files = FILES[turn / Maintenance::ALL.len() % FILES.len()];
    let setup = draw_setup(maintenance, files, &mut rng).seed(seed);
    history.log(format!(
        "{maintenance:?} with {files:?} on {} nodes, R = {}, rules {:?}, cold values: {}",
        setup.config.nodes.len(),
        setup.config.effective_read_quorum(),
        setup.config.hash_tags.to_string(),
        setup.cold_bytes_max > 0
    ));
    let cluster = setup.clone().start().await;
    let values = Values::new(&setup);
    let steps = record(&cluster, maintenance, &values, &mut rng).await?;
    drop(cluster);
    history.log(format!("the disks have gone through {} steps", steps.len()));
    for (number, (disks, expected)) in steps.into_iter().enumerate() {
        history.log(format!("a power cut at step {number}, {}", disks.describe()));
        let restarted = disks.after_power_cut(setup.clone(), rng.next());
        restart_and_judge(&restarted, &values, expected, &mut rng, history).await?;
    }
    Ok(())
}

fn draw_setup(maintenance: Maintenance, files: Files, rng: &mut SeededRng) -> Setup {
    let mut setup = Setup::new(rng.pick(&[3, 4, 5, 5]), (3, 2, rng.pick(&[1, 2])));
    setup.disks = Some(if let Files::Log(appendfsync) = files { appendfsync } else { AppendFsync::EverySec });
    setup.without_log = match files {
        Files::Log(_) => None,
        Files::Snapshots => Some(SaveRules(vec![SaveRule { seconds: 1, changes: 1 }])),
        Files::SavedByHand => Some(SaveRules(Vec::new())),
    };
    if rng.happens(25) {
        values::make_cold(&mut setup);
    }
    maintenance.prepare(&mut setup, rng);
    setup
}

/// Carries out the maintenance, and returns each state of the disks with what it has to hold.
async fn record(
    cluster: &Arc<TestCluster>,
    maintenance: Maintenance,
    values: &Values,
    rng: &mut SeededRng,
) -> Result<Vec<(DiskImages, Expected)>, Violation> {
    let delay_ms = rng.pick(&[1, 3, 10]);
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), delay_ms));
    maintenance.begin(cluster, values).await?;
    let mut steps: Vec<(DiskImages, Expected)> = Vec::new();
    let copy_disks = async {
        loop {
            let step = (cluster.disk_images(), values.expected());
            if steps.last().is_none_or(|last| !last.0.has_same_files(&step.0) || last.1 != step.1) {
                steps.push(step);
            }
            cluster.sleep_ms(LOOK_MS).await;
        }
    };
    let disturbances = disturb_disks(cluster, rng.fork());
    let work = async {
        maintenance.carry_out(cluster, values, rng).await?;
        cluster.sleep_ms(AFTERMATH_MS).await;
        values.check_at_rest(cluster, values.expected()).await
    };
    tokio::select! {
        biased;
        outcome = work => outcome?,
        () = copy_disks => {}
        () = disturbances => {}
    }
    Ok(steps)
}

/// Lets the disks get out of step with each other: one stalls for a while, and another writes a snapshot.
async fn disturb_disks(cluster: &TestCluster, mut rng: SeededRng) {
    loop {
        let stalled = rng.pick(&cluster.running());
        cluster.set_disk_hangs(stalled, true);
        cluster.sleep_ms(rng.within(0..150)).await;
        cluster.set_disk_hangs(stalled, false);
        let node = cluster.node(rng.pick(&cluster.running()));
        if rng.happens(20) && node.replica().syncing.count() == 0 {
            node.local().persistence.disk().unwrap().request_snapshot();
        }
        cluster.sleep_ms(rng.within(30..150)).await;
    }
}

/// Starts all nodes, and reads at each of them from its first moment on. Sometimes the power fails again while they recover.
async fn restart_and_judge(
    cluster: &TestCluster,
    values: &Values,
    expected: Expected,
    rng: &mut SeededRng,
    history: &History,
) -> Result<(), Violation> {
    if rng.happens(30) {
        let after_ms = rng.within(0..4 * cluster.config.request_timeout_ms);
        history.log(format!("and another one after {after_ms} ms"));
        cluster.start_all();
        values.watch_until(cluster, expected, cluster.sleep_ms(after_ms)).await?;
        cluster.indices().for_each(|node| cluster.cut_power(node, rng.next()));
    }
    cluster.start_all();
    let recovery = async {
        cluster.until_stable().await;
        cluster.until_in_sync().await;
    };
    values.watch_until(cluster, expected, recovery).await?;
    values.check_at_rest(cluster, expected).await
}
