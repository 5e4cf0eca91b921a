//! Coincidences that random faults hardly ever produce. Each guards one rule, and fails under its mutation.

use ringkv::mutation::Mutation;
use ringkv::peer::{ConditionalWrite, Payload, PeerRequest, UpdateRequest};
use ringkv::version::{Base, Hlc, Version};

use crate::support::cluster::{ClientReply, Setup};

/// Runs the scenario for the rule of a mutation, if there is one.
pub(crate) fn run(rule: Mutation) -> Option<Result<(), String>> {
    if let Some(scenario) = crate::member_scenarios::scenario_of(rule) {
        return Some(std::panic::catch_unwind(scenario).map_err(|_| "an assertion of its scenario".to_owned()));
    }
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    (rule == Mutation::EarlierIncarnationIsHeard).then(|| runtime().block_on(update_outlives_its_proposer()))
}

/// The message of an update in one round lies in a buffer while its proposer restarts and forgets the reservation. Then a
/// SET with an older stamp is acknowledged, which the update has not seen and would hide.
async fn update_outlives_its_proposer() -> Result<(), String> {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let ballot = {
        let node = cluster.node(0);
        let (replica, mut ahead) = (node.replica(), node.replica().wall.now());
        ahead.0 += 10_000;
        Version::new(Hlc::first_of(ahead), replica.number, replica.incarnation())
    };
    cluster.start(0);
    cluster.until_in_sync().await;
    cluster.isolate(2);
    assert!(cluster.set(1, "k", "10").await.is_done());

    let value = Some(Payload::string(b"1"));
    let increment = ConditionalWrite {
        key: b"k",
        base: Base::default(),
        ballot: Some(ballot),
        value,
        expires_at: None,
        is_large: false,
    };
    cluster.deliver(0, 2, PeerRequest::Update(UpdateRequest::Conditional(vec![increment])));
    cluster.network.heal_all();
    cluster.until_linked().await;
    match cluster.get(2, "k").await {
        read if read == ClientReply::value("10") => Ok(()),
        read => Err(format!("an acknowledged write is lost: {read:?}")),
    }
}

#[test]
fn all_pass() {
    for &rule in Mutation::ALL {
        assert_eq!(run(rule).and_then(Result::err), None, "{rule:?}");
    }
}
