//! Clients that write, overwrite and read while nodes come and go, and remember what was acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, AsyncTypedCommands, Client, RedisError, RedisResult};
use tokio::task::JoinHandle;

use super::*;

/// Clients that write, overwrite and read until they are told to stop, or their connection breaks.
pub(crate) struct ClientLoad {
    stop: Arc<AtomicBool>,
    /// Rounds of all clients so far.
    rounds: Arc<AtomicUsize>,
    clients: Vec<JoinHandle<LoadClient>>,
}

impl ClientLoad {
    pub(crate) async fn start(ports: &[u16]) -> Self {
        let mut load = Self { stop: Arc::default(), rounds: Arc::default(), clients: Vec::new() };
        for (client, &port) in ports.iter().enumerate() {
            let (stop, rounds) = (Arc::clone(&load.stop), Arc::clone(&load.rounds));
            let connection = connect(port).await;
            let load_client = LoadClient { client, port, ..LoadClient::default() };
            load.clients.push(tokio::spawn(load_client.run(connection, stop, rounds)));
        }
        load
    }

    /// Waits until all clients together have been served `count` more rounds.
    pub(crate) fn run_for(&self, count: usize) {
        let until = self.rounds.load(Ordering::Acquire) + count;
        wait_until("the clients are served", || self.rounds.load(Ordering::Acquire) >= until);
    }

    pub(crate) async fn end(self) -> Vec<LoadClient> {
        self.stop.store(true, Ordering::Release);
        let mut clients = Vec::new();
        for client in self.clients {
            clients.push(client.await.expect("a client does not panic"));
        }
        clients
    }
}

/// One client, and what it has recorded.
#[derive(Default, Debug)]
pub(crate) struct LoadClient {
    client: usize,
    pub(crate) port: u16,
    /// How many keys, numbered from 0, were written and acknowledged.
    acknowledged: usize,
    pub(crate) failures: Vec<String>,
    longest: Duration,
}

impl LoadClient {
    async fn run(
        mut self,
        mut connection: MultiplexedConnection,
        stop: Arc<AtomicBool>,
        rounds: Arc<AtomicUsize>,
    ) -> Self {
        while !stop.load(Ordering::Acquire) {
            match self.round(&mut connection).await {
                Ok(()) => drop(rounds.fetch_add(1, Ordering::AcqRel)),
                Err(error) => {
                    self.failures.push(error.to_string());
                    if error.is_io_error() || error.is_connection_dropped() {
                        break;
                    }
                }
            }
        }
        self
    }

    /// Writes a new key, overwrites a counter and reads it back, and reads an old key and a missing one.
    async fn round(&mut self, connection: &mut MultiplexedConnection) -> RedisResult<()> {
        let (client, number) = (self.client, self.acknowledged);
        let value = number.to_string();
        self.time(connection.set(key(client, number), &value)).await?;
        self.time(connection.set(counter(client), &value)).await?;
        self.acknowledged += 1;
        let read = self.time(connection.get(counter(client))).await?;
        assert_eq!(read.as_ref(), Some(&value), "a client reads its own write");
        let old = number / 2;
        let read = self.time(connection.get(key(client, old))).await?;
        assert_eq!(read, Some(old.to_string()), "an acknowledged write can be read");
        let read = self.time(connection.get(format!("missing:{client}:{number}"))).await?;
        assert_eq!(read, None);
        Ok(())
    }

    async fn time<T>(&mut self, request: impl Future<Output = Result<T, RedisError>>) -> Result<T, RedisError> {
        let began = Instant::now();
        let result = request.await;
        self.longest = self.longest.max(began.elapsed());
        result
    }
}

async fn connect(port: u16) -> MultiplexedConnection {
    let config = AsyncConnectionConfig::new().set_connection_timeout(Some(TIMEOUT)).set_response_timeout(Some(TIMEOUT));
    let client = Client::open(format!("redis://127.0.0.1:{port}")).expect("a good address");
    client.get_multiplexed_async_connection_with_config(&config).await.expect("the node accepts connections")
}

fn key(client: usize, number: usize) -> String {
    format!("load:{client}:{number}")
}

fn counter(client: usize) -> String {
    format!("counter:{client}")
}

pub(crate) fn longest(clients: &[LoadClient]) -> Duration {
    clients.iter().map(|client| client.longest).max().unwrap_or_default()
}

/// Every acknowledged write can be read from the node at `port`, and no counter has gone back.
pub(crate) async fn assert_nothing_is_lost(clients: &[LoadClient], port: u16) {
    assert_nothing_is_lost_on(clients, &[port]).await;
}

/// Every acknowledged write can be read from each of these nodes, and the newest counter on any of them has not gone back. With R
/// = 1 another node may return an older one: the coordinator died before it sent the third copy.
pub(crate) async fn assert_nothing_is_lost_on(clients: &[LoadClient], ports: &[u16]) {
    let mut newest = vec![0; clients.len()];
    for &port in ports {
        assert_keys_are_there(clients, port, &mut newest).await;
    }
    for (client, last) in clients.iter().zip(newest) {
        // A write without a reply may have taken effect, too.
        let possible = client.acknowledged - 1..=client.acknowledged;
        assert!(possible.contains(&last), "counter {} is {last} on {ports:?}, not in {possible:?}", client.client);
    }
}

/// Every acknowledged key can be read from the node at `port`. Raises `newest` to the counters there.
async fn assert_keys_are_there(clients: &[LoadClient], port: u16, newest: &mut [usize]) {
    let mut connection = connect(port).await;
    for (client, newest) in clients.iter().zip(newest) {
        let numbers: Vec<usize> = (0..client.acknowledged).collect();
        for part in numbers.chunks(1000) {
            let keys: Vec<String> = part.iter().map(|&number| key(client.client, number)).collect();
            let values: Vec<Option<String>> = connection.mget(keys).await.expect("the node answers");
            for (number, value) in part.iter().zip(values) {
                assert_eq!(value, Some(number.to_string()), "{} on {port}", key(client.client, *number));
            }
        }
        let last = connection.get(counter(client.client)).await.expect("the node answers");
        *newest = (*newest).max(last.expect("it was written").parse().expect("a number"));
    }
}
