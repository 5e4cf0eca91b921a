//! Keeps clients from bypassing the users' rules by posing as nodes, where the secret does not.
//!
//! Then a handshake is accepted only after the member that it names has confirmed the connection (`peer/greeting/dialback.rs`).
//! Connections of peers from before that time are checked before their next request, so no link has to break.

use ringkv_base::ring::NodeId;
use ringkv_peer::{DialbackAnswer, DialbackQuestion, Hello};
use tokio::time::timeout;

use crate::server::Server;

use super::user::hash;

/// A connection's claim to be that of a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerClaim {
    node: NodeId,
    question: DialbackQuestion,
    /// Whether it is believed, or why not; `None` if the member has not been asked.
    confirmation: Option<Result<(), String>>,
}

/// Whether a client could make a handshake, and would gain by it.
pub(crate) fn needs_dialback(server: &Server) -> bool {
    let user = &server.users().default_account().user;
    let is_former_password = || server.node.password_change.pending(&server.node.membership.state()).is_some();
    let can_log_in = match &server.replica.config.secret {
        None => user.is_open(),
        // Clients know this one.
        Some(secret)
            if server.settings.requirepass.as_ref() == Some(secret)
                || user.has_password(secret)
                || is_former_password() =>
        {
            user.accepts(&hash(secret.reveal().as_bytes()))
        }
        // A secret that is being replaced may be a password that `default` has just lost.
        Some(_) => return !user.is_open() && is_secret_being_replaced(server),
    };
    !(can_log_in && user.permissions.root.is_unlimited())
}

/// Whether the members have agreed on another secret. It comes into force only when all of them are up.
fn is_secret_being_replaced(server: &Server) -> bool {
    let state = server.node.membership.state();
    state.next_settings().secret_epoch != state.settings.secret_epoch
}

/// Notes the claim in an `RHELLO`, and returns whether the handshake may go on; `None` if [`confirm_peer`] is due first.
pub(crate) fn check_claim(
    server: &Server,
    kept: &mut Option<Box<PeerClaim>>,
    args: &[&[u8]],
) -> Option<Result<(), String>> {
    // No other step makes the connection a peer's.
    let Ok(Hello { node, .. }) = Hello::parse_args(args) else { return Some(Ok(())) };
    let question = DialbackQuestion::about(args, server.node_config.id.clone());
    kept.take_if(|claim| claim.node != node || claim.question != question);
    let claim = kept.get_or_insert_with(|| Box::new(PeerClaim { node, question, confirmation: None }));
    claim.confirmation.clone().or_else(|| (!needs_dialback(server)).then_some(Ok(())))
}

/// Asks the member about a claim, if that is needed and was not done.
///
/// # Errors
/// The member has not confirmed the claim, in this call or an earlier one.
pub async fn confirm_peer(server: &Server, claim: &mut PeerClaim) -> Result<(), String> {
    if claim.confirmation.is_none() && needs_dialback(server) {
        let confirmation = ask_member(server, claim).await;
        claim.confirmation = Some(
            confirmation
                .map_err(|why| format!("the dialback has failed: {why}; with `secret` in [cluster] none is needed")),
        );
    }
    claim.confirmation.clone().unwrap_or(Ok(()))
}

async fn ask_member(server: &Server, PeerClaim { node, question, .. }: &PeerClaim) -> Result<(), String> {
    let (replica, peers) = (&server.replica, &server.coordinator.peers);
    let answer = replica
        .topology
        .number_of(node)
        .and_then(|peer| peers.dial_back(peer, question))
        .ok_or("no peer has that name")?;
    match timeout(replica.config.request_timeout(), answer).await.map_err(|_| "no answer in time")?? {
        DialbackAnswer::Confirmed => Ok(()),
        DialbackAnswer::Denied => Err(format!("{node} has not made this connection")),
    }
}
