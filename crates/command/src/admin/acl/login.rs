//! The user that a connection acts for.

use std::sync::{Arc, OnceLock};

use ringkv_base::codec::Request;

use crate::catalog::spec::CommandId;

use super::permissions::Permissions;
use super::shortcuts::Shortcuts;
use super::user::User;
use super::users::{Account, Users};

/// The generation of a connection that began before the node had asked its peers for their users.
pub(super) const BEFORE_LOADING: u64 = 0;

/// The way in which a connection came to its user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Authentication {
    /// It has yet to log in.
    Missing,
    /// It began while `default` needed no password.
    Implicit,
    /// By AUTH or HELLO.
    Explicit,
}

/// The user that a connection acts for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Login {
    pub(super) account: Arc<Account>,
    pub(super) authentication: Authentication,
    /// The generation of the users at which `account` was current.
    pub(super) generation: u64,
    /// False if every command is allowed. This is all that the dispatcher looks at then.
    needs_check: bool,
    /// Only for a user with limited permissions, once the connection may be served.
    shortcuts: Option<Arc<Shortcuts>>,
}

impl Login {
    /// The login of a new connection.
    pub(crate) fn initial(users: &Users) -> Self {
        let generation = if users.is_loading() { BEFORE_LOADING } else { users.generation() };
        let account = users.default_account();
        let authentication = if account.user.is_open() { Authentication::Implicit } else { Authentication::Missing };
        Self::new(account, authentication, generation)
    }

    /// The login of a script, which brings the [limits](Self::limits) of its user from the client's node.
    pub(crate) fn of_script(users: &Users, limits: Option<&Permissions>) -> Self {
        let mut user = User::unlimited();
        if let Some(limits) = limits {
            user.permissions.clone_from(limits);
        }
        let account = Arc::new(Account { name: Vec::new(), user, created: 0, shortcuts: OnceLock::new() });
        let (authentication, generation) = (Authentication::Explicit, users.generation());
        Self { account, authentication, generation, needs_check: limits.is_some(), shortcuts: None }
    }

    pub(super) fn new(account: Arc<Account>, authentication: Authentication, generation: u64) -> Self {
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
    pub(crate) fn needs_check(&self) -> bool {
        self.needs_check
    }

    /// Whether a request in database 0 is known to pass that check.
    #[inline]
    pub(crate) fn has_shortcut(&self, id: CommandId, request: &Request<'_>) -> bool {
        self.shortcuts.as_ref().is_some_and(|shortcuts| shortcuts.allow(id, request))
    }

    /// Whether the client has logged in, or connected while that was not necessary.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.authentication != Authentication::Missing
    }

    /// Whether the client has to log in before it is served.
    pub(crate) fn is_required(&self) -> bool {
        self.generation == BEFORE_LOADING || !self.is_authenticated() && !self.account.user.is_open()
    }

    /// What the user may do; `None` if that is everything.
    pub(crate) fn limits(&self) -> Option<&Permissions> {
        Some(&self.account.user.permissions).filter(|permissions| !permissions.root.is_unlimited())
    }

    /// Whether any user has changed, so that `SessionState::refresh_login` is due.
    #[inline]
    pub fn is_outdated(&self, users: &Users) -> bool {
        self.generation != users.generation()
    }

    /// Has the session refresh it before the next batch.
    pub(crate) fn outdate(&mut self) {
        if self.generation != BEFORE_LOADING {
            self.generation = u64::MAX;
        }
    }

    /// Returns once it [is outdated](Self::is_outdated).
    pub async fn outdated(&self, users: &Users) {
        users.changed_since(self.generation).await;
    }
}
