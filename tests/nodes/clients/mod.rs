//! The Rust crate `redis` with each of its connection types: sync, multiplexed, connection manager, cluster, cluster-async. The
//! tests do what applications do: pools, pipelines, binary data, large values, shared counters, RESP3, and going on when a node
//! dies. (`scripts/clients.sh` tests the libraries of other languages.)

mod client_view;
pub(crate) mod sentinel;
mod sentinel_conformance;

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use redis::aio::{ConnectionLike, ConnectionManager, ConnectionManagerConfig, MultiplexedConnection};
use redis::cluster::ClusterClient;
use redis::{
    AsyncConnectionConfig, AsyncTypedCommands, Client, Cmd, Connection, Pipeline, RedisError, TypedCommands, Value,
    pipe,
};

use crate::harness::{Cluster, Layout, TIMEOUT, poll};

const POOL: usize = 50;
const PIPELINE: usize = 10_000;
const INCREMENTS: usize = 20;
const LARGE: usize = 10 << 20;
/// How long a client waits for its replies, even those of a pipeline of thousands of commands.
const REPLY_TIMEOUT: Duration = Duration::from_mins(5);

/// Three nodes with R + W > N: a read at any node returns what was written last at any other.
fn three() -> Cluster {
    Cluster::start(&Layout::of(3))
}

fn url(port: u16, more: &str) -> String {
    format!("redis://127.0.0.1:{port}/{more}")
}

fn client(port: u16) -> Client {
    Client::open(url(port, "")).unwrap()
}

fn client_of_resp3(port: u16) -> Client {
    Client::open(url(port, "?protocol=resp3")).unwrap()
}

fn cluster_client(cluster: &Cluster) -> ClusterClient {
    let urls = cluster.ports.iter().map(|&port| url(port, ""));
    ClusterClient::builder(urls).connection_timeout(TIMEOUT).response_timeout(REPLY_TIMEOUT).build().unwrap()
}

/// A connection that many tasks share. The crate's default timeout for a reply is half a second, too short for 10 MB.
async fn multiplexed(client: Client) -> MultiplexedConnection {
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(Some(TIMEOUT)).set_response_timeout(Some(REPLY_TIMEOUT));
    client.get_multiplexed_async_connection_with_config(&config).await.unwrap()
}

/// A connection that reconnects by itself.
async fn managed(client: Client) -> ConnectionManager {
    let config =
        ConnectionManagerConfig::new().set_connection_timeout(Some(TIMEOUT)).set_response_timeout(Some(REPLY_TIMEOUT));
    ConnectionManager::new_with_config(client, config).await.unwrap()
}

fn every_byte() -> Vec<u8> {
    (0..=u8::MAX).collect()
}

fn large() -> Vec<u8> {
    every_byte().repeat(LARGE / 256)
}

/// SETs of numbers, each followed by a GET of its key.
fn pipeline(prefix: &str) -> Pipeline {
    let mut pipeline = pipe();
    for number in 0..PIPELINE / 2 {
        let key = format!("{prefix}:{}", number % 100);
        pipeline.set(&key, number).ignore().get(&key);
    }
    pipeline
}

fn numbers() -> Vec<usize> {
    (0..PIPELINE / 2).collect()
}

/// Asserts that each number from 1 on came once.
fn assert_counted(seen: &[usize]) {
    assert_eq!(seen.iter().copied().collect::<BTreeSet<_>>(), (1..=seen.len()).collect());
}

fn assert_unknown<T: std::fmt::Debug>(result: Result<T, RedisError>, command: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(&format!("unknown command '{command}'")), "{error}");
}

/// The crate's atomic pipelines, and its loop around WATCH, which begins again when a key has changed.
fn assert_transactions(connection: &mut Connection, other: &mut Connection) {
    let () = connection.set("{tx}stock", 5).unwrap();
    let (stock, text): (i64, String) = pipe().atomic().incr("{tx}stock", 1).get("{tx}stock").query(connection).unwrap();
    assert_eq!((stock, text.as_str()), (6, "6"));
    let mut attempts = Vec::new();
    let (left,): (i64,) = redis::transaction(connection, &["{tx}stock"], |connection, pipe| {
        let stock: i64 = redis::Commands::get(connection, "{tx}stock")?;
        if attempts.is_empty() {
            let () = redis::Commands::set(other, "{tx}stock", 9)?;
        }
        attempts.push(stock);
        pipe.set("{tx}stock", stock - 1).ignore().get("{tx}stock").query(connection)
    })
    .unwrap();
    assert_eq!((left, attempts), (8, vec![6, 9]));
}

#[test]
fn sync_connections_work_in_both_protocols() {
    let cluster = three();
    for client in [client(cluster.ports[0]), client_of_resp3(cluster.ports[0])] {
        let mut one = client.get_connection().unwrap();
        let mut other = self::client(cluster.ports[2]).get_connection().unwrap();
        let key = every_byte();
        let () = redis::Commands::set_ex(&mut one, &key, &key, 1000).unwrap();
        assert_eq!(redis::Commands::get::<_, Vec<u8>>(&mut other, &key).unwrap(), every_byte());
        let ttl: i64 = redis::Commands::ttl(&mut other, &key).unwrap();
        assert!((990..=1000).contains(&ttl), "{ttl}");
        one.set("large", large()).unwrap();
        assert!(redis::Commands::get::<_, Vec<u8>>(&mut other, "large").unwrap() == large(), "another value came back");
        assert_eq!(other.del("large").unwrap(), 1);
        assert_eq!(pipeline("sync").query::<Vec<usize>>(&mut one).unwrap(), numbers());
        assert_eq!(other.get("none").unwrap(), None);
        assert_unknown(redis::cmd("SWAPDB").arg(0).arg(1).exec(&mut one), "SWAPDB");
        assert_eq!(redis::Commands::publish::<_, _, i64>(&mut one, "channel", 1).unwrap(), 0);
        let length = redis::cmd("EVAL").arg("return #redis.call('GET', KEYS[1])").arg(1).arg(&key).query(&mut one);
        assert_eq!(length, Ok(key.len()));
        assert_transactions(&mut one, &mut other);
        assert_eq!(redis::cmd("PING").query::<String>(&mut one).unwrap(), "PONG", "the connection stays");
    }
}

#[test]
fn fifty_connections_share_a_counter() {
    let cluster = three();
    let ports = &cluster.ports;
    let count = |number: usize| {
        let mut connection = client(ports[number % ports.len()]).get_connection().unwrap();
        (0..INCREMENTS).map(|_| redis::Commands::incr(&mut connection, "counter", 1).unwrap()).collect::<Vec<usize>>()
    };
    let seen: Vec<usize> = thread::scope(|scope| {
        let threads: Vec<_> = (0..POOL).map(|number| scope.spawn(move || count(number))).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    assert_eq!(seen.len(), POOL * INCREMENTS);
    assert_counted(&seen);
}

/// What every asynchronous connection has to support.
async fn assert_works(mut one: impl ConnectionLike + Send + Clone + 'static, prefix: &'static str) {
    let key = format!("{prefix}:bytes");
    redis::cmd("SET").arg(&key).arg(large()).arg("PX").arg(1_000_000).exec_async(&mut one).await.unwrap();
    assert!(redis::cmd("GET").arg(&key).query_async::<Vec<u8>>(&mut one).await.unwrap() == large());
    let left: i64 = redis::cmd("PTTL").arg(&key).query_async(&mut one).await.unwrap();
    assert!((900_000..=1_000_000).contains(&left), "{left}");
    redis::cmd("DEL").arg(&key).exec_async(&mut one).await.unwrap();
    // One hash tag, since a cluster client sends a pipeline to one node.
    assert_eq!(pipeline(&format!("{{{prefix}}}")).query_async::<Vec<usize>>(&mut one).await.unwrap(), numbers());
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..POOL {
        let mut own = one.clone();
        tasks.spawn(async move {
            let mut seen = Vec::with_capacity(INCREMENTS);
            for _ in 0..INCREMENTS {
                seen.push(Cmd::incr(format!("{prefix}:counter"), 1).query_async(&mut own).await.unwrap());
            }
            seen
        });
    }
    assert_counted(&tasks.join_all().await.concat());
    assert_unknown(redis::cmd("SWAPDB").arg(0).arg(1).query_async::<Value>(&mut one).await, "SWAPDB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multiplexed_connections_and_managers_work() {
    let cluster = three();
    assert_works(multiplexed(client(cluster.ports[0])).await, "multiplexed").await;
    assert_works(multiplexed(client_of_resp3(cluster.ports[1])).await, "resp3").await;
    assert_works(managed(client(cluster.ports[2])).await, "manager").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_connections_work() {
    let cluster = three();
    assert_works(cluster_client(&cluster).get_async_connection().await.unwrap(), "cluster").await;
    let client = cluster_client(&cluster);
    #[expect(clippy::disallowed_methods, reason = "this is a client, and no part of a node")]
    tokio::task::spawn_blocking(move || {
        let mut connection = client.get_connection().unwrap();
        for number in 0..1000 {
            connection.set(format!("sync:{number}"), number).unwrap();
        }
        let got = (0..1000).map(|number| connection.get(format!("sync:{number}")).unwrap());
        assert!(got.enumerate().all(|(number, value)| value == Some(number.to_string())));
    })
    .await
    .unwrap();
}

/// A sync cluster connection learns of a changed slot map only by MOVED, which a dead node cannot send. So the client opens a new
/// one.
#[test]
fn a_sync_cluster_client_goes_on_when_a_node_dies() {
    let mut cluster = three();
    let client = cluster_client(&cluster);
    let mut connection = client.get_connection().unwrap();
    for number in 0..100 {
        connection.set(format!("key:{number}"), "before").unwrap();
    }
    // The first node is the master.
    cluster.kill(0);
    assert!((0..100).any(|number| connection.set(format!("key:{number}"), "during").is_err()), "a dead node answered");
    // The nodes may take a moment to agree that it is down.
    let mut connection = poll("all writes after the death", TIMEOUT, || {
        let mut connection = client.get_connection().ok()?;
        (0..100).all(|number| connection.set(format!("key:{number}"), "after").is_ok()).then_some(connection)
    });
    for number in 0..100 {
        assert_eq!(connection.get(format!("key:{number}")).unwrap().as_deref(), Some("after"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn asynchronous_connections_go_on_when_a_node_dies() {
    let mut cluster = three();
    let mut clustered = cluster_client(&cluster).get_async_connection().await.unwrap();
    let mut manager = managed(client(cluster.ports[0])).await;
    let mut elsewhere = multiplexed(client(cluster.ports[1])).await;
    for number in 0..100 {
        clustered.set(format!("key:{number}"), "before").await.unwrap();
    }
    manager.set("managed", "before").await.unwrap();

    cluster.kill(0);

    assert!(manager.get("managed").await.is_err(), "a dead node answered");
    assert_eq!(elsewhere.get("managed").await.unwrap().as_deref(), Some("before"));
    elsewhere.set("managed", "after").await.unwrap();
    for number in 0..100 {
        retry(async || clustered.set(format!("key:{number}"), "after").await).await;
    }
    for number in 0..100 {
        let value = retry(async || clustered.get(format!("key:{number}")).await).await;
        assert_eq!(value.as_deref(), Some("after"));
    }
    // When the node is back, the connection manager reconnects by itself.
    cluster.spawn(0);
    cluster.wait_all_ready();
    let value = retry(async || manager.get("managed").await).await;
    assert_eq!(value.as_deref(), Some("after"));
}

/// Repeats what may fail until clients have noticed that a node is down.
async fn retry<T>(mut action: impl AsyncFnMut() -> Result<T, RedisError>) -> T {
    let repeated = async {
        loop {
            if let Ok(value) = action().await {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, repeated).await.expect("clients go on in time")
}
