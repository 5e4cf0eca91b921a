//! Carries out an update on its own, outside of a batch.

use bytes::Bytes;

use crate::codec::reply;
use crate::command::errors::CommandError;
use crate::command::server::Server;
use crate::coordinator::UpdateCommand;
use crate::peer::Release;
use crate::time::UnixMs;

/// Carries out an update at once if it has no keys or this node is their only replica, and appends the reply to `out`.
/// False: nothing has happened.
pub(crate) fn run_now(server: &Server, update: &UpdateCommand, now: UnixMs, out: &mut Vec<u8>) -> bool {
    if update.keys.is_empty() {
        server.coordinator.update_without_keys_now(update, out);
        return true;
    }
    update.with_ref(|update| server.coordinator.update_local(update, now, out))
}

/// Carries out an update, here if that is possible, and returns its reply.
pub(crate) async fn run(server: &Server, update: UpdateCommand) -> Bytes {
    let mut out = Vec::new();
    if run_now(server, &update, server.replica.wall.now(), &mut out) {
        return out.into();
    }
    if let Err(refusal) = server.coordinator.check_transaction(&update.slots()) {
        return reply::encoded_error(&refusal);
    }
    server.coordinator.update(vec![update]).await.pop().unwrap_or_default()
}

/// Fails if a node of the cluster does not know transactions, because it has an earlier release.
pub(crate) fn require_transactions(server: &Server) -> Result<(), CommandError> {
    match server.replica.nodes_before(Release::Second).next() {
        Some(peer) => Err(CommandError::EarlierNode(server.replica.topology.name(peer).to_owned())),
        None => Ok(()),
    }
}
