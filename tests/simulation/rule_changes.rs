//! Clients count, queue jobs and list keys while the rules for hash tags change. At some step of each change, a node fails.
//!
//! The clients of the other nodes may get no error, and no sign that their keys have moved.

use std::sync::Arc;

use ringkv::config::AppendFsync;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::checker::Violation;
use crate::support::cluster::client::Client;
use crate::support::cluster::members::tags;
use crate::support::cluster::{Setup, TestCluster};
use crate::support::history::History;
use crate::support::rng::SeededRng;

/// So many keys are written once, and have to stay.
const LASTING_KEYS: usize = 40;

/// What a client does again and again. Each has keys of its own, and knows what they hold.
#[derive(Clone, Copy, Debug)]
enum Work {
    Plain,
    Update,
    Transaction,
    Script,
    Queue,
    Listing,
}

/// How far a change has come when a node fails.
#[derive(Clone, Copy, Debug)]
enum Step {
    Asked,
    Holding,
    Paused,
    Switched,
    Moved,
}

#[derive(Clone, Copy, Debug)]
enum Failure {
    None,
    Crash,
    Restart,
    Isolation,
}

pub(crate) async fn run(seed: u64, history: &History) -> Result<(), Violation> {
    let mut rng = SeededRng::new(seed);
    let (nodes, delay_ms, disks) =
        (rng.pick(&[3, 5]), rng.pick(&[1, 3]), rng.happens(40).then_some(AppendFsync::default()));
    let cluster = Setup { disks, ..Setup::new(nodes, (3, 2, 2)).seed(seed) }.start().await;
    cluster.indices().for_each(|node| cluster.delay(node, &cluster.running(), delay_ms));
    // Node 0 drives the changes.
    let failing = if rng.happens(40) { 0 } else { rng.index(nodes.into()) };
    let others: Vec<_> = cluster.indices().filter(|&node| node != failing).collect();
    history.log(format!("{nodes} nodes, {delay_ms} ms apart, disks: {disks:?}; node {failing} fails"));
    let lasting: Vec<_> = (0..LASTING_KEYS).map(|number| format!("a:lasting:{number}")).collect();
    cluster.call_all(0, &lasting.iter().map(|key| format!("SET {key} v")).collect::<Vec<_>>()).await;

    let (stop, mut clients) = (CancellationToken::new(), JoinSet::new());
    for work in [Work::Plain, Work::Update, Work::Transaction, Work::Script, Work::Queue, Work::Listing] {
        let connections = [(); 2].map(|()| cluster.connect(rng.pick(&others)));
        clients.spawn(repeat(Arc::clone(&cluster), work, connections, rng.fork(), stop.clone()));
    }
    for rules in ["x=a:", rng.pick(&["", "y=a:,b:"])] {
        let step = rng.pick(&[Step::Asked, Step::Holding, Step::Paused, Step::Switched, Step::Switched, Step::Moved]);
        let failure = rng.pick(&[Failure::None, Failure::Crash, Failure::Crash, Failure::Restart, Failure::Isolation]);
        cluster.request(others[0], &tags(&cluster, rules)).await?;
        until_step(&cluster, step).await;
        cluster.sleep_ms(rng.within(0..12 * delay_ms)).await;
        history.log(format!("{rules:?}: {failure:?} after {step:?}"));
        fail(&cluster, failing, failure).await;
        assert_eq!(cluster.state().settings.hash_tags.to_string(), rules);
    }
    stop.cancel();
    clients.join_all().await.into_iter().collect::<Result<(), _>>()?;
    expect(&mut cluster.connect(failing), &format!("EXISTS {}", lasting.join(" ")), LASTING_KEYS).await
}

async fn until_step(cluster: &TestCluster, step: Step) {
    let (began_ms, timeout_ms) = (cluster.elapsed_ms(), cluster.config.request_timeout_ms);
    let is_reached = || match step {
        Step::Asked => true,
        Step::Holding => cluster.elapsed_ms() > began_ms + timeout_ms + timeout_ms / 16,
        Step::Paused => cluster.node(0).replica().topology.is_paused(),
        Step::Switched => cluster.state().change.is_none(),
        Step::Moved => false,
    };
    while !is_reached() && !cluster.state().is_stable() {
        assert!(cluster.elapsed_ms() < began_ms + 100 * timeout_ms, "the change does not end");
        cluster.sleep_ms(1).await;
    }
}

/// Lets a node fail, and return only when no client waits for moving keys any more.
async fn fail(cluster: &TestCluster, node: usize, failure: Failure) {
    match failure {
        Failure::None => {}
        Failure::Crash => cluster.crash(node),
        Failure::Restart => cluster.start(node),
        Failure::Isolation => cluster.isolate(node),
    }
    cluster.sleep_ms(3 * cluster.config.request_timeout_ms).await;
    cluster.wait_until("all keys have moved", |cluster| cluster.state().former_tags.is_none()).await;
    cluster.network.heal_all();
    if !cluster.is_running(node) {
        cluster.start(node);
    }
    cluster.dial_all();
    cluster.until_linked().await;
    cluster.until_stable().await;
    cluster.until_in_sync().await;
}

async fn repeat(
    cluster: Arc<TestCluster>,
    work: Work,
    [mut one, mut other]: [Client; 2],
    mut rng: SeededRng,
    stop: CancellationToken,
) -> Result<(), Violation> {
    for round in (1..).take_while(|_| !stop.is_cancelled()) {
        let pause = cluster.sleep_ms(rng.within(1..40));
        match work {
            Work::Plain => {
                expect(&mut one, &format!("SET a:plain {round}"), "OK").await?;
                pause.await;
                expect(&mut other, "GET a:plain", round).await?;
            }
            Work::Update => {
                expect(&mut one, "INCR a:count", round).await?;
                pause.await;
            }
            Work::Transaction => {
                one.pipeline(&["MULTI", "INCR a:both", "INCR b:both"]).await;
                pause.await;
                expect(&mut one, "EXEC", format!("2\r\n:{round}\r\n:{round}")).await?;
            }
            Work::Script => {
                expect(&mut one, "EVAL return(redis.call('INCR','a:'..KEYS[1])) 1 computed", round).await?;
                pause.await;
            }
            Work::Queue => {
                let push = async {
                    pause.await;
                    expect(&mut other, &format!("RPUSH a:jobs {round}"), 1).await
                };
                tokio::try_join!(expect(&mut one, "BLPOP a:jobs 20", round), push)?;
            }
            Work::Listing => {
                let listed = one.pipeline(&["KEYS a:lasting:*"]).await.remove(0).unwrap_or_default();
                if !listed.starts_with(&format!("*{LASTING_KEYS}\r")) {
                    return Err(format!("a listing is wrong:\n{listed}"));
                }
                cluster.sleep_ms(rng.within(1..400)).await;
            }
        }
    }
    Ok(())
}

/// Checks the end of a reply.
async fn expect(client: &mut Client, command: &str, end: impl ToString) -> Result<(), Violation> {
    let (reply, end) = (client.pipeline(&[command]).await.remove(0).unwrap_or_default(), end.to_string());
    let is_right = reply.strip_suffix(&end).is_some_and(|rest| rest.ends_with(['+', ':', '*', '\n']));
    if is_right { Ok(()) } else { Err(format!("a reply is wrong:\n{command} gave {reply:?} in place of {end:?}")) }
}
