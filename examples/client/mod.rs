//! What the examples share: a connection that finds a live node through the Sentinel ports, and repeats requests that have failed.
//!
//! After `NOQUORUM`, a request has done nothing. After `INDETERMINATE` or a lost connection, it may have taken effect, or may still
//! do so a moment later. The examples need not tell these cases apart, because each of their requests is safe to repeat.

use std::thread;
use std::time::{Duration, Instant};

use redis::{Connection, ErrorKind, RedisError, RedisResult};

/// Longer than a node needs to give up on its peers, so that it can still send its error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// A node that has not accepted a connection or named the master by then may hang, so the next one is asked.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RETRY_TIME_MAX: Duration = Duration::from_mins(1);

/// The Sentinel addresses on the command line, or else those of `scripts/start_cluster.sh`.
pub(crate) fn sentinels() -> Vec<String> {
    let given: Vec<String> = std::env::args().skip(1).collect();
    if given.is_empty() { (27001..=27003).map(|port| format!("127.0.0.1:{port}")).collect() } else { given }
}

pub(crate) struct Client {
    sentinels: Vec<redis::Client>,
    connection: Option<Connection>,
}

impl Client {
    pub(crate) fn new(sentinels: &[String]) -> RedisResult<Self> {
        let sentinels = sentinels.iter().map(|address| redis::Client::open(format!("redis://{address}")));
        Ok(Self { sentinels: sentinels.collect::<RedisResult<_>>()?, connection: None })
    }

    /// Sends a request once. After an error, the next request asks the Sentinels for a node again.
    pub(crate) fn once<T>(&mut self, request: impl FnOnce(&mut Connection) -> RedisResult<T>) -> RedisResult<T> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect()?,
        };
        let reply = request(&mut connection)?;
        self.connection = Some(connection);
        Ok(reply)
    }

    /// Sends a request until it succeeds. **The request may take effect more than once.**
    pub(crate) fn retry<T>(&mut self, request: impl Fn(&mut Connection) -> RedisResult<T>) -> RedisResult<T> {
        let deadline = Instant::now() + RETRY_TIME_MAX;
        loop {
            match self.once(&request) {
                Err(error) if is_temporary(&error) && Instant::now() < deadline => {
                    eprintln!("trying again after: {error}");
                    thread::sleep(RETRY_PAUSE);
                }
                result => return result,
            }
        }
    }

    /// The crate's own `SentinelClient` has no timeouts, and would wait for ever for a node that hangs.
    fn connect(&self) -> RedisResult<Connection> {
        let master = self.sentinels.iter().find_map(|sentinel| connect_to_master(sentinel).ok());
        let mut connection =
            master.ok_or((ErrorKind::MasterNameNotFoundBySentinel, "no Sentinel names a live node"))?;
        connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
        connection.set_write_timeout(Some(REPLY_TIMEOUT))?;
        // Of three copies, two have each acknowledged write. So a read of two never returns a stale value.
        redis::cmd("QUORUM").arg("READ").arg(2).exec(&mut connection)?;
        Ok(connection)
    }
}

/// Connects to the node that this Sentinel names.
fn connect_to_master(sentinel: &redis::Client) -> RedisResult<Connection> {
    let mut connection = sentinel.get_connection_with_timeout(CONNECT_TIMEOUT)?;
    connection.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    let master: (String, u16) =
        redis::cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg("mymaster").query(&mut connection)?;
    redis::Client::open(master)?.get_connection_with_timeout(CONNECT_TIMEOUT)
}

fn is_temporary(error: &RedisError) -> bool {
    error.is_io_error()
        || error.kind() == ErrorKind::MasterNameNotFoundBySentinel
        || matches!(error.code(), Some("NOQUORUM" | "INDETERMINATE" | "MASTERDOWN"))
}
