//! The users that a node knows: those of its configuration, overruled by the changes that were made on any node.
//!
//! The latest change of each name is kept for ever, also a deletion. So changes may arrive in any order and any number of
//! times, and a node that was away cannot bring a deleted user back.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use parking_lot::Mutex;
use ringkv_base::config::{AclPubsubDefault, ClusterConfig, Secret};
use ringkv_base::time::UnixMs;
use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::util::task;
use ringkv_base::version::{VERSION_TEXT_BYTES, Version};
use ringkv_peer::UserDirectory;
use tokio::sync::{Notify, watch};

use super::change::UserChange;
use super::log::DenialLog;
use super::rule::{RuleSource, is_word, join_selectors};
use super::shortcuts::Shortcuts;
use super::user::{Passwords, User};
use super::{DEFAULT_USER, file};
use crate::errors::CommandError;

/// The size of all changes at which no user may grow any more. They are sent in one piece in every handshake.
const CHANGES_BYTES_MAX: usize = 2 << 20;

/// An error in the users with which a node starts. It quotes no rule, since a misspelt one may be a password.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsersError(String);

/// A user that exists.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Account {
    pub(super) name: Vec<u8>,
    pub(super) user: User,
    /// The generation in which it was created, which tells it from a deleted user of the same name.
    pub(super) created: u64,
    /// Made when a connection first needs them.
    pub(super) shortcuts: OnceLock<Arc<Shortcuts>>,
}

/// The latest change of a name.
struct StoredChange {
    version: Version,
    line: Vec<u8>,
    /// The generation in which this node learned it.
    generation: u64,
}

/// The accounts of a node, and the changes that have made them.
#[derive(Default)]
struct UserTable {
    accounts: BTreeMap<Vec<u8>, Arc<Account>>,
    changes: BTreeMap<Vec<u8>, StoredChange>,
    requirepass: Passwords,
    pubsub_default: AclPubsubDefault,
    /// When the change was made by which `default` last began to need a login.
    closed_at: Option<UnixMs>,
}

/// All users of a node.
#[derive(Default)]
pub struct Users {
    state: Mutex<UserTable>,
    /// Grows with every change, while `state` is locked.
    generation: AtomicU64,
    changed: Notify,
    /// The generation of the latest change that other nodes share. The configuration and `requirepass` make none.
    pub(super) shared_generation: watch::Sender<u64>,
    /// Whether the node has just started and is still asking its peers.
    is_loading: AtomicBool,
    directory: OnceLock<Arc<dyn SmallFiles>>,
    /// The generation that the file has. Locked while the file is written.
    saved: Mutex<u64>,
    pub(super) log: DenialLog,
}

impl Users {
    /// Only the user `default`, who may do everything.
    #[must_use]
    pub fn new(requirepass: Option<&Secret>) -> Self {
        let users = Self::default();
        let mut state = users.state.lock();
        state.requirepass = Passwords::of_requirepass(requirepass);
        users.put(&mut state, DEFAULT_USER, Some(User::unlimited()));
        drop(state);
        users
    }

    /// Checks the users of a configuration, as a node does when it starts.
    ///
    /// # Errors
    /// A rule is wrong, or could be bypassed.
    pub fn check_config(cluster: &ClusterConfig) -> Result<(), UsersError> {
        Self::new(None).declare(cluster).map(drop)
    }

    /// Adds the users of the configuration, and returns the warnings about them.
    ///
    /// # Errors
    /// A user's rules are invalid, or `default` is restricted while clients could pose as nodes for lack of a `secret`.
    pub fn declare(&self, cluster: &ClusterConfig) -> Result<Vec<String>, UsersError> {
        self.set_pubsub_default(cluster.acl_pubsub_default);
        let mut warnings = Vec::new();
        for config in &cluster.users {
            let mut user = parse(&config.name, config.rules.reveal(), cluster.acl_pubsub_default)
                .map_err(|why| UsersError(format!("{config}: {why}")))?;
            let mut state = self.state.lock();
            // Only `nopass` opens a declared user. A missing `requirepass` does not.
            if user.uses_requirepass && state.requirepass.accepts_any {
                user.uses_requirepass = false;
            }
            if user.lacks_password() {
                warnings.push(format!("{config}: it has neither a password nor `nopass`, so it cannot log in"));
            }
            self.put(&mut state, config.name.as_bytes(), Some(user));
        }
        if !cluster.users.is_empty() && self.can_be_bypassed(cluster) {
            let mistake = "the user `default` is restricted, but only their addresses would tell nodes from clients; set `secret` in [cluster]";
            return Err(UsersError(mistake.to_owned()));
        }
        Ok(warnings)
    }

    /// Adds the users of the configuration, and the changes that are kept in `directory`. A node with peers then holds
    /// its clients back until it has asked them for theirs.
    ///
    /// # Errors
    /// A rule is wrong or could be bypassed, or the file cannot be read.
    pub fn load(
        &self,
        cluster: &ClusterConfig,
        directory: Option<Arc<dyn SmallFiles>>,
        has_peers: bool,
    ) -> Result<(), UsersError> {
        for warning in self.declare(cluster)? {
            tracing::warn!("{warning}");
        }
        if let Some(directory) = directory {
            let unusable = |why: String| {
                let advice = "restore it, or remove it to take the users from the configuration and the other nodes";
                UsersError(format!("cannot read {}: {why}; {advice}", file::path(&*directory).display()))
            };
            let stored = file::read(&*directory).map_err(|error| unusable(error.to_string()))?;
            self.merge(&stored.changes).map_err(unusable)?;
            self.directory.get_or_init(|| directory);
            // A file without a checksum counts as unsaved, so that it is written again.
            if !stored.lacks_checksum {
                *self.saved.lock() = self.generation();
            }
        }
        self.is_loading.store(has_peers, Ordering::Release);
        Ok(())
    }

    /// Whether a client gains anything by posing as a node, and no secret keeps it from that.
    fn can_be_bypassed(&self, cluster: &ClusterConfig) -> bool {
        let user = &self.default_account().user;
        cluster.nodes.len() > 1 && cluster.secret.is_none() && !(user.is_open() && user.permissions.root.is_unlimited())
    }

    /// A number that grows with every change, and is never 0.
    #[inline]
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Returns once the generation is another than `seen`.
    pub(super) async fn changed_since(&self, seen: u64) {
        self.wait_until(|| self.generation() != seen).await;
    }

    /// Whether the node has just started and is still asking its peers for their users.
    pub fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Acquire)
    }

    /// Returns once a node that has just started has asked its peers for their users and settings.
    pub async fn loaded(&self) {
        self.wait_until(|| !self.is_loading()).await;
    }

    pub(in crate::admin) fn finish_loading(&self) {
        self.is_loading.store(false, Ordering::Release);
        self.changed.notify_waiters();
    }

    async fn wait_until(&self, holds: impl Fn() -> bool) {
        loop {
            let changed = self.changed.notified();
            if holds() {
                return;
            }
            changed.await;
        }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<Arc<Account>> {
        self.state.lock().accounts.get(name).cloned()
    }

    /// Checks the password of a user, and returns whether that user may do everything; `None` if it is refused.
    pub fn verify(&self, name: &[u8], password: &[u8]) -> Option<bool> {
        let hash = super::user::hash(password);
        let account = self.get(name).filter(|account| !self.is_loading() && account.user.accepts(&hash))?;
        Some(account.user.permissions.root.is_unlimited())
    }

    pub(crate) fn contains(&self, name: &[u8]) -> bool {
        self.get(name).is_some()
    }

    pub(super) fn default_account(&self) -> Arc<Account> {
        self.get(DEFAULT_USER).expect("the default user cannot be deleted")
    }

    /// How many users this node knows.
    pub fn count(&self) -> usize {
        self.state.lock().accounts.len()
    }

    /// All users, sorted by name.
    pub(super) fn all(&self) -> Vec<Arc<Account>> {
        self.state.lock().accounts.values().cloned().collect()
    }

    /// The numbers of the requests and logins that this node has denied, by their fields in INFO.
    pub(crate) fn denials(&self) -> impl Iterator<Item = (&'static str, &AtomicU64)> {
        self.log.totals()
    }

    /// Whether a new connection has to log in.
    pub fn requires_login(&self) -> bool {
        !self.default_account().user.is_open()
    }

    /// Whether the user `name` logs in with any password.
    pub fn is_open(&self, name: &[u8]) -> bool {
        self.get(name).is_some_and(|account| account.user.is_open())
    }

    pub(super) fn closed_at(&self) -> Option<UnixMs> {
        self.state.lock().closed_at
    }

    /// Whether ACL SETUSER or DELUSER was ever applied to this name.
    pub(super) fn was_changed(&self, name: &[u8]) -> bool {
        self.state.lock().changes.contains_key(name)
    }

    /// The setting `acl-pubsub-default`.
    pub(crate) fn pubsub_default(&self) -> AclPubsubDefault {
        self.state.lock().pubsub_default
    }

    pub(crate) fn set_pubsub_default(&self, channels: AclPubsubDefault) {
        self.state.lock().pubsub_default = channels;
    }

    pub(super) fn is_requirepass(&self, passwords: &Passwords) -> bool {
        self.state.lock().requirepass == *passwords
    }

    /// Replaces the passwords of `default` on this node.
    pub(crate) fn set_requirepass(&self, password: Option<&Secret>) {
        let mut state = self.state.lock();
        state.requirepass = Passwords::of_requirepass(password);
        state.closed_at = None;
        let mut user = state.accounts[DEFAULT_USER].user.clone();
        user.passwords = state.requirepass.clone();
        self.put(&mut state, DEFAULT_USER, Some(user));
    }

    /// The version of the latest change.
    pub(super) fn newest_version(&self) -> Version {
        self.state.lock().changes.values().map(|change| change.version).max().unwrap_or_default()
    }

    /// The names of the users that ACL DELUSER has deleted, each with the time of that change.
    pub(crate) fn deleted(&self) -> Vec<(Vec<u8>, u64)> {
        let state = self.state.lock();
        let deletions = state.changes.iter().filter(|(name, _)| !state.accounts.contains_key(*name));
        deletions.map(|(name, change)| (name.clone(), change.version.hlc().0)).collect()
    }

    /// Gives the latest change of a name a new version, for a reply that relies on it and changes nothing. That change
    /// may have reached too few nodes, and a later one that has missed it would bring back what it has removed.
    pub(super) fn renew(&self, name: &[u8], version: Version) {
        let mut state = self.state.lock();
        let Some(change) = state.changes.get_mut(name).filter(|change| change.version < version) else { return };
        change.version = version;
        change.line[..VERSION_TEXT_BYTES].copy_from_slice(&version.to_text());
        change.generation = self.generation.fetch_add(1, Ordering::AcqRel) + 1;
        self.shared_generation.send_replace(change.generation);
    }

    /// Replaces a user by what `edit` makes of it, unless a change with a higher version has overruled that.
    pub(super) fn change(
        &self,
        name: &[u8],
        version: Version,
        edit: impl FnOnce(User) -> Result<Option<User>, CommandError>,
    ) -> Result<(), CommandError> {
        let mut state = self.state.lock();
        let new = || User::new(RuleSource::Operator(state.pubsub_default));
        let user = edit(state.accounts.get(name).map_or_else(new, |account| account.user.clone()))?;
        let previous = state.changes.get(name);
        if previous.is_some_and(|previous| previous.version > version) {
            return Ok(());
        }
        let change = UserChange { version, name: name.to_vec(), user };
        let growth = change.encode().len().saturating_sub(previous.map_or(0, |previous| previous.line.len()));
        let bytes = || state.changes.values().map(|change| change.line.len()).sum::<usize>();
        if change.user.is_some() && growth > 0 && bytes() + growth > CHANGES_BYTES_MAX {
            return Err(CommandError::text(format!(
                "ERR the rules of all users may take {CHANGES_BYTES_MAX} bytes; delete users or shorten their rules"
            )));
        }
        self.record(&mut state, change);
        Ok(())
    }

    fn record(&self, state: &mut UserTable, change: UserChange) {
        let is_open = |state: &UserTable| state.accounts[DEFAULT_USER].user.is_open();
        let (line, was_open) = (change.encode(), is_open(state));
        self.put(state, &change.name, change.user);
        if was_open && !is_open(state) {
            state.closed_at = Some(change.version.hlc().wall());
        }
        state
            .changes
            .insert(change.name, StoredChange { version: change.version, line, generation: self.generation() });
        self.shared_generation.send_replace(self.generation());
    }

    fn put(&self, state: &mut UserTable, name: &[u8], user: Option<User>) {
        let generation = self.generation.fetch_add(1, Ordering::AcqRel) + 1;
        let created = state.accounts.remove(name).map_or(generation, |account| account.created);
        if let Some(mut user) = user {
            if user.uses_requirepass {
                user.passwords = state.requirepass.clone();
            }
            state.accounts.insert(
                name.to_vec(),
                Arc::new(Account { name: name.to_vec(), user, created, shortcuts: OnceLock::new() }),
            );
        }
        self.changed.notify_waiters();
    }

    /// The lines of the changes that this node has learned after `generation`; all of them after 0.
    pub(super) fn changes_since(&self, generation: u64) -> Vec<u8> {
        let state = self.state.lock();
        let later = state.changes.values().filter(|change| change.generation > generation);
        later.map(|change| change.line.as_slice()).collect::<Vec<_>>().concat()
    }

    pub(super) fn has_directory(&self) -> bool {
        self.directory.get().is_some()
    }

    /// Returns once all changes so far are in the node's directory, if it has one.
    pub(super) async fn save(self: &Arc<Self>) -> io::Result<()> {
        let Some(directory) = self.directory.get().cloned() else { return Ok(()) };
        let users = Arc::clone(self);
        let write = move || {
            let mut saved = users.saved.lock();
            let generation = users.generation();
            if *saved != generation {
                file::write(&*directory, &users.changes_since(0))?;
                *saved = generation;
            }
            Ok(())
        };
        task::spawn_blocking(write).await?
    }
}

impl UserDirectory for Users {
    fn changes(&self) -> Vec<u8> {
        self.changes_since(0)
    }

    fn merge(&self, changes: &[u8]) -> Result<(), String> {
        let is_new = |state: &UserTable, name: &[u8], version| {
            state.changes.get(name).is_none_or(|known| known.version < version)
        };
        let changes = UserChange::decode_all(changes, |name, version| is_new(&self.state.lock(), name, version));
        let mut state = self.state.lock();
        for change in changes.map_err(|error| error.to_string())? {
            if is_new(&state, &change.name, change.version) {
                self.record(&mut state, change);
            }
        }
        Ok(())
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Users").field("generation", &self.generation).finish_non_exhaustive()
    }
}

fn parse(name: &str, rules: &str, channels: AclPubsubDefault) -> Result<User, String> {
    if !is_word(name.as_bytes()) {
        return Err("a name cannot contain spaces".to_owned());
    }
    let source = RuleSource::Operator(channels);
    let words = rules.split_ascii_whitespace().map(str::as_bytes);
    let mut user = User::blank(name.as_bytes(), source);
    for (rule, number) in join_selectors(words).map_err(|_| "a parenthesis is not closed")?.iter().zip(1..) {
        user.apply(rule, source).map_err(|error| format!("rule {number} is wrong: {error}"))?;
    }
    Ok(user)
}
