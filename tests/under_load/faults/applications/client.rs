//! A client of one node, which tells requests that had no effect from those whose outcome is unknown.

use std::time::Duration;

use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{FromRedisValue, Value};
use tokio_util::sync::CancellationToken;

use crate::faults::load::{connect, is_disconnect};

/// The pause between two steps of a client.
const PAUSE: Duration = Duration::from_millis(20);
/// An application that has succeeded less often has shown nothing.
pub(super) const SUCCESSES_MIN: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// NOQUORUM, or no connection.
    Refused,
    /// INDETERMINATE, or no reply.
    Unknown,
}

pub(super) struct NodeClient {
    port: u16,
    connection: Option<MultiplexedConnection>,
    stop: CancellationToken,
    steps: usize,
}

impl NodeClient {
    pub(super) fn new(port: u16, stop: CancellationToken) -> Self {
        Self { port, connection: None, stop, steps: 0 }
    }

    /// After a pause, a name for the next step that no client of another node has; `None` if the test is over.
    pub(super) async fn next_step(&mut self) -> Option<String> {
        tokio::time::sleep(PAUSE).await;
        self.steps += 1;
        (!self.stop.is_cancelled()).then(|| format!("{}-{}", self.port, self.steps))
    }

    pub(super) async fn ask<T: FromRedisValue>(&mut self, words: &[&str]) -> Result<T, Failure> {
        self.ask_all(&[words]).await
    }

    pub(super) async fn transaction<T: FromRedisValue>(&mut self, commands: &[&[&str]]) -> Result<T, Failure> {
        self.ask_all(&[&[&["MULTI"][..]], commands, &[&["EXEC"]]].concat()).await
    }

    /// Sends commands at once, and returns the last reply.
    async fn ask_all<T: FromRedisValue>(&mut self, commands: &[&[&str]]) -> Result<T, Failure> {
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(connect(self.port).await.map_err(|_| Failure::Refused)?),
        };
        let mut pipeline = redis::pipe();
        for words in commands {
            pipeline.cmd(words[0]).arg(&words[1..]);
        }
        let replies = connection.req_packed_commands(&pipeline, 0, commands.len()).await;
        match replies.map(|mut replies| replies.pop().unwrap()).and_then(Value::extract_error) {
            Ok(reply) => Ok(redis::from_redis_value(reply).unwrap()),
            Err(error) if error.code() == Some("NOQUORUM") => Err(Failure::Refused),
            Err(error) if error.code() == Some("INDETERMINATE") => Err(Failure::Unknown),
            Err(error) => {
                assert!(is_disconnect(&error), "{commands:?}: {error}");
                self.connection = None;
                Err(Failure::Unknown)
            }
        }
    }
}
