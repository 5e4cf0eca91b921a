//! The users as a table that all nodes share (`node/shared_table`).
//!
//! The reply to a handshake has all changes, so a link is never up before its node knows the users of the other end.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::codec::reply;
use ringkv_base::util::task::{self, BoxedFuture};
use ringkv_base::version::Hlc;
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::node::shared_table::{CANNOT_SAVE, SharedTable, Sharing, Unconfirmed};
use ringkv_peer::{PeerMessage, PeerReply, ServerRequest, UserDirectory};
use tokio::sync::watch;

use crate::errors::CommandError;
use crate::request::context::{Context, Flow};
use crate::server::Server;

use super::user::hash;
use super::users::Users;

impl SharedTable for Users {
    fn name(&self) -> &'static str {
        "users"
    }

    fn generations(&self) -> watch::Receiver<u64> {
        self.shared_generation.subscribe()
    }

    fn request(&self, since: u64) -> PeerMessage {
        ServerRequest::Users(&self.changes_since(since)).into()
    }

    fn question(&self) -> PeerMessage {
        ServerRequest::GetUsers(&hash(&self.changes())).into()
    }

    fn newest(&self) -> Hlc {
        self.newest_version().hlc()
    }

    fn take_reply(&self, reply: PeerReply) -> Result<Option<PeerMessage>, Unconfirmed> {
        match reply {
            PeerReply::Ok => Ok(None),
            PeerReply::Text(changes) if self.merge(&changes).is_ok() => Ok(None),
            _ => Err(Unconfirmed::Malformed),
        }
    }

    fn persist(self: Arc<Self>) -> BoxedFuture<'static, io::Result<()>> {
        task::boxed(async move { self.save().await })
    }
}

fn sharing<'a>(coordinator: &'a ConsistentHashingKvStore, users: &'a Arc<Users>) -> Sharing<'a> {
    Sharing { table: users.clone(), replica: &coordinator.replica, peers: &*coordinator.peers }
}

/// Replies `OK` once the changes are in the node's directory.
pub(super) fn save(server: &Server) -> Flow {
    let users = Arc::clone(server.users());
    Flow::task(async move {
        match users.save().await {
            Ok(()) => Bytes::from_static(b"+OK\r\n"),
            Err(error) => reply::encoded_error(&format!("{CANNOT_SAVE} the users: {error}")),
        }
    })
}

/// RUSERS: merges the changes of a peer.
pub(crate) fn serve_peer(server: &Server, changes: &[u8]) -> Result<Flow, CommandError> {
    server.users().merge(changes).map_err(|why| CommandError::text(format!("ERR {why}")))?;
    Ok(save(server))
}

/// Learns the changes that the peers have made since their handshakes.
pub(crate) async fn ask_for_users(server: &Server) {
    sharing(&server.coordinator, server.users()).catch_up().await;
}

/// RUSERS GET: replies with all changes, unless the peer has the same ones.
pub(crate) fn show_to_peer(context: &mut Context<'_>, digest: &[u8]) -> Flow {
    let changes = context.server.users().changes();
    if hash(&changes) == digest { context.ok() } else { context.bulk(changes) }
}

/// Acts on the changes of the users, from the end of their loading until it is dropped.
pub fn replicate_users(server: Arc<Server>) -> BoxedFuture<'static> {
    Box::pin(async move {
        let (users, config) = (server.users(), &server.replica.config);
        users.loaded().await;
        for user in config.users.iter().filter(|user| users.was_changed(user.name.as_bytes())) {
            tracing::warn!(user = %user.name, "ACL SETUSER or DELUSER has changed this user, which overrules the configuration");
        }
        if server.settings.requirepass.is_some() && !users.default_account().user.uses_requirepass {
            tracing::warn!(
                "requirepass does not apply to clients, because rules have set the passwords of the user default"
            );
        }
        tokio::join!(disconnect_deleted_users(&server), sharing(&server.coordinator, users).run());
    })
}

/// After each change, closes the connections of deleted users.
async fn disconnect_deleted_users(server: &Server) {
    let users = server.users();
    loop {
        let generation = users.generation();
        for client in server.clients.all() {
            if client.info().user.is_some_and(|name| !users.contains(&name)) {
                client.kill_token.kill();
            }
        }
        users.changed_since(generation).await;
    }
}
