//! The requests of clients, their outcomes, and faults.

use std::fmt;
use std::sync::Mutex;

use tokio::time::Instant;

use super::cluster::ClientReply;

/// The client of reads that the test itself makes when all faults have ended.
pub(crate) const FINAL_READER: usize = usize::MAX;

/// A client's request and its outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClientRequest {
    pub(crate) client: usize,
    /// The node that was asked.
    pub(crate) node: usize,
    pub(crate) key: String,
    pub(crate) action: Action,
    pub(crate) result: RequestResult,
    /// The error that the client was told, if any.
    pub(crate) error: String,
    /// Its start and its reply, as numbers of events: many events share a point in time.
    pub(crate) invoked: u64,
    pub(crate) returned: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Store a value that no other request stores (`Some`), or delete.
    Write(Option<String>),
    Read,
    /// Store such a value, or delete, and return what was there before.
    Swap(Option<String>),
    /// Append a dot and such a value to what was there before.
    Append(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RequestResult {
    /// The read, or the swap, returned this.
    Returned(Option<String>),
    /// The write was acknowledged.
    Acknowledged,
    /// The client was told that the write has no effect and never will have one.
    Reverted,
    /// The write may have had an effect, or have it later, or never.
    Unknown,
    /// The read failed.
    Failed,
}

impl From<ClientReply> for RequestResult {
    fn from(reply: ClientReply) -> Self {
        match reply {
            ClientReply::Value(value) => Self::Returned(value),
            ClientReply::Done { .. } => Self::Acknowledged,
            ClientReply::NotWritten(_) | ClientReply::Reverted(_) => Self::Reverted,
            // For a read this means nothing, for a write that its outcome is unknown.
            ClientReply::Indeterminate(_) | ClientReply::Died => Self::Unknown,
            ClientReply::ReadFailed(_) => Self::Failed,
        }
    }
}

impl ClientReply {
    /// The error that the client got, if any.
    fn error_text(&self) -> String {
        match self {
            Self::NotWritten(words) | Self::Reverted(words) | Self::Indeterminate(words) | Self::ReadFailed(words) => {
                words.clone()
            }
            Self::Died => "no answer".to_owned(),
            Self::Value(_) | Self::Done { .. } => String::new(),
        }
    }
}

impl ClientRequest {
    /// The value that it stores; `Some(None)` deletes. Of an append, the new part alone.
    #[allow(
        clippy::option_option,
        reason = "whether something is told, and whether that is a value, are two questions"
    )]
    pub(crate) fn value(&self) -> Option<Option<&str>> {
        match &self.action {
            Action::Write(value) | Action::Swap(value) => Some(value.as_deref()),
            Action::Append(value) => Some(Some(value)),
            Action::Read => None,
        }
    }

    /// Whether its write was acknowledged.
    pub(crate) fn has_written(&self) -> bool {
        match self.action {
            Action::Write(_) => self.result == RequestResult::Acknowledged,
            Action::Swap(_) | Action::Append(_) => matches!(self.result, RequestResult::Returned(_)),
            Action::Read => false,
        }
    }
}

impl fmt::Display for ClientRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, node, key, action, result: fate, error: words, invoked, returned } = self;
        write!(f, "{invoked:>5} to {returned:>5}  ")?;
        match *client {
            FINAL_READER => write!(f, "finally, at node {node}: ")?,
            client => write!(f, "client {client} at node {node}: ")?,
        }
        match action {
            Action::Write(Some(value)) => write!(f, "SET {key} {value}")?,
            Action::Write(None) => write!(f, "DEL {key}")?,
            Action::Read => write!(f, "GET {key}")?,
            Action::Swap(Some(value)) => write!(f, "SET {key} {value} GET")?,
            Action::Swap(None) => write!(f, "GETDEL {key}")?,
            Action::Append(value) => write!(f, "APPEND {key} .{value}")?,
        }
        match fate {
            RequestResult::Returned(Some(value)) => write!(f, " = {value}"),
            RequestResult::Returned(None) => write!(f, " = nil"),
            RequestResult::Acknowledged => write!(f, " OK"),
            RequestResult::Reverted => write!(f, " taken back: {words}"),
            RequestResult::Unknown => write!(f, " unknown: {words}"),
            RequestResult::Failed => write!(f, " failed: {words}"),
        }
    }
}

/// The history of one run.
#[derive(Default)]
pub(crate) struct History {
    events: Mutex<Vec<Instant>>,
    requests: Mutex<Vec<ClientRequest>>,
    /// Faults and other changes of the cluster, each with its event.
    faults: Mutex<Vec<(u64, String)>>,
}

impl History {
    /// Runs `ask` and records it as one request.
    pub(crate) async fn record(
        &self,
        (client, node): (usize, usize),
        key: &str,
        action: Action,
        ask: impl Future<Output = ClientReply>,
    ) {
        self.record_all((client, node), vec![(key.to_owned(), action)], async { vec![ask.await] }).await;
    }

    /// Runs `ask` and records requests that start and end together.
    pub(crate) async fn record_all(
        &self,
        (client, node): (usize, usize),
        actions: Vec<(String, Action)>,
        ask: impl Future<Output = Vec<ClientReply>>,
    ) {
        let invoked = self.record_event();
        let replies = ask.await;
        let returned = self.record_event();
        let calls = actions.into_iter().zip(replies).map(|((key, action), reply)| {
            let (words, fate) = (reply.error_text(), RequestResult::from(reply));
            ClientRequest { client, node, key, action, result: fate, error: words, invoked, returned }
        });
        self.requests.lock().expect("no test panics with it").extend(calls);
    }

    /// Records a fault or another change of the cluster.
    pub(crate) fn log(&self, fault: String) {
        self.log_event(fault);
    }

    /// Records a line, and returns the number of its event.
    pub(crate) fn log_event(&self, line: String) -> u64 {
        let event = self.record_event();
        self.faults.lock().expect("no test panics with it").push((event, line));
        event
    }

    pub(crate) fn requests(&self) -> Vec<ClientRequest> {
        self.requests.lock().expect("no test panics with it").clone()
    }

    /// Everything in order of start: milliseconds, numbers of events, and the request or fault.
    pub(crate) fn render(&self) -> String {
        let faults = self.faults.lock().expect("no test panics with it").clone();
        let mut lines: Vec<(u64, String)> =
            faults.into_iter().map(|(event, fault)| (event, format!("{event:>5}           {fault}"))).collect();
        lines.extend(self.requests().iter().map(|call| (call.invoked, call.to_string())));
        lines.sort();
        let timed = |(event, line): (u64, String)| format!("{:>7} ms {line}", self.millis(event)) + "\n";
        lines.into_iter().map(timed).collect()
    }

    fn record_event(&self) -> u64 {
        let mut events = self.events.lock().expect("no test panics with it");
        events.push(Instant::now());
        events.len() as u64 - 1
    }

    /// The time of an event, in milliseconds since the first.
    pub(crate) fn millis(&self, event: u64) -> u128 {
        let events = self.events.lock().expect("no test panics with it");
        let time = usize::try_from(event).ok().and_then(|event| events.get(event).copied());
        drop(events);
        time.map_or(0, |time| self.millis_at(time))
    }

    /// The milliseconds from the first event to `time`.
    pub(crate) fn millis_at(&self, time: Instant) -> u128 {
        let events = self.events.lock().expect("no test panics with it");
        events.first().map_or(0, |&first| time.duration_since(first).as_millis())
    }
}
