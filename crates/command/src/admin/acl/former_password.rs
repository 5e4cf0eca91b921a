//! Replaces the secret of the nodes when it is a password that the user `default` has just lost.
//!
//! A cluster without a secret of its own uses its password. A password is mostly replaced because it has leaked, and as
//! the secret it would still admit a node, which gets all keys. The next secret is the new password, so that a node can
//! again start with nothing else. If only the hash of that is known, the next secret is random.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ring::rand::{SystemRandom, generate};
use ringkv_base::config::Secret;
use ringkv_base::topology::{ChangeOptions, ChangeRequest, Setting};
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::node::membership::Proposer;
use tokio::time::{sleep, timeout};

use super::rule::hex;
use super::users::Users;
use crate::server::Server;

/// For how many `request_timeout`s a reply waits until the next secret is in force.
const SWITCH_TIMEOUTS: u32 = 3;
/// How long to wait after the members have not agreed. For their first change, all of them have to be up.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the secret of the nodes is one of the passwords of `default`.
pub(super) fn is_secret_a_password(server: &Server) -> bool {
    server
        .replica
        .config
        .secret
        .as_ref()
        .is_some_and(|secret| server.users().default_account().user.has_password(secret))
}

/// To be called after a change of `default`, before which [`is_secret_a_password`] held. `new` is a password that it
/// has added. The future replaces the secret if that is due. If the members cannot agree, a task tries again.
pub(super) fn retire(server: &Server, new: Option<Secret>) -> impl Future<Output = ()> + use<> {
    // Nodes that restart with another password replace the secret by themselves.
    let is_due = !is_secret_a_password(server)
        && !server.users().default_account().user.passwords.accepts_any
        && server.replica.topology.members().len() > 1
        && server.node.password_change.pending(&server.node.membership.state()).is_none();
    let retirement = Retirement {
        users: Arc::clone(server.users()),
        passwords: new.into_iter().chain(server.settings.requirepass.clone()).collect(),
        secret_epoch: server.node.membership.state().next_settings().secret_epoch,
    };
    let coordinator = Arc::clone(&server.coordinator);
    async move {
        if is_due && let Err(reason) = retirement.replace_secret(&coordinator).await {
            tracing::warn!(
                reason,
                "the former password stays the secret of the nodes until the members agree on another; nodes dial back"
            );
            tokio::spawn(retirement.keep_trying(Arc::downgrade(&coordinator)));
        }
    }
}

/// The replacement of a secret that is a former password.
struct Retirement {
    users: Arc<Users>,
    /// The passwords that may become the next secret, as long as `default` has them.
    passwords: Vec<Secret>,
    /// The epoch of the secret that is to be replaced.
    secret_epoch: Option<u64>,
}

impl Retirement {
    /// Ends when the secret has been replaced, by this task or in another way, or when the node has stopped.
    async fn keep_trying(self, coordinator: Weak<ConsistentHashingKvStore>) {
        loop {
            sleep(RETRY_INTERVAL).await;
            let Some(coordinator) = coordinator.upgrade() else { return };
            if coordinator.node.membership.state().next_settings().secret_epoch != self.secret_epoch {
                return;
            }
            // Futile attempts would compete with an operator who removes the member that is down.
            if coordinator.in_sync_nodes(&[]).len() < coordinator.replica.topology.members().len() {
                continue;
            }
            match self.replace_secret(&coordinator).await {
                Ok(()) => return,
                Err(reason) => tracing::debug!(reason, "the members have not agreed on another secret; trying again"),
            }
        }
    }

    async fn replace_secret(&self, coordinator: &ConsistentHashingKvStore) -> Result<(), String> {
        let is_current = |password: &&Secret| self.users.default_account().user.has_password(password);
        let password = self.passwords.iter().find(is_current);
        let secret = password.cloned().map_or_else(random_secret, Ok)?;
        let node = &coordinator.node;
        let request = ChangeRequest::Set(vec![Setting::Secret(secret)]);
        let proposer = Proposer { node, peers: &*coordinator.peers };
        let agreed = proposer.request(&request, ChangeOptions::default(), None).await?;
        if password.is_some() {
            tracing::warn!("the new password also becomes the secret of the nodes; configure it at all of them");
        } else {
            tracing::warn!(
                "the secret of the nodes was the former password, and becomes random; set one before a node is added"
            );
        }
        let wanted = agreed.next_settings().secret_epoch;
        let in_force = node.membership.until(|state| state.settings.secret_epoch >= wanted);
        // The members have agreed, so they carry the change out in any case.
        // It may be part of one that copies many keys.
        if timeout(coordinator.replica.config.request_timeout() * SWITCH_TIMEOUTS, in_force).await.is_err() {
            tracing::warn!(
                "the former password stays the secret of the nodes until the change of the cluster has ended"
            );
        }
        Ok(())
    }
}

fn random_secret() -> Result<Secret, String> {
    let bytes: [u8; 32] = generate(&SystemRandom::new()).map_err(|_| "the system gives no random bytes")?.expose();
    Ok(Secret::new(String::from_utf8_lossy(&hex(&bytes)).into_owned()))
}
