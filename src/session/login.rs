//! Brings a session's user up to date between its batches.

use ringkv_command::{KillToken, confirm_peer};
use ringkv_peer::HELLO_COMMAND;

use super::Session;
use super::admission::{decode_limits, is_unauthenticated};

/// Takes over changes of the users. False if the connection has to be closed.
///
/// While a node that has just started asks its peers for their users, a client's request waits here. Those of peers
/// do not, since the peers may be starting, too.
#[cold]
pub(super) async fn refresh(session: &mut Session, killed: &KillToken) -> bool {
    let users = session.server.users();
    let is_client = session.state.peer.is_none()
        && session
            .requests
            .current()
            .is_some_and(|(request, _)| !request.arg(0).eq_ignore_ascii_case(HELLO_COMMAND.as_bytes()));
    if is_client && users.is_loading() {
        tokio::select! {
            biased;
            () = users.loaded() => {}
            () = killed.killed() => return false,
        }
    }
    let was_authenticated = session.state.authenticated;
    let stays_open = session.state.refresh_login(users, &session.client);
    if session.state.authenticated != was_authenticated {
        session.requests.set_limits(decode_limits(&session.server, &session.state), is_unauthenticated(&session.state));
    }
    // A handshake that is under way gets the result as its reply.
    if let Some(claim) = &mut session.state.claim
        && let Err(error) = confirm_peer(&session.server, claim).await
        && session.state.peer.is_some()
    {
        tracing::warn!(address = %session.client.address, %error, "closed the connection of a peer");
        return false;
    }
    stays_open
}
