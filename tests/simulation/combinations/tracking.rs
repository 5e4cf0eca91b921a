//! Clients that cache a key by CLIENT TRACKING. Once a write has replaced its value, an invalidation arrives or the
//! connection is closed.
//!
//! The caches of `../model` are strict and are judged in the end. These have the cluster's R, and each of their waits
//! is judged.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::excuses::{Grievance, error_in};
use super::site::{Site, read_command, stamp_of};
use super::writes::Stamp;
use crate::support::cluster::ClientReply;
use crate::support::cluster::client::Client;
use crate::support::rng::SeededRng;

/// A cache has to be rid of an old value after this time, whatever has failed. No fault lasts nearly as long.
const STALE_TIME_MAX: Duration = Duration::from_secs(30);

/// A connection that tracks one key.
pub(super) struct Cache<'a> {
    site: &'a Site,
    node: usize,
    key: &'a str,
    /// The command that has switched the tracking on.
    tracking: String,
    client: Client,
    connected_at: Instant,
    value: Stamp,
}

impl<'a> Cache<'a> {
    /// Connects in the default mode or with BCAST, and reads the key. Like the other methods, it returns `None` after
    /// an error or the end of the connection, at which a client drops its cache.
    pub(super) async fn connect(site: &'a Site, node: usize, key: &'a str, rng: &mut SeededRng) -> Option<Self> {
        let mode = if rng.happens(50) { format!(" BCAST PREFIX {key}") } else { String::new() };
        let tracking = format!("CLIENT TRACKING ON{mode}");
        let client = site.cluster.connect(node);
        let mut cache = Self { site, node, key, tracking, client, connected_at: Instant::now(), value: None };
        cache.call("HELLO 3").await?;
        cache.call(&cache.tracking.clone()).await?;
        cache.fill().await?;
        Some(cache)
    }

    /// Reads the key again after each invalidation, until it has a value that no acknowledged write has replaced.
    /// The last write was sent at `written_at`.
    pub(super) async fn refresh(&mut self, written_at: Instant) -> Option<()> {
        let work = async {
            while self.is_stale() {
                self.await_invalidation(written_at).await?;
                self.fill().await?;
            }
            Some(())
        };
        let outcome = timeout(STALE_TIME_MAX, work).await;
        outcome.unwrap_or_else(|_| {
            let Self { node, key, tracking, value, .. } = self;
            self.site.fail(format!("a cache keeps an old value:\n{tracking} at node {node}, where {key} is {value:?}"));
            None
        })
    }

    fn is_stale(&self) -> bool {
        let now = self.site.tick();
        !self.site.explains(self.key, self.value, &(now..=now))
    }

    async fn await_invalidation(&mut self, written_at: Instant) -> Option<()> {
        let began = Instant::now();
        let push = self.client.push().await;
        if let Some(grievance) = Grievance::of_invalidation(began.elapsed()) {
            self.site.complain(self.node, written_at, self.tracking.clone(), grievance);
        }
        self.accept(push).map(drop)
    }

    async fn fill(&mut self) -> Option<()> {
        let ClientReply::Value(value) = self.call(&read_command(self.key)).await? else { return None };
        self.value = value.as_deref().map(stamp_of);
        // An invalidation that has come before the reply has found the cache empty.
        self.client.forget_pushes();
        Some(())
    }

    async fn call(&mut self, command: &str) -> Option<ClientReply> {
        self.client.send(&[command]);
        let reply = timeout(STALE_TIME_MAX, self.client.reply()).await;
        self.accept(reply.unwrap_or_else(|_| panic!("{command} at node {} never gets a reply", self.node)))
    }

    /// Passes on a reply or a push. An error or the end of the connection needs an excuse.
    fn accept(&self, frame: Option<String>) -> Option<ClientReply> {
        let error = match frame.as_deref().map(error_in) {
            Some(None) => return Some(ClientReply::of(frame)),
            error => error.flatten().map(str::to_owned),
        };
        self.site.complain(self.node, self.connected_at, self.tracking.clone(), Grievance::Error(error));
        None
    }
}
