//! How the hooks of nodes that are about to stop learn of each other.
//!
//! Each subscribes, at its own node, to a channel with the name of that node. PUBSUB CHANNELS lists those of the whole cluster
//! over the open links, so it works when the names of the nodes no longer resolve. A subscription ends with its hook.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use ringkv_base::health::stop::STOPPING_CHANNEL_PREFIX;
use tokio::time::{Instant, timeout};

use crate::connection::{Access, Connection, Reply, Request, send_request};

/// How long a node may still run after its hook has ended.
const STOP_TIME: Duration = Duration::from_secs(10);
/// How long the list may take. The node waits for peers that hang.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// What one hook knows of the others.
#[derive(Default)]
pub(super) struct StoppingNodes {
    subscription: Option<Connection>,
    /// The nodes whose hooks are running.
    pub(super) waiting: BTreeSet<String>,
    last_seen: BTreeMap<String, Instant>,
}

impl StoppingNodes {
    /// Says that the node `id` at `address` is about to stop, and asks which others are.
    pub(super) async fn refresh(&mut self, id: &str, address: &str, access: &Access) -> io::Result<()> {
        // A hook that the others cannot see still has to wait for them.
        let announced = match std::mem::take(&mut self.waiting).contains(id) {
            true => Ok(()),
            false => subscribe(id, address, access).map(|connection| self.subscription = Some(connection)),
        };
        let request = Request::new(&[b"PUBSUB", b"CHANNELS", format!("{STOPPING_CHANNEL_PREFIX}*").as_bytes()]);
        let channels = match timeout(LIST_TIMEOUT, send_request(address, access, request)).await?? {
            Reply::Array(channels) => channels,
            other => return other.check(),
        };
        self.waiting = channels.iter().filter_map(node_of).collect();
        self.last_seen.extend(self.waiting.iter().map(|id| (id.clone(), Instant::now())));
        announced
    }

    /// The nodes whose hooks are running or have just ended.
    pub(super) fn recent(&mut self) -> BTreeSet<String> {
        self.last_seen.retain(|_, seen| seen.elapsed() < STOP_TIME);
        self.last_seen.keys().cloned().collect()
    }
}

fn subscribe(id: &str, address: &str, access: &Access) -> io::Result<Connection> {
    let mut connection = Connection::open(address, access.tls.as_ref())?;
    let login = connection.log_in(access)?;
    let request = Request::new(&[b"SUBSCRIBE", format!("{STOPPING_CHANNEL_PREFIX}{id}").as_bytes()]);
    connection.first_call(login, &request)?.check()?;
    Ok(connection)
}

fn node_of(channel: &Reply) -> Option<String> {
    let Reply::Bulk(name) = channel else { return None };
    Some(str::from_utf8(name).ok()?.strip_prefix(STOPPING_CHANNEL_PREFIX)?.to_owned())
}
