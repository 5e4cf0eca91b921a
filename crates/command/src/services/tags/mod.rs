//! What a change of the rules for hash tags means for requests and keys. `docs/internals/hash-tags.md` has the steps.

pub mod holding;
mod moving;
mod pace;
mod steps;

use std::sync::{Arc, Weak};
use std::time::Duration;

use ringkv_base::util::task::BoxedFuture;
use ringkv_cluster::node::membership::KeyUsers;

use crate::admin::client::progress::Progress;
use crate::server::Server;

/// Shows the membership who uses keys, and moves keys after each change of the rules, until the future is dropped.
pub fn follow_rules(server: Arc<Server>) -> BoxedFuture<'static> {
    let mover = Arc::new(Progress::default());
    server
        .node
        .membership
        .tags
        .set_key_users(Box::new(Users { server: Arc::downgrade(&server), mover: Arc::clone(&mover) }));
    Box::pin(async move { moving::run(&server, &mover).await })
}

/// The clients of a node, and its task that moves keys.
struct Users {
    server: Weak<Server>,
    mover: Arc<Progress>,
}

impl KeyUsers for Users {
    fn longest_use(&self) -> Option<Duration> {
        let server = self.server.upgrade()?;
        let clients = server.clients.all();
        let uses = clients
            .iter()
            .filter_map(|client| client.progress.uses_keys_since().filter(|_| client.info().peer.is_none()));
        let since = uses.chain(self.mover.uses_keys_since()).min()?;
        Some(Duration::from_millis(server.replica.wall.now().0.saturating_sub(since.0)))
    }

    fn close_all(&self) {
        for client in self.server.upgrade().iter().flat_map(|server| server.clients.all()) {
            if client.progress.uses_keys_since().is_some() && client.info().peer.is_none() {
                client.kill_token.kill();
            }
        }
    }
}
