//! Fixed scenarios for the rules that give a request its turn after it has been failing for long.

use std::sync::{Arc, LazyLock};

use ringkv::codec::Protocol;
use ringkv::database::Database;
use ringkv::mutation::Mutation;
use ringkv::peer::{ClaimRequest, ClaimedKeys, PeerRequest, ServerRequest, TransactionRequest, UpdateRequest};
use ringkv::version::Version;
use tokio_util::task::AbortOnDropHandle;

use crate::settling_scenarios::begin_large;
use crate::support::cluster::{ClientReply, Setup, TestCluster};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    Some(match mutation {
        Mutation::StarvedClaimIsPassed => a_refresh_waits_for_the_claim_of_a_starved_request_but_not_for_ever,
        Mutation::ClaimOfReadExpires => the_claim_of_a_read_lasts_as_long_as_its_attempt,
        Mutation::StarvedUpdateDoesNotClaim => a_starved_update_claims_its_key_before_its_first_attempt,
        Mutation::DistantProposerIsGivenUp => a_starved_update_waits_for_a_suspect_proposer,
        _ => return None,
    })
}

/// Hands all nodes a request of node 2, as passed on by node 1, again and again, until the result is dropped.
fn renew(cluster: &Arc<TestCluster>, request: PeerRequest<'static>) -> AbortOnDropHandle<()> {
    let cluster = Arc::clone(cluster);
    AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            cluster.indices().for_each(|node| cluster.deliver(1, node, request.clone()));
            cluster.sleep_ms(cluster.config.request_timeout_ms / 8).await;
        }
    }))
}

/// A large transaction of node 2 has this key, until the result is dropped.
fn lock(cluster: &Arc<TestCluster>, key: &str, ballot: Version) -> AbortOnDropHandle<()> {
    let keys = [&*Database::INTERNAL.qualify(b"large:1"), key.as_bytes(), b"other"];
    cluster.indices().for_each(|node| cluster.deliver(2, node, begin_large(ballot, false, &keys)));
    renew(cluster, PeerRequest::Transaction(TransactionRequest::Renew { ballot }))
}

/// A claim of the key `k`.
fn claim(age: Version) -> PeerRequest<'static> {
    static KEYS: LazyLock<ClaimedKeys> = LazyLock::new(|| ClaimedKeys::of(&mut [b"k".as_slice()].into_iter()));
    let request = ClaimRequest { age, serial: 1, keys: &KEYS.parts()[0], unreached: Vec::new() };
    PeerRequest::Server(ServerRequest::Claim(request))
}

/// Node 1 forwards an update to node 0.
fn forward(cluster: &TestCluster, words: &str) {
    let command = words.split(' ').map(str::as_bytes).collect();
    cluster.deliver(
        1,
        0,
        PeerRequest::Update(UpdateRequest::Forward { id: 1 << 62, protocol: Protocol::Resp2, command }),
    );
}

fn set_distance(cluster: &TestCluster, delay_ms: u64) {
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), delay_ms));
}

/// Whether a SET of `k` at node 0 is held back for so long.
async fn is_claimed_for(cluster: &TestCluster, millis: u64) -> bool {
    let before = cluster.version_at(0, "k");
    let writer = cluster.connect(0);
    writer.send(&["SET k 5"]);
    cluster.sleep_ms(millis).await;
    cluster.version_at(0, "k") == before
}

#[tokio::test(start_paused = true)]
async fn a_refresh_waits_for_the_claim_of_a_starved_request_but_not_for_ever() {
    for (age_ms, expected) in [(10, [true, true]), (450, [false, true])] {
        let cluster = Setup::new(3, (3, 2, 2)).start().await;
        assert!(cluster.set(0, "k", "1").await.is_done());
        let before = cluster.version_at(0, "k");
        let _claim = renew(&cluster, claim(cluster.next_version(2)));
        cluster.sleep_ms(age_ms).await;
        forward(&cluster, "RREWRITE 0 RSYNC k");
        for is_refreshed in expected {
            cluster.sleep_ms(300).await;
            assert_eq!(cluster.version_at(0, "k") > before, is_refreshed, "beside a claim of {age_ms} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_starved_update_claims_its_key_before_its_first_attempt() {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    set_distance(&cluster, 10);
    forward(&cluster, "RSTARVED 1 INCR k");
    cluster.sleep_ms(1).await;
    assert!(is_claimed_for(&cluster, 15).await);
    cluster.sleep_ms(200).await;
    assert_eq!(cluster.get(1, "k").await, ClientReply::value("5"));
}

/// A transaction keeps the replicas from showing the key, and a round trip takes longer than a claim lasts without a renewal.
#[tokio::test(start_paused = true)]
async fn the_claim_of_a_read_lasts_as_long_as_its_attempt() {
    let cluster = Setup { part_keys: &[2], ..Setup::new(3, (3, 2, 2)) }.start().await;
    let ballot = cluster.next_version(2);
    cluster.sleep_ms(5).await;
    assert!(cluster.set(1, "k", "1").await.is_done());
    let _transaction = lock(&cluster, "k", ballot);
    set_distance(&cluster, 45);
    let reader = cluster.connect(0);
    reader.send(&["GET k"]);
    cluster.sleep_ms(600).await;
    assert!(is_claimed_for(&cluster, 300).await);
}

/// One replica after the other is suspect, while the update waits for a transaction.
#[tokio::test(start_paused = true)]
async fn a_starved_update_waits_for_a_suspect_proposer() {
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let key = cluster.key_kept_by(&[1, 3, 4]);
    let transaction = lock(&cluster, &key, cluster.next_version(2));
    cluster.sleep_ms(1).await;
    let mut client = cluster.connect(0);
    client.send(&[format!("INCR {key}")]);
    cluster.sleep_ms(1000).await;
    for node in [1, 3, 4].into_iter().cycle().take(12) {
        cluster.delay(node, &[0], 120);
        cluster.sleep_ms(150).await;
        cluster.delay(node, &[0], 0);
        cluster.sleep_ms(150).await;
    }
    drop(transaction);
    assert_eq!(client.reply().await.unwrap(), ":1");
    let info = client.pipeline(&["INFO everything"]).await.remove(0).unwrap();
    let decided: u32 = info.lines().find_map(|line| line.strip_prefix("decided_requests:")).unwrap().parse().unwrap();
    assert_eq!(decided, 0);
}

/// Each round trip takes 0.45 timeouts, so the proposer is often suspect just before its result arrives.
#[tokio::test(start_paused = true)]
async fn the_late_result_of_a_distant_proposer_ends_the_doubt() {
    const DELAY_MS: u64 = 45;
    let cluster = Setup::new(5, (3, 2, 2)).start().await;
    let key = cluster.key_kept_by(&[1, 3, 4]);
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), DELAY_MS));
    let mut client = cluster.connect(0);
    for count in 1..=50 {
        let began = cluster.elapsed_ms();
        assert_eq!(client.pipeline(&[format!("INCR {key}")]).await, [Some(format!(":{count}"))]);
        let waited = cluster.elapsed_ms() - began;
        assert!(waited < 3 * 2 * DELAY_MS, "INCR number {count} has waited for {waited} ms");
        cluster.sleep_ms(2000 + count).await;
    }
}
