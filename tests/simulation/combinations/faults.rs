//! Faults strike one node at a time, at a random moment or soon after the operator has begun a step.

use ringkv::disk::SimulatedDirectory;
use tokio::time::{Instant, timeout};

use super::excuses::{DISTURBED_WAIT_MAX, Excuse};
use super::features::Feature;
use super::site::Site;
use crate::support::cluster::{ClientReply, index};
use crate::support::rng::SeededRng;

const FIRST_CLIENT_PAUSE_MS: u64 = 100;

const FAULTS: [Feature; 12] = [
    Feature::Crash,
    Feature::Hang,
    Feature::Isolation,
    Feature::BrokenLink,
    Feature::LinkResets,
    Feature::SlowNode,
    Feature::ClockJump,
    Feature::PowerCutOfOne,
    Feature::FullDisk,
    Feature::SlowDisk,
    Feature::LostDisk,
    Feature::ShortCuts,
];

/// Lets each fault of the plan strike once, but no more than so many.
pub(super) async fn run(site: &Site, count_max: usize) {
    for (fault, mut rng) in site.plan.shuffle(&FAULTS).into_iter().take(count_max) {
        _ = timeout(rng.millis(0..1000), site.step_begins.notified()).await;
        let delay_ms_max = rng.pick(&[20, 200, 800]);
        site.cluster.sleep_ms(rng.within(0..delay_ms_max)).await;
        let _turn = site.turn_to_fail.lock().await;
        if site.plan.has(Feature::BusyKeys) {
            site.counters.prepare_for_fault().await;
        }
        let node = choose_victim(site, || site.any_member(&mut rng)).await;
        site.log(format!("{fault:?} at {node}"));
        let excuse = match fault {
            // A node closes the connections whose replies wait for its disk.
            Feature::Crash | Feature::PowerCutOfOne | Feature::LostDisk | Feature::SlowDisk | Feature::FullDisk => {
                Excuse::NodeIsDown(node)
            }
            Feature::Hang | Feature::Isolation | Feature::ShortCuts => Excuse::NodeIsCutOff(node),
            _ => Excuse::Trouble,
        };
        let outage = excuse_outage(site, excuse, strike(site, fault, node, &mut rng));
        match fault {
            Feature::Hang | Feature::Isolation | Feature::BrokenLink => {
                site.excuses.during(Excuse::LinkIsCut, outage).await;
            }
            Feature::SlowDisk => site.excuses.during(Excuse::DiskHangs(node), outage).await,
            _ => outage.await,
        }
        site.log(format!("{fault:?} at {node} is over"));
    }
}

/// Waits until the cluster can do without a node that `choose` names, and returns that node.
pub(super) async fn choose_victim(site: &Site, mut choose: impl FnMut() -> usize) -> usize {
    let cluster = &site.cluster;
    for _ in 0..10_000 {
        let node = choose();
        if cluster.is_running(node) && cluster.are_all_others_sound(node) {
            return node;
        }
        cluster.sleep_ms(10).await;
    }
    panic!("the nodes do not catch up");
}

/// Runs the outage of one node. If the quorums need all replicas, any client may fail meanwhile.
pub(super) async fn excuse_outage(site: &Site, excuse: Excuse, outage: impl Future<Output = ()>) {
    let needs_all = site.plan.has(Feature::SingleNode) || site.plan.has(Feature::WritesToAll);
    let of_others = if needs_all { Excuse::NoQuorum } else { Excuse::Trouble };
    site.excuses.during(excuse, site.excuses.during(of_others, outage)).await;
}

/// Starts a node, for which a client has been waiting, and waits until it has caught up. One that has left meanwhile stays down.
pub(super) async fn bring_back(site: &Site, node: usize) {
    site.log(format!("start {node}"));
    site.cluster.start(node);
    if site.cluster.is_running(node) {
        let keys = ["lasting:0".to_owned()];
        tokio::join!(biased; site.read(node, &keys), check_first_client(site, node));
    }
    site.cluster.until_in_sync().await;
}

/// A node that starts has to serve soon. Its client tries again after an error, as while the node's links come up.
async fn check_first_client(site: &Site, node: usize) {
    let began = Instant::now();
    let is_excused =
        || site.excuses.at(&(began..=Instant::now())).contains(&Excuse::Lock) || !site.members().contains(&node);
    while !is_excused() && began.elapsed() <= DISTURBED_WAIT_MAX {
        let reply = site.request(node, &["GET bystander:absent".to_owned()]).await.remove(0);
        if reply == ClientReply::nil() {
            break;
        }
        site.log(format!("the first client of {node} gets {reply:?}"));
        site.cluster.sleep_ms(FIRST_CLIENT_PAUSE_MS).await;
    }
    if !is_excused() && began.elapsed() > DISTURBED_WAIT_MAX {
        site.fail(format!("a node that starts does not serve:\nnode {node}, for {:?}", began.elapsed()));
    }
}

/// Returns once the fault is over, and the nodes have recovered.
async fn strike(site: &Site, fault: Feature, node: usize, rng: &mut SeededRng) {
    let cluster = &site.cluster;
    let others: Vec<_> = cluster.running().into_iter().filter(|&other| other != node).collect();
    let duration_ms = rng.within(100..2500);
    match fault {
        Feature::Crash => cluster.crash(node),
        Feature::PowerCutOfOne => cluster.cut_power(node, rng.next()),
        Feature::LostDisk => cluster.replace_directory(node, Some(SimulatedDirectory::default())),
        Feature::Hang => cluster.network.freeze(index(node)),
        Feature::Isolation => cluster.isolate(node),
        Feature::BrokenLink => cluster.network.block_link(index(node), index(rng.pick(&others))),
        Feature::LinkResets => return reset_links(site, node, &others, rng).await,
        Feature::ShortCuts => return refuse_links(site, node, &others, rng).await,
        Feature::SlowNode => {
            let delay_ms = rng.within(20..50);
            cluster.delay(node, &others, delay_ms);
            for &other in &others {
                cluster.delay(other, &[node], delay_ms);
            }
        }
        Feature::ClockJump => cluster.set_skew_ms(node, rng.pick(&[-3_600_000, -40_000, -200, 200, 2_000, 3_600_000])),
        Feature::SlowDisk => cluster.set_disk_hangs(node, true),
        _ => return fill_disk(site, node, duration_ms + 2000).await,
    }
    cluster.sleep_ms(duration_ms).await;
    cluster.network.heal_all();
    cluster.network.thaw(index(node));
    cluster.set_skew_ms(node, 0);
    cluster.set_disk_hangs(node, false);
    site.set_distances();
    if cluster.is_running(node) {
        // A link may still be found dead because of what was lost before.
        cluster.sleep_ms(cluster.config.request_timeout_ms).await;
        cluster.until_in_sync().await;
    } else {
        bring_back(site, node).await;
    }
}

async fn reset_links(site: &Site, node: usize, others: &[usize], rng: &mut SeededRng) {
    for _ in 0..5 {
        for &other in others {
            site.cluster.network.reset_link(index(node), index(other));
            site.cluster.network.reset_link(index(other), index(node));
        }
        site.cluster.sleep_ms(rng.within(100..400)).await;
    }
}

async fn refuse_links(site: &Site, node: usize, others: &[usize], rng: &mut SeededRng) {
    let cluster = &site.cluster;
    let timeout_ms = cluster.config.request_timeout_ms;
    for _ in 0..3 {
        for &other in others {
            cluster.network.refuse(index(node), index(other));
        }
        cluster.sleep_ms(rng.within(10..timeout_ms / 2)).await;
        cluster.network.heal_all();
        cluster.sleep_ms(2 * timeout_ms).await;
    }
    cluster.until_in_sync().await;
}

async fn fill_disk(site: &Site, node: usize, duration_ms: u64) {
    let cluster = &site.cluster;
    let is_well = |node| {
        cluster.find(node).is_none_or(|process| {
            !process.local().persistence.is_any_disk_unwell() && !process.replica().store.cold().has_failed()
        })
    };
    cluster.directory(node).fail_after(Some(0));
    cluster.sleep_ms(duration_ms).await;
    cluster.directory(node).fail_after(None);
    cluster.wait_until("the disk works again", |cluster| cluster.indices().all(is_well)).await;
    cluster.until_in_sync().await;
}
