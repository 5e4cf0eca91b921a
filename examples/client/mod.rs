//! What the examples share: a connection that finds a live node through the Sentinel ports, and repeats requests that have failed.
//!
//! After `NOQUORUM`, a request has done nothing. After `INDETERMINATE` or a lost connection, it may have taken effect, or may still
//! do so a moment later. The examples need not tell these cases apart, because each of their requests is safe to repeat.

use std::thread;
use std::time::{Duration, Instant};

use redis::sentinel::{SentinelClient, SentinelServerType};
use redis::{Connection, ErrorKind, RedisError, RedisResult};

/// Longer than a node needs to give up on its peers, so that it can still send its error.
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RETRY_TIME_MAX: Duration = Duration::from_mins(1);

/// The Sentinel addresses on the command line, or else those of `scripts/start_cluster.sh`.
pub(crate) fn sentinels() -> Vec<String> {
    let given: Vec<String> = std::env::args().skip(1).collect();
    if given.is_empty() { (27001..=27003).map(|port| format!("127.0.0.1:{port}")).collect() } else { given }
}

pub(crate) struct Client {
    sentinels: SentinelClient,
    connection: Option<Connection>,
}

impl Client {
    pub(crate) fn new(sentinels: &[String]) -> RedisResult<Self> {
        let urls = sentinels.iter().map(|address| format!("redis://{address}")).collect();
        let sentinels = SentinelClient::build(urls, "mymaster".to_owned(), None, SentinelServerType::Master)?;
        Ok(Self { sentinels, connection: None })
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

    fn connect(&mut self) -> RedisResult<Connection> {
        let mut connection = self.sentinels.get_connection()?;
        connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
        // Of three copies, two have each acknowledged write. So a read of two never returns a stale value.
        redis::cmd("QUORUM").arg("READ").arg(2).exec(&mut connection)?;
        Ok(connection)
    }
}

fn is_temporary(error: &RedisError) -> bool {
    error.is_io_error()
        || error.kind() == ErrorKind::MasterNameNotFoundBySentinel
        || matches!(error.code(), Some("NOQUORUM" | "INDETERMINATE" | "MASTERDOWN"))
}
