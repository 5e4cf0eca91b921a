//! Users in a session: how a connection logs in, how its commands are checked, and what a change of its user does to
//! it.

use std::sync::Arc;

use bytes::Bytes;
use ringkv_base::database::name_of;
use smallvec::SmallVec;

use crate::admin::client::registry::Client;
use crate::admin::client::state::SessionState;
use crate::catalog::spec::{Access, CommandId, CommandSpec};
use crate::catalog::table;
use crate::errors::CommandError;
use crate::request::context::Context;
use crate::server::Server;

use super::log::DenialReason;
use super::login::{Authentication, BEFORE_LOADING, Login};
use super::permissions::Denial;
use super::user::hash;
use super::users::{Account, Users};

impl SessionState {
    fn set_login(&mut self, login: Login, client: &Client) {
        let user = (login.authentication == Authentication::Explicit).then(|| login.name().to_vec());
        client.update_info(|client_info| client_info.user = user);
        self.authenticated = login.is_authenticated();
        self.login = login;
    }

    /// Takes over the changes of the connection's user. False if the connection has to be closed: the user is deleted
    /// or has lost a channel that it is subscribed to, or the client got in only because this node had missed a change.
    pub fn refresh_login(&mut self, users: &Users, client: &Client) -> bool {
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
pub(crate) fn authenticate(context: &mut Context<'_>, name: &[u8], password: &[u8]) -> Result<(), CommandError> {
    let Some(account) = accepted_account(context.server, name, password) else {
        tracing::debug!(client = context.client.id, address = %context.client.address, "wrong password");
        log_denial(context, DenialReason::Auth, context.request.arg(0), name);
        return Err(CommandError::WrongPassword);
    };
    let login = Login::new(account, Authentication::Explicit, context.state.login.generation);
    context.state.set_login(login, context.client);
    Ok(())
}

/// Whether the user `name` could log in with this password. Nothing is logged.
pub(crate) fn accepts_password(server: &Server, name: &[u8], password: &[u8]) -> bool {
    accepted_account(server, name, password).is_some()
}

/// The account of the user `name`, if that accepts the password.
fn accepted_account(server: &Server, name: &[u8], password: &[u8]) -> Option<Arc<Account>> {
    // It is hashed first, so that the time taken hardly reveals whether the user exists.
    let hash = hash(password);
    server.users().get(name).filter(|account| account.user.accepts(&hash))
}

/// Gives the connection the login of a new one.
pub(crate) fn log_out(context: &mut Context<'_>) {
    context.state.set_login(Login::initial(context.server.users()), context.client);
}

/// Fails unless the connection's user may make its request. Peers have no user; their commands need a handshake.
#[inline]
pub(crate) fn check(context: &mut Context<'_>, spec: &CommandSpec) -> Result<(), CommandError> {
    let Some(permissions) = context.state.login.limits() else { return Ok(()) };
    // A command that has begun is finished, since a part of its reply is written.
    if spec.is_internal() || context.state.peer.is_some() || context.resume_at > 0 {
        return Ok(());
    }
    let args: SmallVec<[&[u8]; 8]> = context.request.args().collect();
    permissions.check(spec, &args, name_of).map_err(|denial| deny(context, spec, &args, denial))
}

/// Fails unless the connection's user may use the command `id`, whose effect its request has.
pub(crate) fn require(context: &mut Context<'_>, id: CommandId) -> Result<(), CommandError> {
    if allows(context, id) {
        return Ok(());
    }
    let spec = table::everything().find(|spec| spec.id == id).expect("every command is in the table");
    Err(deny(context, spec, &[], Denial::Command))
}

/// Whether the connection may use the command `id`, which has neither keys nor channels.
pub(crate) fn allows(context: &Context<'_>, id: CommandId) -> bool {
    context.state.peer.is_some()
        || context.state.login.limits().is_none_or(|permissions| permissions.allows_command(id))
}

/// Fails unless the user of `client` may still make a request that has waited, during which its session takes over no changes.
pub(crate) fn check_again(
    server: &Server,
    client: &Client,
    spec: &CommandSpec,
    words: &[Bytes],
) -> Result<(), CommandError> {
    let (users, name) = (server.users(), client.info().user.unwrap_or_else(|| super::DEFAULT_USER.to_vec()));
    let args: SmallVec<[&[u8]; 8]> = words.iter().map(|word| &**word).collect();
    let verdict =
        users.get(&name).map_or(Err(Denial::Command), |account| account.user.permissions.check(spec, &args, name_of));
    verdict.map_err(|denial| {
        if let Some(subject) = logged_subject(denial, spec, &args) {
            let now = server.replica.wall.now();
            users.log.add(subject, "toplevel", (&name, &client.line(now)), now);
        }
        denial.error(spec, &name)
    })
}

/// Fails unless the connection's user may use the command `id` on an index, and so on every key with these prefixes.
pub(crate) fn check_index(
    (server, client, state): (&Server, &Client, &SessionState),
    (id, needed): (CommandId, Access),
    index: &[u8],
    prefixes: &[Bytes],
) -> Result<(), CommandError> {
    if state.login.limits().is_none_or(|permissions| permissions.allows_prefixes(id, index, prefixes, needed)) {
        return Ok(());
    }
    let now = server.replica.wall.now();
    server.users().log.add((DenialReason::Key, index), "toplevel", (state.login.name(), &client.line(now)), now);
    Err(CommandError::text("NOPERM No permissions to access all keys with the prefixes of the index"))
}

/// What ACL LOG shows of a denial, if it lists it.
fn logged_subject<'a>(denial: Denial, spec: &CommandSpec, args: &[&'a [u8]]) -> Option<(DenialReason, &'a [u8])> {
    match denial {
        Denial::Command => Some((DenialReason::Command, spec.name.as_bytes())),
        Denial::Key(position) => Some((DenialReason::Key, name_of(args[position]))),
        Denial::Channel(position) => Some((DenialReason::Channel, args[position])),
        Denial::SortOption(_) => None,
    }
}

#[cold]
fn deny(context: &mut Context<'_>, spec: &CommandSpec, args: &[&[u8]], denial: Denial) -> CommandError {
    let error = denial.error(spec, context.state.login.name());
    let Some((reason, object)) = logged_subject(denial, spec, args) else { return error };
    context.client.record_command(Some(spec.id), context.now);
    log_denial(context, reason, object, context.state.login.name());
    if spec.id != CommandId::Exec {
        return error;
    }
    context.state.transaction = None;
    context.state.unwatch();
    CommandError::text(format!("EXECABORT Transaction discarded because of: {error}"))
}

fn log_denial(context: &Context<'_>, reason: DenialReason, object: &[u8], username: &[u8]) {
    let place = if context.state.transaction.is_some() { "multi" } else { "toplevel" };
    context.server.users().log.add((reason, object), place, (username, &context.client.line(context.now)), context.now);
}
