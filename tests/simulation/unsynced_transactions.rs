//! With `appendfsync everysec`, a power cut loses only whole transactions.
//!
//! Clients move amounts between accounts while links fail. Copies of the disks lose what is not synced, except for one that
//! happens to have all, and a cluster starts from each copy. The accounts have to add up.

use std::sync::Arc;

use ringkv::config::AppendFsync;
use ringkv::mutation::Mutation;
use tokio::task::JoinSet;

use crate::support::cluster::disks::DiskImages;
use crate::support::cluster::transfers::{TRANSFER, total_of};
use crate::support::cluster::{ClientReply, Setup, TestCluster, index};
use crate::support::rng::SeededRng;

const ACCOUNTS: usize = 6;
const CUTS_PER_SEED: usize = 8;

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::StepOfTransactionIsNotSynced => Some(transfers_between_different_replicas_stay_whole),
        Mutation::KeyLeavesUnsyncedTransaction => {
            Some(a_key_reaches_a_further_replica_only_after_its_transaction_is_synced)
        }
        _ => None,
    }
}

fn setup(nodes: u16) -> Setup {
    Setup { disks: Some(AppendFsync::EverySec), ..Setup::new(nodes, (3, 2, 2)) }
}

/// Sends transfers, reads and updates of single accounts, until it is dropped.
async fn use_accounts(cluster: Arc<TestCluster>, node: usize, accounts: Vec<String>, mut rng: SeededRng) {
    loop {
        let from = &accounts[rng.index(ACCOUNTS)];
        let to = &accounts[rng.index(ACCOUNTS)];
        let command = match rng.within(0..4) {
            0 => format!("GET {from}"),
            1 => format!("INCRBY {from} 0"),
            _ => format!("{TRANSFER} {from} {to} {}", rng.within(1..1000)),
        };
        cluster.call(node, &command).await;
        cluster.sleep_ms(rng.within(0..20)).await;
    }
}

/// Cuts a link or stalls the syncs of a disk for a while, and copies the disks shortly after that.
async fn disturb_and_copy_disks(cluster: &TestCluster, rng: &mut SeededRng) -> DiskImages {
    let nodes = cluster.indices().len();
    let one = rng.index(nodes);
    let other = (one + 1 + rng.index(nodes - 1)) % nodes;
    match rng.happens(70) {
        true => cluster.network.cut(index(one), index(other)),
        false => cluster.set_sync_hangs(one, true),
    }
    cluster.sleep_ms(rng.within(20..150)).await;
    cluster.network.heal_all();
    cluster.set_sync_hangs(one, false);
    cluster.sleep_ms(rng.within(0..150)).await;
    let mut disks = cluster.disk_images();
    disks.complete_disk = Some(other);
    disks
}

async fn assert_transfers_stay_whole(nodes: u16, prefix: &str, seed: u64) {
    let mut rng = SeededRng::new(seed);
    let cluster = setup(nodes).seed(seed).start().await;
    let accounts: Vec<_> = (0..ACCOUNTS).map(|number| format!("{prefix}{number}")).collect();
    let mut clients = JoinSet::new();
    for node in cluster.indices() {
        clients.spawn(use_accounts(Arc::clone(&cluster), node, accounts.clone(), SeededRng::new(rng.next())));
    }
    let mut copies = Vec::new();
    for _ in 0..CUTS_PER_SEED {
        copies.push(disturb_and_copy_disks(&cluster, &mut rng).await);
    }
    clients.shutdown().await;
    cluster.indices().for_each(|node| cluster.crash(node));

    for disks in copies {
        let moment = disks.describe();
        let restarted = disks.after_power_cut(setup(nodes), rng.next());
        restarted.start_all();
        restarted.until_in_sync().await;
        let total = restarted.call(0, &total_of(&accounts.join(" "))).await;
        assert_eq!(total, ClientReply::value(":0"), "{nodes} nodes, seed {seed}, {moment}");
        restarted.indices().for_each(|node| restarted.crash(node));
    }
}

fn seeds() -> std::ops::Range<u64> {
    0..crate::env_number("RINGKV_POWER_CUT_SEEDS").unwrap_or(2)
}

#[tokio::test(start_paused = true)]
async fn transfers_between_different_replicas_stay_whole() {
    for seed in seeds() {
        assert_transfers_stay_whole(5, "account", seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn transfers_within_the_same_replicas_stay_whole() {
    for seed in seeds() {
        assert_transfers_stay_whole(3, "account", seed).await;
        assert_transfers_stay_whole(5, "{bank}", seed).await;
    }
}

/// Node 2 misses a transfer. It then gets one of its keys from node 0, by a hint, a repair, a read or an update.
#[tokio::test(start_paused = true)]
async fn a_key_reaches_a_further_replica_only_after_its_transaction_is_synced() {
    let lax = || Setup { disks: Some(AppendFsync::No), ..Setup::new(3, (3, 2, 2)) };
    let without_repairs = || lax().hint_bytes_max(0).without_anti_entropy();
    let ways = [
        (lax().without_anti_entropy(), (0, "PING")),
        (lax().hint_bytes_max(0), (0, "PING")),
        (without_repairs(), (0, "GET a")),
        (without_repairs(), (2, "GET a")),
        (without_repairs(), (0, "INCR a")),
        (without_repairs(), (2, "INCR a")),
    ];
    for (way, (setup, (node, command))) in ways.into_iter().enumerate() {
        let cluster = setup.start().await;
        cluster.isolate(2);
        cluster.until_unlinked(2).await;
        assert_eq!(cluster.call(0, &format!("{TRANSFER} a b 5")).await, ClientReply::value(":0"));
        assert!(!is_durable(&cluster, "b"), "a transaction in one round needs no sync");

        cluster.network.heal_all();
        cluster.isolate(1);
        cluster.wait_until("node 2 is back", |_| cluster.is_linked(0, 2) && cluster.is_linked(2, 0)).await;
        let client = cluster.connect(node);
        client.send(&[command]);
        cluster.wait_until("node 2 has a key", |_| cluster.value_at(2, "a").is_some()).await;
        assert!(is_durable(&cluster, "b"), "way {way}");
    }
}

/// Whether node 0 has a key after each of several power cuts.
fn is_durable(cluster: &TestCluster, key: &str) -> bool {
    (0..8).all(|seed| {
        let restarted = cluster.disk_images().after_power_cut(setup(3), seed);
        restarted.start(0);
        let has_key = restarted.value_at(0, key).is_some();
        restarted.crash(0);
        has_key
    })
}
