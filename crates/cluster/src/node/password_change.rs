//! Keeps a cluster whose secret is its password together while its nodes restart with a new one.
//!
//! Such a node keeps the secret in its directory. If it is started with another, the kept one stays in force, and the configured
//! one is *pending*: the node accepts both, and offers the pending one first. Once the latest handshake of every other member
//! has come with that one, it is in force, and the former password opens nothing any more.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringkv_base::config::{ClusterConfig, Secret};
use ringkv_base::ring::NodeNumber;
use ringkv_base::topology::ClusterState;
use ringkv_base::util::checksum::{self, Damaged};
use ringkv_base::util::fsync::SmallFiles;
use ringkv_base::util::task;
use tokio::time::sleep;

use crate::replica::Replica;

const FILE: &str = "secret";
const LABEL: &[u8] = b"ringkv secret 1 ";
/// How long to wait after the file could not be written.
const SAVE_RETRY: Duration = Duration::from_secs(10);

/// The file of the secret cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {reason}; remove it, and start the node with the password that the others have", path.display())]
pub struct SecretFileError {
    path: PathBuf,
    reason: io::Error,
}

/// How far the other members have come with a new password.
pub struct PasswordChange {
    replica: Arc<Replica>,
    /// The peers whose latest handshake has come with the secret that this node was started with.
    agreeing: Mutex<BTreeSet<NodeNumber>>,
}

impl PasswordChange {
    pub(super) fn new(replica: Arc<Replica>) -> Self {
        Self { replica, agreeing: Mutex::default() }
    }

    /// Puts the secret that `directory` keeps in force, before any link is up, and returns it.
    pub fn restore(&self, directory: &dyn SmallFiles, state: &ClusterState) -> Result<Option<Secret>, SecretFileError> {
        let path = directory.path().join(FILE);
        let kept = read(directory).map_err(|reason| SecretFileError { path, reason })?;
        if let Some((kept, configured)) = kept.as_ref().zip(self.configured(state))
            && kept != configured
        {
            tracing::warn!(
                "the former password stays a secret of the cluster until all members have restarted with the new one"
            );
            self.put_in_force(kept);
        }
        Ok(kept)
    }

    /// The secret that this node was started with, unless `ringkv set` overrules it.
    fn configured(&self, state: &ClusterState) -> Option<&Secret> {
        self.replica.config.first().secret.as_ref().filter(|_| state.next_settings().secret_epoch.is_none())
    }

    /// The same, as long as it is not in force.
    pub fn pending(&self, state: &ClusterState) -> Option<&Secret> {
        self.configured(state).filter(|&configured| self.replica.config.secret.as_ref() != Some(configured))
    }

    /// Notes the secret with which a handshake of `peer` was accepted.
    pub(super) fn note_handshake(&self, peer: NodeNumber, secret: Option<&[u8]>) {
        let Some((own, theirs)) = self.replica.config.first().secret.as_ref().zip(secret) else { return };
        if own.matches(theirs) {
            self.agreeing.lock().insert(peer);
            self.replica.cluster_changed.notify_waiters();
        } else {
            self.agreeing.lock().remove(&peer);
        }
    }

    /// Puts the pending secret in force when that is due, and keeps the file in `directory` up to date, until it is dropped.
    /// `kept` is what the file holds, and `password` is the node's `requirepass`.
    pub async fn run(
        &self,
        directory: Arc<dyn SmallFiles>,
        mut kept: Option<Secret>,
        password: Option<Secret>,
        state: impl Fn() -> Arc<ClusterState>,
    ) {
        loop {
            let (changed, state) = (self.replica.cluster_changed.notified(), state());
            if let Some(pending) = self.pending(&state).filter(|_| self.do_all_agree()) {
                self.put_in_force(pending);
                tracing::info!("all members have the new secret, so the former password is refused from now on");
            }
            let due = self.secret_to_keep(&state, password.as_ref());
            // A secret that no peer has shown may be a mistake. It would stay in force after that has been corrected.
            let is_unproven = kept.is_none() && self.agreeing.lock().is_empty();
            if due != kept && !is_unproven {
                if let Err(error) = write(directory.clone(), due.clone()).await {
                    tracing::error!(%error, "cannot save the secret in the node's directory; trying again");
                    sleep(SAVE_RETRY).await;
                    continue;
                }
                kept = due;
            }
            changed.await;
        }
    }

    fn do_all_agree(&self) -> bool {
        let agreeing = self.agreeing.lock();
        self.replica.topology.numbers().all(|node| node == self.replica.number || agreeing.contains(&node))
    }

    /// The secret in force, if there are peers and it is the password or a former one.
    fn secret_to_keep(&self, state: &ClusterState, password: Option<&Secret>) -> Option<Secret> {
        let is_password = Some(self.configured(state)?) == password || self.pending(state).is_some();
        self.replica.config.secret.clone().filter(|_| is_password && state.members.len() > 1)
    }

    fn put_in_force(&self, secret: &Secret) {
        self.replica.reconfigure(ClusterConfig { secret: Some(secret.clone()), ..self.replica.config.clone() });
    }
}

fn read(directory: &dyn SmallFiles) -> io::Result<Option<Secret>> {
    let Some(file) = directory.read_file(FILE)? else { return Ok(None) };
    let secret = checksum::verify(LABEL, &file).and_then(|content| content.ok_or(Damaged)).map_err(io::Error::other)?;
    Ok(Some(Secret::new(str::from_utf8(secret).map_err(io::Error::other)?.to_owned())))
}

async fn write(directory: Arc<dyn SmallFiles>, secret: Option<Secret>) -> io::Result<()> {
    let write = move || match secret {
        Some(secret) => directory.replace_file(FILE, &checksum::prepend(LABEL, secret.reveal().as_bytes())),
        None => directory.remove_file(FILE),
    };
    task::spawn_blocking(write).await?
}
