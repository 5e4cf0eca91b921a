//! The user of a connection: how it logs in, how its commands are checked, and what a change of the user does to it.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::codec::Request;
use crate::command::catalog::spec::{CommandId, CommandSpec};
use crate::command::catalog::table;
use crate::command::client::client_registry::Client;
use crate::command::client::state::SessionState;
use crate::command::context::Context;
use crate::command::errors::CommandError;
use crate::database::name_of;

use super::permissions::{Denial, Permissions};
use super::shortcuts::Shortcuts;
use super::user::hash;
use super::users::{Account, Users};

/// The generation of a connection that began before the node had asked its peers for their users.
const BEFORE_LOADING: u64 = 0;

/// How a connection came to its user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Authentication {
    /// It has yet to log in.
    Missing,
    /// It began while `default` needed no password.
    Implicit,
    /// By AUTH or HELLO.
    Explicit,
}

/// The user that a connection acts for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Login {
    account: Arc<Account>,
    authentication: Authentication,
    /// The generation of the users at which `account` was current.
    generation: u64,
    /// False if every command is allowed. This is all that the dispatcher looks at then.
    needs_check: bool,
    /// Only for a user with limited permissions, once the connection may be served.
    shortcuts: Option<Arc<Shortcuts>>,
}

impl Login {
    /// The login of a new connection.
    pub(in crate::command) fn initial(users: &Users) -> Self {
        let generation = if users.is_loading() { BEFORE_LOADING } else { users.generation() };
        let account = users.default_account();
        let authentication = if account.user.is_open() { Authentication::Implicit } else { Authentication::Missing };
        Self::new(account, authentication, generation)
    }

    fn new(account: Arc<Account>, authentication: Authentication, generation: u64) -> Self {
        let is_admitted = authentication != Authentication::Missing && generation != BEFORE_LOADING;
        let root = &account.user.permissions.root;
        let needs_check = !is_admitted || !root.is_unlimited();
        let shortcuts = (is_admitted && needs_check)
            .then(|| Arc::clone(account.shortcuts.get_or_init(|| Arc::new(Shortcuts::of(root)))));
        Self { account, authentication, generation, needs_check, shortcuts }
    }

    pub(super) fn name(&self) -> &[u8] {
        &self.account.name
    }

    #[inline]
    pub(in crate::command) fn needs_check(&self) -> bool {
        self.needs_check
    }

    /// Whether a request in database 0 is known to pass that check.
    #[inline]
    pub(in crate::command) fn has_shortcut(&self, id: CommandId, request: &Request<'_>) -> bool {
        self.shortcuts.as_ref().is_some_and(|shortcuts| shortcuts.allow(id, request))
    }

    /// Whether the client has logged in, or connected while that was not necessary.
    pub(in crate::command) fn is_authenticated(&self) -> bool {
        self.authentication != Authentication::Missing
    }

    /// Whether the client has to log in before it is served.
    pub(in crate::command) fn is_required(&self) -> bool {
        self.generation == BEFORE_LOADING || !self.is_authenticated() && !self.account.user.is_open()
    }

    /// What the user may do; `None` if that is everything.
    pub(in crate::command) fn limits(&self) -> Option<&Permissions> {
        Some(&self.account.user.permissions).filter(|permissions| !permissions.root.is_unlimited())
    }

    /// Whether any user has changed, so that [`SessionState::refresh_login`] is due.
    #[inline]
    pub(crate) fn is_outdated(&self, users: &Users) -> bool {
        self.generation != users.generation()
    }

    /// Has the session refresh it before the next batch.
    pub(in crate::command) fn outdate(&mut self) {
        if self.generation != BEFORE_LOADING {
            self.generation = u64::MAX;
        }
    }

    /// Returns once it [is outdated](Self::is_outdated).
    pub(crate) async fn outdated(&self, users: &Users) {
        users.changed_since(self.generation).await;
    }
}

impl SessionState {
    fn set_login(&mut self, login: Login, client: &Client) {
        let user = (login.authentication == Authentication::Explicit).then(|| login.name().to_vec());
        client.update_info(|client_info| client_info.user = user);
        self.authenticated = login.is_authenticated();
        self.login = login;
    }

    /// Takes over the changes of the connection's user. False if the connection has to be closed: the user is deleted or
    /// has lost a channel that it is subscribed to, or the client got in only because this node had missed a change.
    pub(crate) fn refresh_login(&mut self, users: &Users, client: &Client) -> bool {
        if self.login.generation == BEFORE_LOADING || self.peer.is_some() {
            self.set_login(Login::initial(users), client);
            return true;
        }
        let generation = users.generation();
        let Some(account) = users.get(self.login.name()).filter(|now| now.created == self.login.account.created) else {
            return false;
        };
        let (authentication, permissions) = (self.login.authentication, &account.user.permissions);
        if !Arc::ptr_eq(&account, &self.login.account) {
            let is_closed_now = self.login.account.user.is_open() && !account.user.is_open();
            let came_too_late = is_closed_now && users.closed_at().is_some_and(|time| time < client.connected_at);
            let mut subscriptions = self.subscriber.iter().flat_map(|subscriber| subscriber.subscriptions());
            if came_too_late && account.name == super::DEFAULT_USER
                || subscriptions.any(|(name, is_pattern)| !permissions.allows_channel(name, is_pattern))
            {
                return false;
            }
            if let Some(transaction) = &mut self.transaction {
                transaction.fail_unless(|args| {
                    table::resolve(args.iter().copied())
                        .is_ok_and(|spec| permissions.check(spec, args, name_of).is_ok())
                });
            }
        }
        self.login = Login::new(account, authentication, generation);
        true
    }
}

/// Logs the connection in if `password` is one of the user `name`. Otherwise its state does not change.
pub(in crate::command) fn authenticate(
    context: &mut Context<'_>,
    name: &[u8],
    password: &[u8],
) -> Result<(), CommandError> {
    // It is hashed first, so that the time taken hardly reveals whether the user exists.
    let (users, hash) = (context.server.users(), hash(password));
    let Some(account) = users.get(name).filter(|account| account.user.accepts(&hash)) else {
        tracing::debug!(client = context.client.id, address = %context.client.address, "wrong password");
        users.log.add(context, "auth", context.request.arg(0), name);
        return Err(CommandError::WrongPassword);
    };
    let login = Login::new(account, Authentication::Explicit, context.state.login.generation);
    context.state.set_login(login, context.client);
    Ok(())
}

/// Gives the connection the login of a new one.
pub(in crate::command) fn log_out(context: &mut Context<'_>) {
    context.state.set_login(Login::initial(context.server.users()), context.client);
}

/// Fails unless the connection's user may make its request. Peers have no user; their commands need a handshake.
#[inline]
pub(in crate::command) fn check(context: &mut Context<'_>, spec: &CommandSpec) -> Result<(), CommandError> {
    let Some(permissions) = context.state.login.limits() else { return Ok(()) };
    // A command that has begun is finished, since a part of its reply is written.
    if spec.is_internal() || context.state.peer.is_some() || context.resume_at > 0 {
        return Ok(());
    }
    let args: SmallVec<[&[u8]; 8]> = context.request.args().collect();
    permissions.check(spec, &args, name_of).map_err(|denial| deny(context, spec, denial))
}

#[cold]
fn deny(context: &mut Context<'_>, spec: &CommandSpec, denial: Denial) -> CommandError {
    let error = denial.error(spec);
    let (reason, object) = match denial {
        Denial::Command => ("command", spec.name.as_bytes()),
        Denial::Key(position) => ("key", name_of(context.request.arg(position))),
        Denial::Channel(position) => ("channel", context.request.arg(position)),
        Denial::SortOption(_) => return error,
    };
    context.client.record_command(Some(spec.id), context.now);
    context.server.users().log.add(context, reason, object, context.state.login.name());
    if spec.id != CommandId::Exec {
        return error;
    }
    context.state.transaction = None;
    context.state.unwatch();
    CommandError::text(format!("EXECABORT Transaction discarded because of: {error}"))
}
