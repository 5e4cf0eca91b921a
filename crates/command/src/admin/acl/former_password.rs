//! Replaces the secret of the nodes when it is a password that the user `default` has just lost.
//!
//! A cluster without a secret of its own uses its password. A password is mostly replaced because it has leaked, and as
//! the secret it would still admit a node, which gets all keys. The next secret is the new password, so that a node can
//! again start with nothing else. If only the hash of that is known, the next secret is random.

use std::sync::Arc;

use ring::rand::{SystemRandom, generate};
use ringkv_base::config::Secret;
use ringkv_base::topology::{ChangeOptions, ChangeRequest, Setting};
use ringkv_cluster::coordinator::ConsistentHashingKvStore;
use ringkv_cluster::node::membership::Proposer;
use tokio::time::timeout;

use super::rule::hex;
use crate::server::Server;

/// For how many `request_timeout`s a reply waits until the next secret is in force.
const SWITCH_TIMEOUTS: u32 = 3;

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
/// has added. The future replaces the secret if that is due, and ends with the error for the client, if there is one.
pub(super) fn retire(server: &Server, new: Option<Secret>) -> impl Future<Output = Option<String>> + use<> {
    let user = &server.users().default_account().user;
    // Nodes that restart with another password replace the secret by themselves.
    let is_due = !is_secret_a_password(server)
        && !user.passwords.accepts_any
        && server.replica.topology.members().len() > 1
        && server.node.password_change.pending(&server.node.membership.state()).is_none();
    let password = new.into_iter().chain(server.settings.requirepass.clone()).find(|known| user.has_password(known));
    let coordinator = Arc::clone(&server.coordinator);
    async move {
        if !is_due {
            return None;
        }
        let reason = replace_secret(&coordinator, password).await.err()?;
        Some(format!(
            "ERR the password has changed, but the former one is still the secret of the nodes ({}); replace that with \
             `ringkv set --secret-file`",
            reason.trim_start_matches("ERR ")
        ))
    }
}

async fn replace_secret(coordinator: &ConsistentHashingKvStore, password: Option<Secret>) -> Result<(), String> {
    let secret = if let Some(password) = password {
        tracing::warn!("the new password also becomes the secret of the nodes; configure it at all of them");
        password
    } else {
        let bytes: [u8; 32] = generate(&SystemRandom::new()).map_err(|_| "the system gives no random bytes")?.expose();
        tracing::warn!(
            "the secret of the nodes was the former password, and becomes random; set one before a node is added"
        );
        Secret::new(String::from_utf8_lossy(&hex(&bytes)).into_owned())
    };
    let node = &coordinator.node;
    let request = ChangeRequest::Set(vec![Setting::Secret(secret)]);
    let proposer = Proposer { node, peers: &*coordinator.peers };
    let agreed = proposer.request(&request, ChangeOptions::default(), None).await?;
    let wanted = agreed.next_settings().secret_epoch;
    let in_force = node.membership.until(|state| state.settings.secret_epoch >= wanted);
    // The members have agreed, so they carry the change out in any case. It may be part of one that copies many keys.
    if timeout(coordinator.replica.config.request_timeout() * SWITCH_TIMEOUTS, in_force).await.is_err() {
        tracing::warn!("the former password stays the secret of the nodes until the change of the cluster has ended");
    }
    Ok(())
}
