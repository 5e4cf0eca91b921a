//! One client: a pipeline is sent, its replies are read, and the next is sent.

use std::io;
use std::sync::Arc;
use std::time::Instant;

use super::Budget;
use super::connection::Connection;
use super::histogram::Histogram;
use super::requests::Requests;

/// A connection and the requests that it sends.
pub(crate) struct Client {
    port: u16,
    connection: Connection,
    requests: Requests,
    budget: Arc<Budget>,
}

/// What clients measured.
#[derive(Default)]
pub(crate) struct LoadStats {
    pub(crate) times: Histogram,
    pub(crate) missing: u64,
    /// Error replies, and the text of one.
    pub(crate) errors: u64,
    pub(crate) error: Option<String>,
}

impl LoadStats {
    pub(crate) fn add(&mut self, other: Self) {
        self.times.add(&other.times);
        self.missing += other.missing;
        self.errors += other.errors;
        self.error = self.error.take().or(other.error);
    }
}

impl Client {
    pub(crate) fn new(port: u16, connection: Connection, requests: Requests, budget: Arc<Budget>) -> Self {
        Self { port, connection, requests, budget }
    }

    /// Sends requests until the budget is used up.
    pub(crate) async fn run(mut self) -> Result<LoadStats, String> {
        let port = self.port;
        self.send_requests().await.map_err(|error| format!("port {port}: {error}"))
    }

    async fn send_requests(&mut self) -> io::Result<LoadStats> {
        let (mut out, mut times) = (Vec::new(), Histogram::default());
        loop {
            let (count, first) = self.budget.acquire(self.requests.pipeline, Instant::now());
            if count == 0 {
                let replies = &mut self.connection.replies;
                let (missing, errors) = (replies.missing, replies.errors);
                return Ok(LoadStats { times, missing, errors, error: replies.error.take() });
            }
            out.clear();
            let replies = self.requests.write(count, first, &mut out);
            let sent = Instant::now();
            self.connection.exchange(&out, replies).await?;
            times.record(sent.elapsed(), count);
        }
    }
}
