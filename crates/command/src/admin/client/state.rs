//! The state of a connection between its commands.

use std::sync::Arc;

use ringkv_base::codec::Protocol;
use ringkv_base::config::{ClientView, QuorumErrors};
use ringkv_base::database::Database;
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::{ClientQuorum, Quorum};
use ringkv_base::version::Incarnation;
use ringkv_peer::{ConnectionValues, HandshakeResponder};

use crate::admin::acl::{Login, PeerClaim};
use crate::admin::metrics::MonitorFeed;
use crate::admin::restore_lock::RestoreLease;
use crate::catalog::spec::CommandId;
use crate::server::Server;
use crate::services::pubsub::subscriber::Subscriber;
use crate::services::transaction::Watch;
use crate::services::transaction::state::{ShownKey, Transaction};

/// The state that a session keeps between commands. What other clients may see is in `ClientInfo`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct SessionState {
    /// The RESP version of the replies.
    pub protocol: Protocol,
    /// The last command, for CLIENT LIST.
    pub last_command: Option<CommandId>,
    /// The node at the other end if this is the connection of a peer, known from its handshake. Only such a connection
    /// may use the commands between nodes.
    pub peer: Option<NodeNumber>,
    /// The incarnation that this node has told the peer in that handshake.
    pub(crate) told_incarnation: Option<Incarnation>,
    /// How far the other end has come in showing that it is a peer.
    pub handshake: HandshakeResponder,
    /// Which node the other end has said that it is.
    pub claim: Option<Box<PeerClaim>>,
    /// What SYNC may send.
    pub sync_options: SyncOptions,
    /// Set if this is the connection of a restore.
    pub restore_lease: Option<Box<RestoreLease>>,
    /// Whether the client has authenticated, or connected while no password was set.
    pub authenticated: bool,
    /// The database that SELECT has chosen.
    pub database: Database,
    /// Whether a name in this batch may need the prefix of a database or a hash tag to become its key.
    pub may_qualify: bool,
    /// Whether the names in the request that was examined last are its keys already.
    pub(crate) names_are_keys: bool,
    /// The user that the connection acts for.
    pub login: Login,
    /// The commands since MULTI, until EXEC or DISCARD.
    pub(crate) transaction: Option<Box<Transaction>>,
    /// The beginning of the first key of the last transaction, which the slow log shows for its EXEC.
    pub(crate) transaction_key: Option<ShownKey>,
    /// The keys that EXEC compares. Meanwhile, [`Self::quorum`] is larger.
    pub(crate) watch: Option<Box<Watch>>,
    /// What the cluster looks like to the client.
    pub(crate) view: ClientView,
    /// Whether the client has sent READONLY, as a cluster client does to a node that it takes for a replica.
    pub(crate) is_read_only: bool,
    /// Which replies the client gets.
    pub reply_mode: ReplyMode,
    /// The quorum of the client's reads and writes.
    pub quorum: Quorum,
    /// What the client has chosen in place of the node's `quorum_errors`.
    pub quorum_errors: Option<QuorumErrors>,
    /// The cluster's quorum when the last batch began.
    configured_quorum: Quorum,
    /// In MONITOR mode: the lines that have not been sent yet.
    pub monitor_feed: Option<Arc<MonitorFeed>>,
    /// What the client is subscribed to, once it has subscribed to anything.
    pub subscriber: Option<Box<Subscriber>>,
    /// Large values that a peer sends or fetches in chunks.
    pub value_transfers: ConnectionValues,
}

impl SessionState {
    /// The state of a new connection to `server`.
    #[must_use]
    pub fn new(server: &Server) -> Self {
        let login = Login::initial(server.users());
        let quorum = server.coordinator.quorum();
        Self {
            protocol: Protocol::default(),
            last_command: None,
            peer: None,
            handshake: HandshakeResponder::default(),
            claim: None,
            told_incarnation: None,
            sync_options: SyncOptions::default(),
            restore_lease: None,
            database: Database::DEFAULT,
            may_qualify: true,
            names_are_keys: false,
            authenticated: login.is_authenticated(),
            login,
            transaction: None,
            transaction_key: None,
            watch: None,
            view: server.settings.client_view,
            is_read_only: false,
            reply_mode: ReplyMode::On,
            quorum,
            quorum_errors: None,
            configured_quorum: quorum,
            monitor_feed: None,
            subscriber: None,
            value_transfers: ConnectionValues::default(),
        }
    }

    /// Releases the buffers in which a transaction has arrived so far, before the client is waited for.
    #[inline]
    pub fn detach_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.detach();
        }
    }

    /// Drops the transaction that is open, since its MULTI is going to be dispatched again.
    pub fn forget_transaction(&mut self) {
        self.transaction = None;
    }

    /// Whether its commands on keys are strictly serializable.
    #[inline]
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.quorum.read > 1 && self.chosen_quorum().is_strict(self.configured_quorum)
    }

    /// The memory of the commands that wait for EXEC.
    #[inline]
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |transaction| transaction.bytes())
    }

    /// The number and the memory of the queued commands, between MULTI and EXEC.
    #[inline]
    #[must_use]
    pub fn queue_size(&self) -> Option<(usize, usize)> {
        self.transaction.as_ref().map(|transaction| (transaction.command_count(), transaction.bytes()))
    }

    /// The memory of the names that it watches, tracks or is subscribed to.
    #[inline]
    #[must_use]
    pub fn name_bytes(&self) -> usize {
        let watched = self.watch.as_ref().map_or(0, |watch| watch.bytes);
        let Some(subscriber) = self.subscriber.as_deref() else { return watched };
        watched + subscriber.prefix_bytes() + subscriber.subscription_bytes()
    }

    /// The part of [`Self::name_bytes`] that the node counts by itself.
    #[must_use]
    pub fn subscription_bytes(&self) -> usize {
        self.subscriber.as_deref().map_or(0, Subscriber::subscription_bytes)
    }
}

impl SessionState {
    /// A quorum of the current batch, in the form that stays right if the cluster's changes while the batch waits.
    #[inline]
    #[must_use]
    pub fn client_quorum(&self, chosen: Quorum) -> ClientQuorum {
        ClientQuorum { chosen, configured: self.configured_quorum }
    }

    /// Follows a change of the cluster's quorums, except where the client has chosen its own.
    #[cold]
    pub fn follow_quorum(&mut self, configured: Quorum) {
        let (before, chosen) = (std::mem::replace(&mut self.configured_quorum, configured), self.chosen_quorum());
        if before != configured {
            self.choose_quorum(ClientQuorum { chosen, configured: before }.after_change_to(configured), configured);
        }
    }
}

/// The options that a client has set by REPLCONF.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "a client sets each of them by name")]
pub struct SyncOptions {
    pub(crate) supports_eof_marker: bool,
    pub(crate) wants_file_only: bool,
    /// Whether the file is to have what this node holds, and not what quorums do.
    pub(crate) wants_own_copy: bool,
    /// Whether the nodes must not pause for the file, which then has keys of different moments.
    pub(crate) wants_no_pause: bool,
}

/// The replies that a client gets, as set by CLIENT REPLY.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReplyMode {
    /// All.
    #[default]
    On,
    /// All but the reply to the next command.
    SkipNext,
    /// All but the reply to the current command.
    Skipping,
    /// None.
    Off,
}
