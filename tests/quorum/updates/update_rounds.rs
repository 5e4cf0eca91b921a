//! Updates of several keys at one proposer, and proposers and coordinators that lose their links.

use ringkv::peer::{OmittedValues, Payload, UpdateRequest};
use ringkv::record::Record;

use super::*;
use crate::support::rng::SeededRng;

/// The replicas of one key are slow. An update of another key that arrives at the same time waits only for its own replicas.
#[tokio::test(start_paused = true)]
async fn an_update_does_not_wait_for_the_replicas_of_another_key() {
    let setup = Setup::new(5, (3, 2, 1));
    for (setup, rounds) in [(setup.clone(), 1), (setup.with_two_rounds(), 2)] {
        let cluster = setup.start().await;
        let (far, near) = (cluster.key_on(&[0, 1, 2]), cluster.key_on(&[0, 3, 4]));
        for other in [1, 2] {
            cluster.network.set_delay(index(other), index(0), Duration::from_millis(50));
        }
        let count = |key: String| async {
            let (key, began) = (key, Instant::now());
            (cluster.call(0, &format!("INCR {key}")).await, began.elapsed())
        };
        let (slow, quick) = tokio::join!(count(far), count(near));
        assert_eq!((sum_of(&slow.0), sum_of(&quick.0)), (Some(1), Some(1)));
        assert!(slow.1 >= Duration::from_millis(rounds * 50), "{:?}", slow.1);
        assert!(quick.1 < Duration::from_millis(20), "{:?}", quick.1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_contested_key_delays_no_other_key_and_goes_to_the_other_proposer() {
    let cluster = three().start().await;
    assert_eq!(sum_of(&update_contested_key(&cluster).await), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_contested_key_is_given_up_if_the_other_proposer_cannot_be_reached() {
    let cluster = three().ignoring_broken_links().start().await;
    cluster.network.cut(index(0), index(2));
    cluster.wait_until("the link is down", |cluster| !cluster.is_linked(0, 2)).await;
    let reply = update_contested_key(&cluster).await;
    assert!(matches!(reply, ClientReply::Reverted(_)), "it was in the way all the time: {reply:?}");
}

/// Node 2 prepares one key again and again with a higher ballot, as another proposer would. That must not delay another key with
/// the same slot and replicas. Returns the reply to an update of the first key at node 0.
async fn update_contested_key(cluster: &TestCluster) -> ClientReply {
    // Without a delay, a whole attempt would fit between two of these prepares.
    const DELAY_MS: u64 = 2;
    cluster.delay(0, &[1, 2], DELAY_MS);
    let tag = cluster.key_on(&[0, 1, 2]);
    let (contested, other) = (format!("{{{tag}}}a"), format!("{{{tag}}}b"));
    let contest = async {
        loop {
            let ballot = next_version(cluster, 2);
            for node in [1, 2] {
                let request = UpdateRequest::Prepare {
                    key: contested.as_bytes(),
                    ballot,
                    force: true,
                    omitted: OmittedValues::Trees,
                    oldest_id: None,
                };
                cluster.deliver(2, node, PeerRequest::Update(request));
            }
            tokio::time::sleep(Duration::from_micros(100)).await;
        }
    };
    let count = async {
        let (one, two) = (format!("INCR {contested}"), format!("INCR {other}"));
        let quick = async {
            let began = Instant::now();
            for sum in 1..=10 {
                assert_eq!(sum_of(&cluster.call(0, &two).await), Some(sum));
            }
            began.elapsed()
        };
        tokio::join!(cluster.call(0, &one), quick)
    };
    let began = Instant::now();
    let (reply, quick) = tokio::select! {
        never = contest => never,
        counted = count => counted,
    };
    assert!(began.elapsed() >= cluster.config.request_timeout() / 4, "nothing was in the way: {reply:?}");
    assert!(quick < Duration::from_millis(10 * DELAY_MS + 20), "{quick:?}");
    reply
}

/// A node restarts, and its clients send updates before the proposer has connected to it. The reply waits for that link, which is
/// made at once.
#[tokio::test(start_paused = true)]
async fn an_update_right_after_a_restart_gets_its_reply() {
    let cluster = three().with_two_rounds().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    for round in 1..=5 {
        cluster.crash(1);
        cluster.sleep_ms(2500).await;
        cluster.start(1);
        cluster.wait_until("it sees the home", |cluster| cluster.is_linked(1, 0)).await;
        let began = Instant::now();
        let sum = cluster.call(1, &format!("INCR {key}")).await;
        assert_eq!(sum_of(&sum), Some(round), "{sum:?}");
        assert!(began.elapsed() < Duration::from_millis(20), "{:?}", began.elapsed());
    }
}

/// The preferred proposer cannot reach the other replicas and has changed nothing, so one of those takes over.
#[tokio::test(start_paused = true)]
async fn another_replica_proposes_when_the_proposer_is_cut_off() {
    let cluster = Setup::new(5, (3, 2, 1)).with_two_rounds().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    for other in [1, 2] {
        cluster.network.cut(index(0), index(other));
    }
    for sum in 1..=3 {
        assert_eq!(sum_of(&cluster.call(3, &format!("INCR {key}")).await), Some(sum));
    }
    cluster.wait_until("it knows", |cluster| !cluster.is_linked(0, 1) && !cluster.is_linked(0, 2)).await;
    assert_eq!(sum_of(&cluster.call(3, &format!("INCR {key}")).await), Some(4));
    let commands = [format!("APPEND {key} 0"), format!("INCR {key}"), format!("INCR {key}")];
    let replies = cluster.call_all(4, &commands.each_ref().map(String::as_str)).await;
    assert_eq!(replies.iter().map(sum_of).collect::<Vec<_>>(), [Some(2), Some(41), Some(42)], "in order");
}

/// Of all clients that delete a value at the same time, at any nodes, exactly one gets the count 1, and none an unknown outcome.
#[tokio::test(start_paused = true)]
async fn concurrent_deletes_count_a_value_once() {
    let mut rng = SeededRng::new(1);
    let cluster = Setup::new(5, (3, 2, 1)).start().await;
    for round in 0..1000 {
        for (from, to) in (0..5).flat_map(|from| (0..5).map(move |to| (from, to))).filter(|(from, to)| from != to) {
            cluster.network.set_delay(index(from), index(to), Duration::from_micros(rng.within(20..500)));
        }
        let key = format!("k{}", round % 7);
        assert!(cluster.set(round % 5, &key, "v").await.is_done());
        let command = format!("DEL {key}");
        let delete = |node, wait| {
            let (cluster, command) = (&cluster, &command);
            async move {
                tokio::time::sleep(Duration::from_micros(wait)).await;
                cluster.call(node, command).await
            }
        };
        let mut wait = || rng.within(0..500);
        let waits = [(); 5].map(|()| wait());
        let replies = tokio::join!(
            delete(0, waits[0]),
            delete(1, waits[1]),
            delete(2, waits[2]),
            delete(3, waits[3]),
            delete(4, waits[4])
        );
        let replies = [replies.0, replies.1, replies.2, replies.3, replies.4];
        let counts = replies.each_ref().map(sum_of);
        assert!(counts.iter().all(Option::is_some), "round {round}: {replies:?}");
        assert_eq!(counts.into_iter().flatten().sum::<u64>(), 1, "round {round}: {counts:?}");
    }
}

/// Requests of a proposer may outlive it in some buffer. Once its next process has connected, the others refuse them.
#[tokio::test(start_paused = true)]
async fn an_update_of_an_earlier_incarnation_is_refused() {
    let cluster = three().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    let (ballot, key_bytes) = (next_version(&cluster, 0), key.as_bytes());
    let (base, value, expires_at) = (Version::default(), Some(&b"late"[..]), None);
    let prepare = || {
        PeerRequest::Update(UpdateRequest::Prepare {
            key: key_bytes,
            ballot,
            force: true,
            omitted: OmittedValues::Trees,
            oldest_id: None,
        })
    };
    let accept = || {
        PeerRequest::Update(UpdateRequest::Accept {
            record: Record::new(key_bytes, value.map(Payload::string), expires_at).into(),
            ballot,
            base,
            entry: &[],
        })
    };
    let seen = || {
        PeerRequest::Update(UpdateRequest::BaseRecord {
            record: Record::new(key_bytes, value.map(Payload::string), expires_at),
            version: ballot,
            ballot,
        })
    };
    assert_eq!(cluster.ask(0, 1, prepare()), encoded(&PeerReply::Missing));
    cluster.start(0);
    cluster.until_in_sync().await;

    for request in [accept(), seen(), prepare()] {
        let reply = cluster.ask(0, 1, request);
        assert!(reply.starts_with(b"-ERR the update"), "{:?}", String::from_utf8_lossy(&reply));
    }
    assert_eq!(cluster.version_at(1, &key), None);
    assert_eq!(sum_of(&cluster.call(0, &format!("INCR {key}")).await), Some(1), "it is in nobody's way");
}

/// A proposer that has a long value names its version. Replicas that hold the same version do not send the value; others do.
#[tokio::test(start_paused = true)]
async fn replicas_do_not_send_a_long_value_that_the_proposer_has() {
    let cluster = three().start().await;
    let (key, long) = (cluster.key_on(&[0, 1, 2]), "v".repeat(5000));
    assert!(cluster.set(0, &key, &long).await.is_done());
    cluster.sleep_ms(1000).await;
    let known = cluster.version_at(1, &key).unwrap();
    let prepare = |known| {
        let (ballot, force) = (next_version(&cluster, 0), false);
        PeerRequest::Update(UpdateRequest::Prepare {
            key: key.as_bytes(),
            ballot,
            force,
            omitted: OmittedValues::Known(known),
            oldest_id: None,
        })
    };
    assert_eq!(cluster.ask(0, 1, prepare(known)), encoded(&PeerReply::Ok));
    assert!(cluster.ask(0, 1, prepare(Version::default())).len() > long.len());

    let append = format!("APPEND {key} w");
    for (length, node) in (5001..).zip([0, 1, 2, 0]) {
        assert_eq!(sum_of(&cluster.call(node, &append).await), Some(length));
    }
    let delete = format!("PEXPIREAT {key} 0");
    assert_eq!(sum_of(&cluster.call(2, &delete).await), Some(1));
    assert_eq!(sum_of(&cluster.call(1, &delete).await), Some(0));
}

/// The first delete conflicts with another node's update and goes to the proposer, while those after it are done.
#[tokio::test(start_paused = true)]
async fn deletes_of_one_command_all_succeed_despite_a_conflict() {
    let cluster = three().start().await;
    let key = cluster.key_on(&[0, 1, 2]);
    let (busy, free) = (format!("{{{key}}}a"), format!("{{{key}}}b"));
    for key in [&busy, &free] {
        assert!(cluster.set(0, key, "v").await.is_done());
    }
    let ballot = next_version(&cluster, 0);
    for node in 0..3 {
        let request = UpdateRequest::Prepare {
            key: busy.as_bytes(),
            ballot,
            force: false,
            omitted: OmittedValues::Trees,
            oldest_id: None,
        };
        cluster.ask(0, node, PeerRequest::Update(request));
    }
    let commands = [format!("DEL {busy}"), format!("DEL {free}"), format!("DEL {busy}")];
    let replies = cluster.call_all(2, &commands.each_ref().map(String::as_str)).await;
    assert_eq!(replies.iter().map(sum_of).collect::<Vec<_>>(), [Some(1), Some(1), Some(0)]);
}
