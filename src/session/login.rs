//! Brings a session's user up to date between its batches.

use super::Session;
use super::admission::{decode_limits, is_unauthenticated};
use crate::command::KillToken;
use crate::peer::HELLO_COMMAND;

impl Session {
    /// Takes over changes of the users. False if the connection has to be closed.
    ///
    /// While a node that has just started asks its peers for their users, a client's request waits here. Those of peers
    /// do not, since the peers may be starting, too.
    #[cold]
    pub(super) async fn refresh_login(&mut self, killed: &KillToken) -> bool {
        let users = self.server.users();
        let is_client = self.state.peer.is_none()
            && self
                .requests
                .current()
                .is_some_and(|(request, _)| !request.arg(0).eq_ignore_ascii_case(HELLO_COMMAND.as_bytes()));
        if is_client && users.is_loading() {
            tokio::select! {
                () = users.loaded() => {}
                () = killed.killed() => return false,
            }
        }
        let was_authenticated = self.state.authenticated;
        let stays_open = self.state.refresh_login(users, &self.client);
        if self.state.authenticated != was_authenticated {
            self.requests.set_limits(decode_limits(&self.server, &self.state), is_unauthenticated(&self.state));
        }
        stays_open
    }
}
