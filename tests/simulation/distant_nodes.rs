//! Clients of distant nodes read and write the same one or two keys, also while a link is down. None may get an error.

use ringkv::mutation::Mutation;

use crate::bystanders::{Bystanders, Conditions};
use crate::checker::Violation;
use crate::overlapping_intents::{Clients, break_link};
use crate::runner::{self, Search};
use crate::support::cluster::Setup;
use crate::support::history::History;

/// How long a message takes. A round trip takes 0.1 to 0.45 of the request timeout.
const DELAYS_MS: [u64; 4] = [10, 20, 30, 45];
/// Long enough for a request that starves to pass its deadline.
const LOAD_TIMEOUTS: u64 = 30;

pub(crate) async fn run(seed: u64, avoids_broken_links: bool, history: &History) -> Result<(), Violation> {
    let mut random = fastrand::Rng::with_seed(seed);
    let (nodes, delay_ms) = ([3, 5][random.usize(..2)], DELAYS_MS[random.usize(..DELAYS_MS.len())]);
    let read_quorum = if seed % 5 == 4 { 1 } else { 2 };
    let last_key = if seed % 7 == 5 { 'b' } else { 'a' };
    history.log(format!("{nodes} nodes, R = {read_quorum}, keys up to {last_key}, {delay_ms} ms apart"));
    let mut setup = Setup::new(nodes, (3, 2, read_quorum));
    setup.fast_paths.avoids_broken_links = avoids_broken_links;
    let cluster = setup.start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), delay_ms));
    if seed % 2 == 1 {
        break_link(&cluster, &mut random);
    }
    let bystanders = Bystanders::start(&cluster, &Conditions::at_distance(&cluster, delay_ms, seed % 2 == 1));
    let clients = Clients::start(&cluster, last_key, &mut random);
    cluster.sleep_ms(LOAD_TIMEOUTS * cluster.config.request_timeout_ms).await;
    bystanders.stop().await?;
    clients.stop(&cluster).await.first().map_or(Ok(()), |error| Err(format!("an error with a quorum up:\n{error}")))
}

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    Some(match mutation {
        Mutation::StarvedClaimIsPassed => an_update_is_not_interrupted_by_the_refreshes_that_its_promises_cause,
        Mutation::ClaimOfReadExpires => the_claim_of_a_read_lasts_as_long_as_its_attempt,
        Mutation::StarvedUpdateDoesNotClaim => an_update_that_loses_at_each_proposer_gets_its_turn,
        Mutation::DistantProposerIsGivenUp => a_starved_update_waits_for_a_suspect_proposer,
        _ => return None,
    })
}

/// Each scenario has seeds that fail without its rule. If a change of timing outdates them, `RINGKV_MUTATION` finds new ones
/// with `RINGKV_SIM_AVOIDS_BROKEN_LINKS=0`. These rules matter while the nodes at a broken link go on proposing.
fn assert_pass(seeds: &[u64]) {
    for &seed in seeds {
        assert_eq!(
            runner::run(Search::DistantNodes { avoids_broken_links: false }, seed).verdict,
            Ok(()),
            "seed {seed}"
        );
    }
}

#[test]
fn refreshes_do_not_interrupt_each_other() {
    assert_pass(&[10, 36, 53, 157, 360, 953]);
}

#[test]
fn an_update_is_not_interrupted_by_the_refreshes_that_its_promises_cause() {
    assert_pass(&[363, 1203, 1457]);
}

#[test]
fn the_claim_of_a_read_lasts_as_long_as_its_attempt() {
    assert_pass(&[2, 55]);
}

#[test]
fn an_update_that_loses_at_each_proposer_gets_its_turn() {
    assert_pass(&[59, 127, 189, 191, 389]);
}

#[test]
fn a_starved_update_waits_for_a_suspect_proposer() {
    assert_pass(&[289, 394]);
}

/// Two nodes without a link claim the key for their decisions at about the same time.
#[test]
fn starved_decisions_take_turns() {
    assert_pass(&[941]);
}

/// The proposer has no link back, and is suspect by the time that it says so.
#[test]
fn a_starved_update_learns_that_a_suspect_proposer_refuses_it() {
    assert_pass(&[939]);
}
