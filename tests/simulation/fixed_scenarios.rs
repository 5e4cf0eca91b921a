//! Coincidences that random faults hardly ever produce. Each guards one rule, and fails under its mutation.

use ringkv::mutation::Mutation;
use ringkv::peer::{
    ConditionalWrite, OmittedValues, Payload, PeerRequest, TransactionRequest, TransactionWrite, UpdateRequest,
};
use ringkv::record::Record;
use ringkv::version::{Base, Hlc, Version};

use crate::support::cluster::{ClientReply, Setup, TOTAL};

/// Runs the scenario for the rule of a mutation, if there is one.
pub(crate) fn run(rule: Mutation) -> Option<Result<(), String>> {
    if let Some(scenario) = crate::member_scenarios::scenario_of(rule) {
        return Some(std::panic::catch_unwind(scenario).map_err(|_| "an assertion of its scenario".to_owned()));
    }
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    match rule {
        Mutation::EarlierIncarnationIsHeard => Some(runtime().block_on(update_outlives_its_proposer())),
        Mutation::UndecidedIsCopied => Some(runtime().block_on(read_meets_an_undecided_transaction())),
        _ => None,
    }
}

/// Only the proposer has the writes of a transfer when one account is read there. Then it is cut off, and the others
/// settle the transfer. If the read had written its record back, they would have half of it.
async fn read_meets_an_undecided_transaction() -> Result<(), String> {
    let cluster = Setup::new(3, (3, 2, 2)).start().await;
    let (proposer, accounts) = (cluster.node(0), [(b"a".as_slice(), b"-5".as_slice()), (b"b", b"5")]);
    let (replica, keys) = (proposer.replica(), accounts.map(|(key, _)| key));
    let ballot = Version::new(replica.clock.tick(replica.wall.now()), replica.number, replica.incarnation());
    for node in cluster.indices() {
        cluster.deliver(
            0,
            node,
            PeerRequest::Transaction(TransactionRequest::Begin { ballot, settles: false, keys: keys.to_vec() }),
        );
        for key in keys {
            let prepare = UpdateRequest::Prepare { key, ballot, force: true, omitted: OmittedValues::Trees };
            cluster.deliver(0, node, PeerRequest::Update(prepare));
        }
    }
    let writes = accounts.map(|(key, value)| TransactionWrite {
        record: Record::new(key, Some(Payload::string(value)), None),
        base: Version::default(),
    });
    cluster.deliver(0, 0, PeerRequest::Transaction(TransactionRequest::Accept { ballot, writes: writes.to_vec() }));
    tokio::join!(cluster.get(0, "a"), async {
        cluster.sleep_ms(10).await;
        cluster.isolate(0);
    });
    cluster.sleep_ms(2000).await;
    match cluster.update(1, &format!("{TOTAL} a b")).await {
        total if total == ClientReply::value(":0") => Ok(()),
        total => Err(format!("a transaction took effect in part: {total:?}")),
    }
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
        record: Record::new(b"k", value, None),
        base: Base::default(),
        ballot: Some(ballot),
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
