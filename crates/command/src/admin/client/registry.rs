//! The registry of connected clients, for the clients themselves and for CLIENT LIST and KILL.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use ringkv_base::activity::text;
use ringkv_base::codec::Protocol;
use ringkv_base::config::OutputLimit;
use ringkv_base::database::Database;
use ringkv_base::pubsub::{Inbox, MessageFeed};
use ringkv_base::ring::NodeNumber;
use ringkv_base::time::{LastClockStep, UnixMs};
use ringkv_base::util::phases;
use ringkv_cluster::replica::WorkingMemory;

use crate::admin::acl::DEFAULT_USER;
use crate::catalog::spec::CommandId;
use crate::catalog::table;
use crate::services::blocking::BlockedClients;
use crate::services::pubsub::subscriber::SubscriptionCounts;

use super::kill_token::KillToken;
use super::memory::{Account, ClientMemory, Purpose};
use super::progress::Progress;

/// The settings that a client has made for its connection. CLIENT LIST shows it to other clients.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of CLIENT LIST")]
pub struct ClientInfo {
    /// Set by CLIENT SETNAME or HELLO SETNAME.
    pub(crate) name: String,
    /// The user that it has logged in as.
    pub(crate) user: Option<Vec<u8>>,
    /// Set by CLIENT SETINFO LIB-NAME.
    pub(crate) library_name: String,
    /// Set by CLIENT SETINFO LIB-VER.
    pub(crate) library_version: String,
    /// The RESP version of its replies.
    pub(crate) protocol: Protocol,
    /// Set by CLIENT NO-EVICT ON, and for a backup or an export, as Redis evicts no replica.
    pub(crate) no_evict: bool,
    /// Set by CLIENT NO-TOUCH ON.
    pub(crate) no_touch: bool,
    /// Whether the client is in MONITOR mode.
    pub is_monitor: bool,
    /// Whether the client waits in a blocking command.
    pub(crate) is_blocked: bool,
    /// Whether it has been sent its last reply, and only has to close its side.
    pub is_closing: bool,
    /// Whether it has connected to the Unix socket.
    pub is_on_unix_socket: bool,
    /// Set by SELECT.
    pub(crate) database: Database,
    /// What the client is subscribed to.
    pub(crate) subscriptions: SubscriptionCounts,
    /// Set by CLIENT TRACKING ON: the client that gets its invalidations, or 0 for itself.
    pub(crate) redirect: Option<u64>,
    /// The node at the other end if this is the connection of a peer, known from its handshake.
    pub peer: Option<NodeNumber>,
}

impl ClientInfo {
    fn flags(&self, is_in_transaction: bool) -> String {
        let mut flags = String::new();
        flags.push_str(if self.is_monitor { "O" } else { "" });
        flags.push_str(if self.peer.is_some() { "S" } else { "" });
        flags.push_str(if self.subscriptions.any() { "P" } else { "" });
        flags.push_str(if is_in_transaction { "x" } else { "" });
        flags.push_str(if self.is_blocked { "b" } else { "" });
        flags.push_str(if self.redirect.is_some() { "t" } else { "" });
        flags.push_str(if self.is_closing { "c" } else { "" });
        flags.push_str(if self.is_on_unix_socket { "U" } else { "" });
        flags.push_str(if self.no_evict { "e" } else { "" });
        flags.push_str(if self.no_touch { "T" } else { "" });
        if flags.is_empty() {
            flags.push('N');
        }
        flags
    }

    /// The user that the client acts for.
    pub(crate) fn user_name(&self) -> &[u8] {
        self.user.as_deref().unwrap_or(DEFAULT_USER)
    }
}

/// An id is the number of its node, followed by so many bits. All ids are below 2^53, so JavaScript and Lua hold them exactly.
const ID_COUNTER_BITS: u32 = f64::MANTISSA_DIGITS - u16::BITS;

/// The node that gives a client this id.
pub(super) fn node_of(id: u64) -> Option<NodeNumber> {
    u16::try_from(id >> ID_COUNTER_BITS).ok().map(NodeNumber)
}

/// Stands for the last [`CommandId`] of a client that has not sent any command yet.
const NO_COMMAND: u16 = u16::MAX;

/// Stands for the number of queued commands outside of a transaction.
const NO_QUEUE: usize = usize::MAX;

/// One connected client, shared by its session and the registry.
#[derive(Debug)]
pub struct Client {
    /// Unique in the cluster, and increasing at each node.
    pub id: u64,
    /// Its address and port.
    pub address: String,
    /// The address and port that it connected to.
    pub(crate) local_address: String,
    /// When it connected.
    pub(crate) connected_at: UnixMs,
    /// When the client last sent a command, in Unix milliseconds.
    last_active: AtomicU64,
    /// Whether no request of the client is being served.
    waiting: AtomicBool,
    /// The number of its last command's [`CommandId`], or [`NO_COMMAND`].
    last_command: AtomicU16,
    /// How many commands wait for EXEC, or [`NO_QUEUE`], and their memory.
    queued_commands: AtomicUsize,
    queued_bytes: AtomicUsize,
    /// Rarely written and rarely read.
    info: Mutex<ClientInfo>,
    /// Ends its session, by CLIENT KILL or when the server stops.
    pub kill_token: KillToken,
    /// The messages for it.
    pub inbox: Inbox,
    /// The memory that the node holds for it.
    pub account: Arc<Account>,
    /// What it waits for.
    pub progress: Progress,
    /// The keys that its scripts may have found expired, until its session has waited for their events.
    pub further_keys: Mutex<Vec<Bytes>>,
}

impl Client {
    /// A client without a connection, which no list shows.
    pub(crate) fn unlisted(now: UnixMs) -> Self {
        Self {
            id: 0,
            address: String::new(),
            local_address: String::new(),
            connected_at: now,
            last_active: AtomicU64::new(now.0),
            waiting: AtomicBool::new(true),
            last_command: AtomicU16::new(NO_COMMAND),
            queued_commands: AtomicUsize::new(NO_QUEUE),
            queued_bytes: AtomicUsize::new(0),
            info: Mutex::default(),
            kill_token: KillToken::default(),
            inbox: Inbox::default(),
            account: Arc::default(),
            progress: Progress::default(),
            further_keys: Mutex::default(),
        }
    }

    /// Whether this is the link from another node.
    pub(crate) fn is_peer(&self) -> bool {
        self.info.lock().peer.is_some()
    }

    /// The connection for people, such as `worker (app@10.0.0.7:50312)`.
    pub(crate) fn label(&self) -> String {
        self.label_with(&self.address)
    }

    /// The same without its port, so that it is equal for all connections of a pool.
    pub fn application(&self) -> String {
        self.label_with(self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host))
    }

    fn label_with(&self, address: &str) -> String {
        let info = self.info.lock();
        let origin = match info.user_name() {
            DEFAULT_USER => address.to_owned(),
            user => [&text::name(user), "@", address].concat(),
        };
        if info.name.is_empty() { origin } else { [&text::name(info.name.as_bytes()), " (", &origin, ")"].concat() }
    }

    /// Changes what the client has set for its connection.
    pub fn update_info(&self, change: impl FnOnce(&mut ClientInfo)) {
        let mut client_info = self.info.lock();
        change(&mut client_info);
        self.account.set_exempt(client_info.no_evict || client_info.peer.is_some());
    }

    /// The feed of its messages, which is made if there is none.
    pub(crate) fn open_feed(&self, limit: OutputLimit) -> Arc<MessageFeed> {
        self.inbox.open(self.id, limit, Box::new(self.account.charge(Purpose::Output, 0, 0)))
    }

    /// What the client has set for its connection.
    #[must_use]
    pub fn info(&self) -> ClientInfo {
        self.info.lock().clone()
    }

    /// Records that the client sent this command.
    pub fn record_command(&self, command: Option<CommandId>, now: UnixMs) {
        self.last_active.store(now.0, Ordering::Relaxed);
        self.last_command.store(command.map_or(NO_COMMAND, |id| id as u16), Ordering::Relaxed);
    }

    /// Records the number and the memory of the commands that wait for EXEC.
    #[inline]
    pub fn record_queue(&self, size: Option<(usize, usize)>) {
        let Some((commands, bytes)) = size else { return self.queued_commands.store(NO_QUEUE, Ordering::Relaxed) };
        self.queued_bytes.store(bytes, Ordering::Relaxed);
        self.queued_commands.store(commands, Ordering::Relaxed);
    }

    fn queue_size(&self) -> Option<(usize, usize)> {
        let commands = self.queued_commands.load(Ordering::Relaxed);
        (commands != NO_QUEUE).then(|| (commands, self.queued_bytes.load(Ordering::Relaxed)))
    }

    /// The field `flags` of CLIENT LIST.
    pub(super) fn flags(&self) -> String {
        self.info.lock().flags(self.queue_size().is_some())
    }

    /// The name of its last command, as Redis shows it.
    fn last_command(&self) -> &'static str {
        let number = self.last_command.load(Ordering::Relaxed);
        table::everything().find(|spec| spec.id as u16 == number).map_or("NULL", |spec| spec.name)
    }

    /// Records that all requests of the client are served.
    pub fn set_waiting(&self) {
        self.waiting.store(true, Ordering::Relaxed);
    }

    /// Records that a request is being served. However long that takes, the client is not idle.
    pub fn set_busy(&self) {
        self.waiting.store(false, Ordering::Relaxed);
    }

    /// Whether it has for so long taken none of its output, or neither added to its requests nor completed them.
    pub(super) fn has_stalled(&self, time: Duration) -> bool {
        let [input, _, output] = self.account.bytes();
        let holds_input =
            input > output && self.waiting.load(Ordering::Relaxed) && self.account.unchanged_time() >= time;
        holds_input || self.progress.unread_time() >= time
    }

    /// Whether the client has sent nothing for longer than `timeout` while no request of it was being served. Peers
    /// and subscribers are never idle.
    pub(crate) fn is_idle(&self, timeout: Duration, now: UnixMs, last_clock_step: &LastClockStep) -> bool {
        let silent =
            Duration::from_millis(last_clock_step.age_ms(UnixMs(self.last_active.load(Ordering::Relaxed)), now));
        let may_be_silent = || {
            let client_info = self.info.lock();
            client_info.peer.is_some() || client_info.subscriptions.any()
        };
        self.waiting.load(Ordering::Relaxed) && silent > timeout && !may_be_silent()
    }

    /// The time since its last command.
    pub(super) fn idle_seconds(&self, now: UnixMs) -> u64 {
        now.0.saturating_sub(self.last_active.load(Ordering::Relaxed)) / 1000
    }

    /// The line of CLIENT LIST and CLIENT INFO, with Redis' field names.
    #[must_use]
    pub(crate) fn line(&self, now: UnixMs) -> String {
        let client_info = self.info();
        let seconds_since = |then: u64| now.0.saturating_sub(then) / 1000;
        let protocol = match client_info.protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        };
        let flags = self.flags();
        let (queued, queued_bytes) =
            self.queue_size().map_or((-1, 0), |(commands, bytes)| (commands.cast_signed(), bytes));
        let [input, arguments, output] = self.account.bytes();
        let input = input.saturating_sub(queued_bytes);
        let total = input + arguments + queued_bytes + output;
        let redirect = client_info.redirect.map_or(-1, u64::cast_signed);
        let SubscriptionCounts { channels, patterns, shard_channels } = client_info.subscriptions;
        let (database, mut line) = (client_info.database.number(), String::new());
        let user = String::from_utf8_lossy(client_info.user_name());
        let _ = write!(
            line,
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={database} sub={channels} psub={patterns} \
             ssub={shard_channels} multi={queued} qbuf={input} qbuf-free=0 argv-mem={arguments} multi-mem={queued_bytes} rbs=0 rbp=0 \
             obl=0 oll=0 omem={output} tot-mem={total} events=r cmd={} user={user} redir={redirect} resp={protocol} lib-name={} lib-ver={}",
            self.id,
            self.address,
            self.local_address,
            client_info.name,
            seconds_since(self.connected_at.0),
            self.idle_seconds(now),
            self.last_command(),
            client_info.library_name,
            client_info.library_version,
        );
        line
    }
}

/// All connected clients, by id.
#[derive(Debug, Default)]
pub struct Clients {
    /// Those that wait in blocking commands.
    pub blocked: BlockedClients,
    /// The memory that the node holds for them.
    pub memory: Arc<ClientMemory>,
    connected: Mutex<BTreeMap<u64, Arc<Client>>>,
    /// The ids of the links from other nodes, so that a full node need not visit all clients. Locked after `connected`.
    links: Mutex<BTreeSet<u64>>,
    id_base: u64,
    /// How many ids have been drawn.
    drawn_ids: AtomicU64,
}

impl Clients {
    /// The registry of `node`, which has ids of its own.
    #[must_use]
    pub(crate) fn new(node: NodeNumber, working_memory: WorkingMemory) -> Self {
        let memory = Arc::new(ClientMemory::new(working_memory));
        Self { memory, id_base: u64::from(node.0) << ID_COUNTER_BITS, ..Self::default() }
    }

    /// Registers a client that has just connected; `None` if there are `max` already, beside the links from other nodes.
    /// `stop` ends its session too.
    pub fn connect(
        &self,
        address: String,
        local_address: String,
        now: UnixMs,
        max: usize,
        stop: &KillToken,
    ) -> Option<Arc<Client>> {
        let mut connected = self.connected.lock();
        if connected.len() - self.link_count() >= max {
            return None;
        }
        let draw = || self.id_base + 1 + self.drawn_ids.fetch_add(1, Ordering::Relaxed) % ((1 << ID_COUNTER_BITS) - 1);
        let id = std::iter::repeat_with(draw).find(|id| !connected.contains_key(id))?;
        let account = Arc::new(Account::new(Arc::clone(&self.memory)));
        let client =
            Arc::new(Client { id, account, address, local_address, kill_token: stop.child(), ..Client::unlisted(now) });
        connected.insert(client.id, Arc::clone(&client));
        Some(client)
    }

    /// Removes a client whose session has ended.
    pub fn disconnect(&self, client: &Client) {
        let mut connected = self.connected.lock();
        connected.remove(&client.id);
        self.links.lock().remove(&client.id);
    }

    /// Makes the connection of `client` the link from `peer`, or an ordinary one again.
    pub(crate) fn set_peer(&self, client: &Client, peer: Option<NodeNumber>) {
        client.update_info(|client_info| client_info.peer = peer);
        let connected = self.connected.lock();
        if peer.is_some() && connected.contains_key(&client.id) {
            self.links.lock().insert(client.id);
        } else {
            self.links.lock().remove(&client.id);
        }
    }

    /// How many of the connections are links from other nodes.
    pub fn link_count(&self) -> usize {
        self.links.lock().len()
    }

    /// Ends the sessions of clients that have been idle for longer than `timeout`.
    pub fn close_idle(&self, timeout: Duration, now: UnixMs, last_clock_step: &LastClockStep) {
        for client in self.all().iter().filter(|client| client.is_idle(timeout, now, last_clock_step)) {
            tracing::debug!(client = client.id, address = %client.address, "closing an idle client");
            client.kill_token.kill();
        }
    }

    /// The client with this id.
    #[must_use]
    pub(crate) fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.connected.lock().get(&id).cloned()
    }

    /// The client whose session waits for the work that calls this.
    pub(crate) fn waiting(&self) -> Option<Arc<Client>> {
        self.get(phases::with_timer(|timer| timer.client)??)
    }

    /// Every client, oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.connected.lock().values().map(Arc::clone).collect()
    }

    /// How many there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.connected.lock().len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_stay_within_the_range_of_their_node() {
        let (clients, stop) = (Clients::new(NodeNumber(u16::MAX), WorkingMemory::default()), KillToken::default());
        let connect = || clients.connect(String::new(), String::new(), UnixMs(0), usize::MAX, &stop).unwrap().id;
        let first = connect();
        clients.drawn_ids.store((1 << ID_COUNTER_BITS) - 2, Ordering::Relaxed);
        assert_eq!([connect(), connect()], [(1 << 53) - 1, first + 1]);
        assert_eq!([first, 1 << 53].map(node_of), [Some(NodeNumber(u16::MAX)), None]);
    }

    #[test]
    fn only_silent_waiting_clients_are_idle() {
        let (clients, stop) = (Clients::default(), KillToken::default());
        let connect = || clients.connect(String::new(), String::new(), UnixMs(1000), usize::MAX, &stop).unwrap();
        let [silent, active, busy, peer] = [connect(), connect(), connect(), connect()];
        active.record_command(Some(CommandId::Ping), UnixMs(2000));
        busy.set_busy();
        peer.update_info(|client_info| client_info.peer = Some(NodeNumber(1)));

        let last_clock_step = LastClockStep::default();
        clients.close_idle(Duration::from_secs(5), UnixMs(6000), &last_clock_step);
        assert!(!silent.kill_token.is_killed(), "exactly as long as it may");
        clients.close_idle(Duration::from_secs(5), UnixMs(6001), &last_clock_step);
        let closed = [silent, active, busy, peer].map(|client| client.kill_token.is_killed());
        assert_eq!(closed, [true, false, false, false]);
    }
}
